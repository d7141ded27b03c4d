//! Reads the current user's grants, and caches them until a grant or role membership changes.

use crate::error::Result;
use crate::grant::{Access, Grant, Scopes};
use crate::pg::memory::{Memory, allocator};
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
    installation_epoch: u64,
    memberships_epoch: u64,
    /// True for the table owner, its members and superusers, who need no grant.
    pub is_owner: bool,
    pub grants: Vec<Grant>,
}

/// The contents of `idempotency_grant`.
struct AllGrants {
    installation_epoch: u64,
    /// Each grant with its role. A grant with several scopes has one element for each.
    grants: Vec<(pg_sys::Oid, Grant)>,
}

thread_local! {
    static CALLER_GRANTS: RefCell<Option<Rc<CallerGrants>>> = const { RefCell::new(None) };
    /// Cached separately, so that a session that switches between roles does not read the table again.
    static ALL_GRANTS: RefCell<Option<Rc<AllGrants>>> = const { RefCell::new(None) };
}

impl CallerGrants {
    /// The current user's grants, including inherited ones.
    pub fn for_current_user(
        installation: &Installation,
        memory: Memory<'_>,
    ) -> Result<Rc<CallerGrants>> {
        let user = roles::current_user();
        let memberships_epoch = roles::memberships_epoch();
        let cached = CALLER_GRANTS.with_borrow(Option::clone).filter(|caller| {
            caller.user == user
                && caller.installation_epoch == installation.epoch()
                && caller.memberships_epoch == memberships_epoch
        });
        if let Some(cached) = cached {
            return Ok(cached);
        }
        let table = installation.grants()?;
        let is_owner = roles::has_privileges_of(user, table.owner);
        let grants = if is_owner {
            Vec::new()
        } else {
            let all = all_grants(installation, memory, table)?;
            // Group consecutive grants to the same role, so that each group needs only one membership check.
            let by_role = all.grants.chunk_by(|(role, _), (next, _)| role == next);
            let applicable = by_role.filter(|group| {
                let (role, _) = group[0];
                roles::has_privileges_of(user, role)
            });
            allocator::collect(applicable.flatten().map(|(_, grant)| grant.clone()))
        };
        let caller = Rc::new(CallerGrants {
            user,
            installation_epoch: installation.epoch(),
            memberships_epoch,
            is_owner,
            grants,
        });
        CALLER_GRANTS.replace(Some(Rc::clone(&caller)));
        Ok(caller)
    }
}

/// Returns the grants of all roles from `table`, which is `idempotency_grant`, and caches them until it changes. Skips
/// a row that cannot be decoded, such as one with an unknown access level, so that it grants nothing.
fn all_grants(
    installation: &Installation,
    memory: Memory<'_>,
    table: TableRef,
) -> Result<Rc<AllGrants>> {
    let cached = ALL_GRANTS.with_borrow(Option::clone);
    if let Some(all) = cached.filter(|all| all.installation_epoch == installation.epoch()) {
        return Ok(all);
    }
    let plan =
        |connection: &_| plans::lookup(connection, installation, Action::Grants, RunAs::Owner);
    let run = StatementRun {
        arguments: &[],
        result_types: &[
            ColumnType::Bigint,
            ColumnType::Text,
            ColumnType::Text,
            ColumnType::Text,
        ],
        table: installation.named_table(table),
    };
    let rows = roles::as_owner(table.owner, || spi::read_latest(memory, plan, &run))?;
    let grants = rows.iter().filter_map(|row| {
        let [Value::Bigint(role), Value::Text(access), scope, setting] = row[..] else {
            return None;
        };
        // A row names all scopes (`*`), one scope, or a configuration parameter whose value is the scope.
        let scopes = match (scope, setting) {
            (Value::Text(scope), _) if scope.bytes() == b"*" => Scopes::All,
            (Value::Text(scope), _) => Scopes::One(scope.bytes().into()),
            (_, Value::Text(name)) => Scopes::Setting(CString::new(name.bytes()).ok()?),
            _ => return None,
        };
        let access = Access::from_name(access.bytes())?;
        let role = pg_sys::Oid::from(u32::try_from(role).ok()?);
        Some((role, Grant { access, scopes }))
    });
    let all = Rc::new(AllGrants {
        installation_epoch: installation.epoch(),
        grants: allocator::collect(grants),
    });
    ALL_GRANTS.replace(Some(Rc::clone(&all)));
    Ok(all)
}
