//! The plans that a session keeps for the statements of the SPI store.

use crate::pg::spi::{Connection, PreparedPlan};
use crate::store::installation::Installation;
use crate::store::statements::{self, Action, Statement};
use core::cell::RefCell;
use std::collections::HashMap;

/// In whose name a plan is run: the server tells row security's plans apart by the role, and not
/// by whether the owner is exempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RunAs {
    Owner,
    /// The caller's, who may be the owner itself.
    Caller,
}

pub use RunAs as Rights;

struct StatementPlans {
    /// The schema that they are for.
    schema: String,
    plans: HashMap<StatementKey, PreparedPlan>,
}

#[derive(PartialEq, Eq, Hash)]
enum StatementKey {
    Action(Action, RunAs),
    /// A statement that is made of what the database says, in the owner's name.
    Text(String),
}

thread_local! {
    static PLANS: RefCell<StatementPlans> = RefCell::new(StatementPlans {
        schema: String::new(),
        plans: HashMap::new(),
    });
}

/// The prepared plan of a statement, ready to be run. It is never freed: one that a schema's new name
/// has made useless may be running further up.
pub fn of(
    connection: &Connection,
    installation: &Installation,
    action: Action,
    run_as: RunAs,
) -> PreparedPlan {
    stored(installation, StatementKey::Action(action, run_as), || {
        let statement = statements::of(action, &installation.schema);
        match action {
            Action::ReserveMessages => connection.prepare(&statement.text, &statement.parameters),
            _ => connection.prepare_by_index(&statement.text, &statement.parameters),
        }
    })
}

/// The same, of a statement that is run in the owner's name.
pub fn of_statement(
    connection: &Connection,
    installation: &Installation,
    statement: &Statement,
) -> PreparedPlan {
    let key = StatementKey::Text(statement.text.clone());
    stored(installation, key, || {
        connection.prepare_by_index(&statement.text, &statement.parameters)
    })
}

fn stored(
    installation: &Installation,
    key: StatementKey,
    prepare: impl FnOnce() -> PreparedPlan,
) -> PreparedPlan {
    let stored = PLANS.with_borrow_mut(|plans| {
        if plans.schema != installation.schema {
            plans.schema.clone_from(&installation.schema);
            plans.plans.clear();
        }
        plans.plans.get(&key).copied()
    });
    // No borrow is held here, for preparing may re-enter.
    if let Some(plan) = stored {
        return plan;
    }
    let plan = prepare();
    PLANS.with_borrow_mut(|plans| {
        if plans.schema == installation.schema {
            plans.plans.insert(key, plan);
        }
    });
    plan
}
