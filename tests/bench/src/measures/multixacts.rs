//! Counts the multixacts per debit on contended accounts, where a foreign key's share lock meets an update of the row.

use anyhow::Result;

use crate::actions::DEBIT;
use crate::load::Load;
use crate::report::{Reach, Report};
use crate::server::NEXT_MULTIXACT;
use crate::{Bench, DATABASE};

const CLIENTS: u64 = 16;
const ACCOUNTS: u64 = 8;

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let load = Load {
        clients: CLIENTS,
        accounts: ACCOUNTS,
        ..bench.load(DATABASE)
    };
    let next = || {
        // pg_control_checkpoint() reports the value as of the latest checkpoint.
        bench.server.run(DATABASE, "CHECKPOINT")?;
        bench.server.number(DATABASE, NEXT_MULTIXACT)
    };
    bench.server.settle(DATABASE)?;
    let before = next()?;
    let done = load.run(&bench.server, DEBIT.extension)?;
    let per_debit = (next()? - before) as f64 / done.transactions as f64;
    report.figure(
        "multixacts a debit, 16 clients on 8 accounts",
        Reach::AtMost(0.0),
        vec![per_debit],
    );
    Ok(())
}
