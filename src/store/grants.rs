//! Reads the current user's grants, and caches them until a grant or role membership changes.

use crate::error::Result;
use crate::grant::{Access, Grant, Scopes};
use crate::pg::memory::{allocator, Memory};
use crate::pg::roles;
use crate::pg::spi::{self, StatementRun};
use crate::store::installation::{Installation, TableRef};
use crate::store::plans::{self, RunAs};
use crate::store::statements::Action;
use crate::value::{ColumnType, Value};
use core::cell::RefCell;
use pgrx::pg_sys;
use std::ffi::CString;
use std::rc::Rc;

/// The grants that apply to one user.
#[derive(Debug)]
pub struct CallerGrants {
    user: pg_sys::Oid,
    installation: u64,
    memberships: u64,
    /// True for the table owner, its members and superusers, who need no grant.
    pub free: bool,
    pub grants: Vec<Grant>,
}

thread_local! {
    static CACHED: RefCell<Option<Rc<CallerGrants>>> = const { RefCell::new(None) };
}

impl CallerGrants {
    /// The current user's grants, including inherited ones.
    pub fn of_current_user(
        installation: &Installation,
        memory: Memory<'_>,
    ) -> Result<Rc<CallerGrants>> {
        let user = roles::current_user();
        let memberships = roles::memberships_epoch();
        let stored = CACHED.with_borrow(Option::clone).filter(|permit| {
            permit.user == user
                && permit.installation == installation.epoch()
                && permit.memberships == memberships
        });
        if let Some(stored) = stored {
            return Ok(stored);
        }
        let table = installation.grants()?;
        let owner = table.owner;
        let free = roles::has_privileges_of(user, owner);
        let grants = if free {
            Vec::new()
        } else {
            read(installation, memory, table, user)?
        };
        let permit = Rc::new(CallerGrants {
            user,
            installation: installation.epoch(),
            memberships,
            free,
            grants,
        });
        CACHED.replace(Some(Rc::clone(&permit)));
        Ok(permit)
    }
}

/// Reads the grants that apply to `user` from `idempotency_grant`. A grant with several scopes yields one element for
/// each.
fn read(
    installation: &Installation,
    memory: Memory<'_>,
    table: TableRef,
    user: pg_sys::Oid,
) -> Result<Vec<Grant>> {
    let plan = |connection: &_| plans::of(connection, installation, Action::Grants, RunAs::Owner);
    let run = StatementRun {
        arguments: &[],
        result_types: &[
            ColumnType::Bigint,
            ColumnType::Text,
            ColumnType::Text,
            ColumnType::Text,
        ],
        table: installation.named(table),
    };
    let rows = roles::as_owner(table.owner, || spi::read_latest(memory, plan, &run))?;
    let grants = rows.iter().filter_map(|row| {
        let [Value::Bigint(role), Value::Text(access), scope, setting] = row[..] else {
            return None;
        };
        let scopes = match (scope, setting) {
            (Value::Text(scope), _) if scope.bytes() == b"*" => Scopes::Every,
            (Value::Text(scope), _) => Scopes::One(scope.bytes().into()),
            (_, Value::Text(name)) => Scopes::Setting(CString::new(name.bytes()).ok()?),
            _ => return None,
        };
        let access = Access::named(access.bytes())?;
        let role = pg_sys::Oid::from(u32::try_from(role).ok()?);
        roles::has_privileges_of(user, role).then_some(Grant { access, scopes })
    });
    Ok(allocator::collect(grants))
}
