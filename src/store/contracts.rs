//! Reads contracts and caches them until one changes.

use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::pg::jsonb::Node;
use crate::pg::memory::Memory;
use crate::pg::roles;
use crate::pg::spi::{self, StatementRun};
use crate::store::installation::Installation;
use crate::store::plans::{self, RunAs};
use crate::store::statements::Action;
use crate::value::{ColumnType, Text, Value};
use core::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

/// Bounds a session's memory use if a client sends arbitrary operation names.
const MAX_CACHED_CONTRACTS: usize = 1000;

#[derive(Default)]
struct Cache {
    /// The value of [`Installation::epoch`] when the contracts were read.
    epoch: u64,
    contracts: HashMap<Box<[u8]>, Rc<Contract>>,
}

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

/// Returns the current contract of an operation, or the default contract if none is configured.
pub fn lookup(
    installation: &Installation,
    memory: Memory<'_>,
    operation: Text<'_>,
) -> Result<Rc<Contract>> {
    let name = operation.bytes();
    let cached = CACHE.with_borrow_mut(|cache| {
        if cache.epoch != installation.epoch() || cache.contracts.len() >= MAX_CACHED_CONTRACTS {
            cache.contracts.clear();
            cache.epoch = installation.epoch();
        }
        cache.contracts.get(name).cloned()
    });
    if let Some(contract) = cached {
        return Ok(contract);
    }
    let contract = Rc::new(read(installation, memory, operation)?);
    CACHE.with_borrow_mut(|cache| {
        // Do not cache the contract if the cache has moved to another epoch during the read.
        if cache.epoch == installation.epoch() {
            cache.contracts.insert(name.into(), Rc::clone(&contract));
        }
    });
    Ok(contract)
}

/// Reads an operation's contract with the latest snapshot. Returns the default contract if it has no row. A row that
/// cannot be decoded is reported as written by a later version of the extension.
fn read(installation: &Installation, memory: Memory<'_>, operation: Text<'_>) -> Result<Contract> {
    let table = installation.contracts()?;
    let plan =
        |connection: &_| plans::lookup(connection, installation, Action::Contract, RunAs::Owner);
    let run = StatementRun {
        arguments: &[Value::Text(operation)],
        result_types: &[ColumnType::Json],
        table: installation.named_table(table),
    };
    let rows = roles::as_owner(table.owner, || spi::read_latest(memory, plan, &run))?;
    Ok(match rows.first().map(Vec::as_slice) {
        Some([Value::Json(row)]) => {
            Contract::from_row(Node::from_json(*row)).map_err(|_| Error::NewerRecord)?
        }
        _ => Contract::default(),
    })
}
