//! Compares contenders in alternating runs, and computes ratios within each round. Where it applies, `turns.rs` is
//! more precise.

use anyhow::Result;

use crate::load::{Contender, Length, Load};
use crate::report::{Reach, Report};
use crate::server::Server;

/// One sample per round for each contender.
pub struct Rounds(pub Vec<(Contender, Vec<f64>)>);

/// Runs each contender once per round, reversing the order after each round.
pub fn alternate(
    contenders: &[Contender],
    rounds: usize,
    mut run: impl FnMut(Contender, usize) -> Result<f64>,
) -> Result<Rounds> {
    let mut samples: Vec<_> = contenders.iter().map(|c| (*c, Vec::new())).collect();
    for round in 0..rounds {
        for place in 0..samples.len() {
            let at = match round % 2 {
                0 => place,
                _ => samples.len() - 1 - place,
            };
            let sample = run(samples[at].0, round)?;
            samples[at].1.push(sample);
        }
    }
    Ok(Rounds(samples))
}

/// Measures each contender's calls per second under the same load. An unmeasured first run caches the pages and logs
/// their full-page images.
pub fn rates(
    server: &Server,
    load: Load<'_>,
    contenders: &[Contender],
    rounds: usize,
) -> Result<Rounds> {
    let warming = Load {
        length: Length::Seconds(1),
        ..load
    };
    for contender in contenders {
        warming.run(server, *contender)?;
    }
    alternate(contenders, rounds, |contender, _| {
        Ok(load.run(server, contender)?.rate)
    })
}

impl Rounds {
    pub fn of(&self, contender: Contender) -> &[f64] {
        self.0
            .iter()
            .find(|(other, _)| other.name == contender.name)
            .map_or(&[], |(_, samples)| samples)
    }

    /// Returns the ratio of `first` to `second` for each round.
    pub fn ratios(&self, first: Contender, second: Contender) -> Vec<f64> {
        self.of(first)
            .iter()
            .zip(self.of(second))
            .map(|(a, b)| a / b)
            .collect()
    }

    /// Adds the ratio of `call` to `baseline` to the report.
    pub fn compare(&self, report: &mut Report, group: &str, call: Contender, baseline: Contender) {
        self.compare_with_target(report, group, call, baseline, Reach::Told);
    }

    pub fn compare_with_target(
        &self,
        report: &mut Report,
        group: &str,
        call: Contender,
        baseline: Contender,
        target: Reach,
    ) {
        let name = format!("{group}: {} / {}", call.name, baseline.name);
        report.figure(name, target, self.ratios(call, baseline));
    }

    /// Adds each contender's samples to the report, under the heading `group`.
    pub fn tell(&self, report: &mut Report, group: &str, unit: &'static str) {
        for (contender, samples) in &self.0 {
            report.rate(group, contender.name, unit, samples.clone());
        }
    }
}
