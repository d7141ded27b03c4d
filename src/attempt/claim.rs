//! `claim_stale_attempts`, which takes over attempts whose lease has expired, and the checks that
//! `find_recoverable_attempts` shares with it.

use crate::attempt::change::AttemptStore;
use crate::attempt::checks;
use crate::attempt::report::{AttemptReport, columns};
use crate::attempt::state_machine::BeginDecision;
use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::grant::{Access, Scopes, permit};
use crate::identity::{self, Identity, Operation};
use crate::limits::MAX_CLAIMED;
use crate::once::arguments;
use crate::pg::call::FunctionCall;
use crate::pg::memory::{Memory, allocator};
use crate::pg::{random, setting, transaction};
use crate::store::grants::CallerGrants;
use crate::store::{StaleAttemptQuery, Store, contracts};
use crate::value::Text;
use pgrx::pg_sys::Datum;
use std::rc::Rc;

sql_functions! {
    idempotency_claim_stale_attempts_0_1(Int, Text, Interval) = claim_stale_attempts;
    idempotency_check_recovery_0_6(Text, Interval, Int) = idempotency_check_recovery;
}

/// Validates the arguments of `find_recoverable_attempts`. Fails with 42501 if the caller has `operate` access to no
/// scope, because an empty list would suggest that nothing is wrong.
fn idempotency_check_recovery<'a>(
    call: &FunctionCall<'a>,
    operation: Option<Text<'a>>,
    older_than: Option<i128>,
    max_rows: Option<i32>,
) -> Result<Datum> {
    identity::require("operation", operation)?;
    let older_than = identity::require("older_than", older_than)?;
    check_max_rows(max_rows)?;
    check_operation(operation)?;
    if older_than < 0 {
        return Err(Error::NegativeAge);
    }
    let store = Store::open(call.function(), call.memory())?;
    scopes_with_operate_access(&store, call.memory())?; // Only checks the grants.
    Ok(call.void())
}

/// Claims up to `max_rows` attempts without a valid lease, in the scopes to which the caller has `operate` access. Each
/// is taken over if it can safely run again, and otherwise marked as unknown.
fn claim_stale_attempts<'a>(
    call: &FunctionCall<'a>,
    max_rows: Option<i32>,
    operation: Option<Text<'a>>,
    lease: Option<i128>,
) -> Result<Datum> {
    let lease = lease.map(checks::check_lease).transpose()?;
    let max_rows = check_max_rows(max_rows)?;
    check_operation(operation)?;
    let memory = call.memory();
    let store = Store::open(call.function(), memory)?;
    let scopes = scopes_with_operate_access(&store, memory)?;
    let now = transaction::clock();
    let query = StaleAttemptQuery {
        now,
        operation,
        scopes: scopes.as_deref(),
        max_rows: i64::from(max_rows),
    };
    let claimed = take_over_stale(&store, &query, memory, lease)?;
    let rows = allocator::collect(
        claimed
            .iter()
            .map(|(identity, report, contract)| columns(call, *identity, report, contract)),
    );
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}

fn check_max_rows(max_rows: Option<i32>) -> Result<i32> {
    let max_rows = identity::require("max_rows", max_rows)?;
    if !(1..=MAX_CLAIMED).contains(&max_rows) {
        return Err(Error::max_rows_out_of_range(max_rows));
    }
    Ok(max_rows)
}

/// Rejects an operation that is malformed or built in. NULL is allowed, and selects all operations.
fn check_operation(operation: Option<Text<'_>>) -> Result<()> {
    if operation.is_none() {
        return Ok(());
    }
    let operation = Operation::parse(operation)?;
    if operation.is_built_in() {
        return Err(Error::built_in_attempt(operation));
    }
    Ok(())
}

/// Returns the scopes to which the caller has `operate` access, or `None` if it has that access to every scope. Fails
/// with 42501 if it has that access to no scope.
fn scopes_with_operate_access<'a>(
    store: &Store<'a>,
    memory: Memory<'a>,
) -> Result<Option<Vec<Text<'a>>>> {
    let caller = CallerGrants::for_current_user(store.installation(), memory)?;
    let mut grants = caller.grants.iter();
    if caller.is_owner
        || grants.any(|grant| grant.access == Access::Operate && grant.scopes == Scopes::All)
    {
        return Ok(None);
    }
    // No `operate` grant covers all scopes at this point, so each contributes at most one scope.
    let mut scopes = allocator::with_capacity(caller.grants.len());
    for grant in &caller.grants {
        let scope = match &grant.scopes {
            _ if grant.access != Access::Operate => None,
            Scopes::All => None,
            Scopes::One(scope) => Some(scope.to_vec()),
            Scopes::Setting(name) => setting::value(name).filter(|scope| !scope.is_empty()),
        };
        scopes.extend(scope.map(|scope| memory.text(&scope)));
    }
    if scopes.is_empty() {
        // Raise the standard permission error: `permit` always fails for an empty list of grants.
        permit(&[], Access::Operate, Vec::new, setting::value)?;
    }
    Ok(Some(scopes))
}

/// Tries to begin each attempt that `query` finds, with a new random token. The attempt is taken over if its request
/// can safely be sent again, and otherwise marked as unknown. Returns the identity, report and contract of only those
/// attempts that were changed. `lease` is in microseconds; `None` uses each contract's lease.
fn take_over_stale<'a>(
    store: &Store<'a>,
    query: &StaleAttemptQuery<'_, 'a>,
    memory: Memory<'a>,
    lease: Option<i64>,
) -> Result<Vec<(Identity<'a>, AttemptReport<'a>, Rc<Contract>)>> {
    let now = query.now;
    let stale = store.stale_attempts(query)?;
    let mut reports = allocator::with_capacity(stale.len());
    for (identity, found) in stale {
        let Identity::Request { operation, .. } = identity else {
            continue; // Not reached: built-in operations have no attempts.
        };
        let contract = contracts::lookup(store.installation(), memory, operation)?;
        let attempts = AttemptStore {
            store,
            identity,
            memory,
            deadline: arguments::deadline_for(&contract, None)?, // no timeout argument
            is_reconciled: contract.reconcile,
        };
        let until = now.saturating_add(lease.unwrap_or(contract.lease));
        let report = match attempts.decide_begin(&found, &contract, random::uuid(), until, now)? {
            BeginDecision::TakenOver(next) => attempts.take_over(&found, next)?,
            BeginDecision::Expired(next) => attempts.expire(&found, next)?,
            BeginDecision::AlreadyHeld(_) | BeginDecision::InProgress | BeginDecision::Unknown => {
                None
            }
        };
        reports.extend(report.map(|report| (identity, report, contract)));
    }
    Ok(reports)
}
