//! Measures whether debits slow down as records accumulate, using two databases that differ only in their record count.

use anyhow::Result;

use crate::actions::DEBIT;
use crate::load::{Contender, Length, Load};
use crate::report::{Reach, Report, number};
use crate::{Bench, database, rounds};

const FEW: u64 = 100_000;

/// The keys are random, so that the calls change pages all over the index.
pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    let records = if bench.long { 10_000_000 } else { 1_000_000 };
    // Each contender is named after its database.
    let [few, many] = ["few", "many"].map(|name| Contender {
        name,
        ..DEBIT.extension
    });
    let sizes = [(few, FEW), (many, records)];
    let fill = |database, records| {
        server.run(database, "TRUNCATE request_result")?;
        database::add_debits(bench, database, records, "now()")?;
        server.run(database, "VACUUM (ANALYZE) request_result")
    };
    for (size, records) in sizes {
        database::create(server, size.name, bench.accounts)?;
        fill(size.name, records)?;
        server.settle(size.name)?;
    }
    // For most of a checkpoint interval, nearly every page already has its full-page image in the WAL. To measure that
    // state, first run enough debits to touch every index leaf, and request no further checkpoint.
    for (size, records) in sizes {
        let warming = Load {
            length: Length::Transactions((records / 20).max(bench.accounts)),
            ..bench.load(size.name)
        };
        warming.run(server, size)?;
    }

    let rounds = rounds::alternate(&[few, many], bench.rounds.min(5), |size, _| {
        // Resets the small table, because each round would grow it significantly. The large one is barely affected.
        if size.name == few.name {
            fill(few.name, FEW)?;
        }
        Ok(bench.load(size.name).run(server, size)?.rate)
    })?;
    let name = |records: u64| format!("{} records", number(records as f64));
    report.figure(
        format!("rate at {} / at {}", name(records), number(FEW as f64)),
        Reach::AtLeast(0.85),
        rounds.ratios(many, few),
    );
    for (size, records) in sizes {
        let group = "new debits as records grow, async commit";
        report.rate(group, name(records), "/s", rounds.of(size).to_vec());
        database::drop(server, size.name)?;
    }
    Ok(())
}
