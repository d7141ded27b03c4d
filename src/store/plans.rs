//! The session's cache of prepared plans for the SQL access path.

use crate::pg::durability::UNKNOWN_XMIN;
use crate::pg::spi::{Connection, PreparedPlan};
use crate::store::installation::Installation;
use crate::store::statements::{self, Action, AttemptAction, Statement};
use core::cell::RefCell;
use std::collections::HashMap;

/// The role that runs a statement. Each variant has a separate cached plan, even when the caller is the table owner:
/// the owner's statements can be exempt from FORCE ROW LEVEL SECURITY, and PostgreSQL does not replan when only that
/// exemption changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RunAs {
    Owner,
    /// The table owner, when it has only column-level SELECT privileges and therefore cannot read `xmin`.
    OwnerWithoutXmin,
    /// The calling role, subject to row security even if it owns the table.
    Caller,
}

struct StatementPlans {
    /// The name of the schema in the cached statements. The cache is cleared when the extension's schema name changes.
    schema: String,
    plans: HashMap<StatementKey, PreparedPlan>,
}

#[derive(PartialEq, Eq, Hash)]
enum StatementKey {
    Action(Action, RunAs),
    /// A statement generated at run time; it runs as the owner.
    Text(String),
}

thread_local! {
    static PLANS: RefCell<StatementPlans> = RefCell::new(StatementPlans {
        schema: String::new(),
        plans: HashMap::new(),
    });
}

/// Returns the plan of the statement for `action`, and prepares it at first use.
pub fn lookup(
    connection: &Connection,
    installation: &Installation,
    action: Action,
    run_as: RunAs,
) -> PreparedPlan {
    get_or_prepare(installation, StatementKey::Action(action, run_as), || {
        let mut statement = statements::build(action, &installation.schema);
        if run_as == RunAs::OwnerWithoutXmin {
            let placeholder = format!("{UNKNOWN_XMIN}::pg_catalog.int8");
            statement.text = statement.text.replacen(statements::XMIN, &placeholder, 1);
        }
        match action {
            // Citus needs the parameter values to plan these two, and `prepare_by_index` would force a generic plan.
            Action::ReserveMessages | Action::Attempt(AttemptAction::ListStaleOnShards) => {
                connection.prepare(&statement.text, &statement.parameters)
            }
            _ => connection.prepare_by_index(&statement.text, &statement.parameters),
        }
    })
}

/// The prepared plan of a generated statement that runs as the owner.
pub fn lookup_generated(
    connection: &Connection,
    installation: &Installation,
    statement: &Statement,
) -> PreparedPlan {
    let key = StatementKey::Text(statement.text.clone());
    get_or_prepare(installation, key, || {
        connection.prepare_by_index(&statement.text, &statement.parameters)
    })
}

/// Returns the cached plan for `key`, or prepares and caches it. The cache is emptied if the schema's name changes, but
/// its plans are not freed, because an outer call may still be executing them.
fn get_or_prepare(
    installation: &Installation,
    key: StatementKey,
    prepare: impl FnOnce() -> PreparedPlan,
) -> PreparedPlan {
    let cached = PLANS.with_borrow_mut(|cache| {
        if cache.schema != installation.schema {
            cache.schema.clone_from(&installation.schema);
            cache.plans.clear();
        }
        cache.plans.get(&key).copied()
    });
    // `prepare` can reenter this function, so `PLANS` is not borrowed meanwhile, and its schema is checked again.
    if let Some(plan) = cached {
        return plan;
    }
    let plan = prepare();
    PLANS.with_borrow_mut(|cache| {
        if cache.schema == installation.schema {
            cache.plans.insert(key, plan);
        }
    });
    plan
}
