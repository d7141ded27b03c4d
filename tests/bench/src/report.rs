//! Collects the results (metrics with targets, raw rates and failed benchmarks) and formats them as Markdown.

use std::collections::BTreeSet;
use std::fmt::Write;

/// The target for a metric.
#[derive(Clone, Copy)]
pub enum Reach {
    AtLeast(f64),
    AtMost(f64),
    /// The metric is informational, and has no target.
    Told,
}

pub struct Figure {
    pub name: String,
    pub reach: Reach,
    pub unit: &'static str,
    pub samples: Vec<f64>,
}

/// One contender's raw samples, for the report's second table and the chart.
pub struct Rate {
    pub group: String,
    pub name: String,
    pub unit: &'static str,
    pub samples: Vec<f64>,
}

pub struct Failure {
    pub measure: &'static str,
    pub error: String,
}

#[derive(Default)]
pub struct Report {
    /// A description of the server, machine and parameters.
    pub circumstances: String,
    pub figures: Vec<Figure>,
    pub rates: Vec<Rate>,
    pub failures: Vec<Failure>,
    pub skipped: BTreeSet<&'static str>,
}

impl Report {
    pub fn figure(&mut self, name: impl Into<String>, reach: Reach, samples: Vec<f64>) {
        self.figure_in("", name, reach, samples);
    }

    pub fn figure_in(
        &mut self,
        unit: &'static str,
        name: impl Into<String>,
        reach: Reach,
        samples: Vec<f64>,
    ) {
        self.figures.push(Figure {
            name: name.into(),
            reach,
            unit,
            samples,
        });
    }

    pub fn rate(
        &mut self,
        group: &str,
        name: impl Into<String>,
        unit: &'static str,
        samples: Vec<f64>,
    ) {
        self.rates.push(Rate {
            group: group.to_owned(),
            name: name.into(),
            unit,
            samples,
        });
    }

    /// Adds one round's sample to a rate.
    pub fn sample(&mut self, group: &str, name: &str, unit: &'static str, sample: f64) {
        let mut rates = self.rates.iter_mut();
        match rates.find(|rate| rate.group == group && rate.name == name) {
            Some(rate) => rate.samples.push(sample),
            None => self.rate(group, name, unit, vec![sample]),
        }
    }

    /// Notes a benchmark that cannot run on this machine, with the reason. This is not a failure.
    pub fn skip(&mut self, what: &'static str) {
        self.skipped.insert(what);
    }

    /// Formats the whole report. The tables are aligned, so that they are readable as plain text.
    pub fn markdown(&self) -> String {
        let mut figures = vec![row(["measurement", "target", "median", "range", "verdict"])];
        for figure in &self.figures {
            figures.push(vec![
                figure.name.clone(),
                figure.target(),
                with_unit(median(&figure.samples), figure.unit),
                spread(&figure.samples),
                figure.verdict().to_owned(),
            ]);
        }
        for failure in &self.failures {
            figures.push(row([failure.measure, "", "", "", "not measured"]));
        }
        let mut rates = vec![row(["workload", "variant", "median", "range"])];
        for rate in &self.rates {
            rates.push(vec![
                rate.group.clone(),
                rate.name.clone(),
                with_unit(median(&rate.samples), rate.unit),
                spread(&rate.samples),
            ]);
        }
        let mut text = format!(
            "{}\n\n{}\n{}",
            self.circumstances,
            table(&figures),
            table(&rates)
        );
        for failure in &self.failures {
            let _ = writeln!(
                text,
                "\nNot measured: {}: {}",
                failure.measure, failure.error
            );
        }
        for what in &self.skipped {
            let _ = writeln!(text, "\nSkipped: {what}");
        }
        text
    }
}

impl Figure {
    fn target(&self) -> String {
        match self.reach {
            Reach::AtLeast(least) => format!("at least {}", with_unit(least, self.unit)),
            Reach::AtMost(0.0) => "0".to_owned(),
            Reach::AtMost(most) => format!("at most {}", with_unit(most, self.unit)),
            Reach::Told => String::new(),
        }
    }

    /// Compares the rounded median with the target, so that a printed 0.90 never misses a target of 0.90.
    pub fn verdict(&self) -> &'static str {
        let median = round(median(&self.samples));
        let reached = match self.reach {
            Reach::AtLeast(least) => median >= least,
            Reach::AtMost(most) => median <= most,
            Reach::Told => return "",
        };
        if reached { "reached" } else { "missed" }
    }
}

/// Returns NaN, which meets no target, if there are no samples.
pub fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => sorted[odd / 2],
        even => (sorted[even / 2 - 1] + sorted[even / 2]) / 2.0,
    }
}

pub fn range(samples: &[f64]) -> (f64, f64) {
    samples
        .iter()
        .fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), sample| {
            (low.min(*sample), high.max(*sample))
        })
}

fn spread(samples: &[f64]) -> String {
    match samples.len() {
        0 | 1 => String::new(),
        _ => {
            let (low, high) = range(samples);
            format!("{} - {}", number(low), number(high))
        }
    }
}

fn with_unit(value: f64, unit: &str) -> String {
    format!("{} {unit}", number(value)).trim_end().to_owned()
}

fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

/// Formats a value below 100 with two decimals, and a larger one with no decimals and with thousands separators.
pub fn number(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    if value.abs() < 100.0 {
        return format!("{value:.2}");
    }
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place) % 3 == 0 {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}

/// Formats a Markdown table whose first row is the header.
fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let widths: Vec<usize> = (0..columns)
        .map(|column| {
            let cells = rows.iter().map(|row| row[column].chars().count());
            cells.max().unwrap_or(0).max(3)
        })
        .collect();
    let mut text = String::new();
    for (place, row) in rows.iter().enumerate() {
        for (cell, width) in row.iter().zip(&widths) {
            let _ = write!(text, "| {cell:<width$} ");
        }
        text.push_str("|\n");
        if place == 0 {
            for width in &widths {
                let _ = write!(text, "|{}", "-".repeat(width + 2));
            }
            text.push_str("|\n");
        }
    }
    text
}
