//! Measures whether debits slow down as records accumulate, using two databases that differ only in their record count.

use anyhow::Result;

use crate::database::{self, RANDOM_KEY};
use crate::load::{Contender, Length, Load, DEBIT, DEBIT_ASCENDING};
use crate::measures::profile;
use crate::report::{number, Reach, Report};
use crate::{rounds, Bench};

const FEW: u64 = 100_000;

/// A format of request keys.
struct Keys {
    name: &'static str,
    /// An SQL expression that generates a key.
    expression: &'static str,
    debit: Contender,
    reach: f64,
}

const KEYS: [Keys; 2] = [
    Keys {
        name: "UUIDv7 keys",
        expression: "uuidv7()::text",
        debit: DEBIT_ASCENDING,
        reach: 0.95,
    },
    Keys {
        name: "random keys",
        expression: RANDOM_KEY,
        debit: DEBIT,
        reach: 0.85,
    },
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    KEYS.iter().try_for_each(|keys| with(keys, bench, report))
}

fn with(keys: &Keys, bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    let records = if bench.long { 10_000_000 } else { 1_000_000 };
    // Each contender is named after its database.
    let [few, many] = ["few", "many"].map(|name| Contender { name, ..keys.debit });
    let sizes = [(few, FEW), (many, records)];
    let fill = |database, records| {
        server.run(database, "TRUNCATE request_result")?;
        database::add_debits(bench, database, records, keys.expression, "now()")?;
        server.run(database, "VACUUM (ANALYZE) request_result")
    };
    for (size, records) in sizes {
        database::create(server, size.name, bench.accounts)?;
        server.run(size.name, include_str!("../../sql/uuidv7.sql"))?;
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

    let rounds = rounds::alternate(&[few, many], bench.rounds, |size, _| {
        // Resets the small table, because each round would grow it significantly. The large one is barely affected.
        if size.name == few.name {
            fill(few.name, FEW)?;
        }
        Ok(bench.load(size.name).run(server, size)?.rate)
    })?;
    let name = |records: u64| format!("{} records, {}", number(records as f64), keys.name);
    report.figure(
        format!("rate at {} / at {}", name(records), number(FEW as f64)),
        Reach::AtLeast(keys.reach),
        rounds.ratios(many, few),
    );
    for (size, records) in sizes {
        let group = "new debits as records grow, async commit";
        report.rate(group, name(records), "/s", rounds.of(size).to_vec());
        profile::take(bench, report, &name(records), bench.load(size.name), size)?;
        database::drop(server, size.name)?;
    }
    Ok(())
}
