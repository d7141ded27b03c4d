//! Prevents unsafe deferred triggers while a statement runs as the table owner.
//!
//! A deferred trigger runs at COMMIT with the caller's search path and, since PostgreSQL 18, as the role that queued
//! it. A trigger function without a fixed search path could then call the caller's functions with the owner's
//! privileges. A statement that could queue such a trigger therefore finishes as a security-restricted operation, in
//! which the server rejects deferred triggers.

use crate::pg::errors::{self, ErrorReport, RaisedError};
use crate::pg::memory::allocator;
use crate::pg::syscache::{attribute, cells, copy_cstring};
use crate::pg::unguarded;
use core::cell::Cell;
use core::ffi::c_char;
use core::slice;
use pgrx::pg_sys::{self, CmdType, Oid, QueryDesc, ResultRelInfo, SysCacheIdentifier, Trigger};
use pgrx::{FromDatum, pg_guard};
use std::collections::BTreeSet;

thread_local! {
    static RUNS_AS: Cell<RunsAs> = const { Cell::new(RunsAs::Caller) };
    /// The previous `ExecutorFinish_hook`, installed by another module.
    static PREVIOUS_HOOK: Cell<pg_sys::ExecutorFinish_hook_type> = const { Cell::new(None) };
}

/// The C function in PostgreSQL that rejects deferred triggers during a security-restricted operation.
const REJECTED_IN: &str = "afterTriggerMarkEvents";

/// The role under which the current statement runs. The `ExecutorFinish` hook looks for unsafe deferred triggers in
/// every state except `Caller`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RunsAs {
    Caller,
    /// The extension has switched to another role, such as the table owner, and fixed the search path. A deferred
    /// trigger would run at COMMIT, after the caller's search path has been restored.
    Switched,
    /// Like `Switched`, and this module has also set `SECURITY_RESTRICTED_OPERATION` while `ExecutorFinish` runs as the
    /// role with this OID.
    Restricted(Oid),
}

/// Restores the previous value of `RUNS_AS` when dropped, including during unwinding.
struct RestoreRunsAs(RunsAs);

impl Drop for RestoreRunsAs {
    fn drop(&mut self) {
        RUNS_AS.set(self.0);
    }
}

fn with_runs_as<T>(runs_as: RunsAs, f: impl FnOnce() -> T) -> T {
    let _restore = RestoreRunsAs(RUNS_AS.replace(runs_as));
    f()
}

/// Runs `f`, and rejects the unsafe deferred triggers that its statements queue, as the module documentation describes.
/// Call this function after switching to another role.
pub fn with_trigger_check<T>(f: impl FnOnce() -> T) -> T {
    with_runs_as(RunsAs::Switched, f)
}

/// Installs the `ExecutorFinish_hook`. Called once per backend.
pub fn install_hook() {
    // SAFETY: the hook lives as long as the library, which is never unloaded.
    unsafe {
        PREVIOUS_HOOK.set(pg_sys::ExecutorFinish_hook);
        pg_sys::ExecutorFinish_hook = Some(finish);
    }
}

/// The `ExecutorFinish` hook. It omits `#[pg_guard]`, which would slow down every statement. A PostgreSQL error can
/// safely `longjmp` past this function, because the function owns nothing that needs dropping.
unsafe extern "C-unwind" fn finish(query: *mut QueryDesc) {
    // SAFETY: `query` is the valid `QueryDesc` that the server passed to the hook.
    unsafe {
        if RUNS_AS.get() == RunsAs::Caller {
            call_previous_hook(query);
        } else {
            finish_guarded(query);
        }
    }
}

/// Calls the previous `ExecutorFinish_hook`, or `standard_ExecutorFinish` if there is none.
///
/// # Safety
/// Called inside `pg_guard_ffi_boundary`, or by the server through Rust frames that own nothing that needs dropping.
unsafe fn call_previous_hook(query: *mut QueryDesc) {
    // SAFETY: `query` is the valid `QueryDesc` that the server passed to the hook.
    unsafe {
        match PREVIOUS_HOOK.get() {
            Some(previous) => previous(query),
            None => unguarded::standard_ExecutorFinish(query),
        }
    }
}

/// Finishes a statement that runs under a switched role. If it could queue a deferred trigger without a fixed
/// `search_path`, finishes it as a security-restricted operation, in which PostgreSQL rejects deferred triggers.
#[pg_guard]
unsafe extern "C-unwind" fn finish_guarded(query: *mut QueryDesc) {
    allocator::with_spare_block(|| {
        let finish = || {
            // SAFETY: `query` is the valid `QueryDesc` that the server passed to the hook.
            unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| call_previous_hook(query)) };
        };
        // SAFETY: ExecutorRun has completed, and the statement's tables stay open until ExecutorEnd.
        let triggers = unsafe { deferrable_triggers(query) };
        // A statement without deferrable triggers needs no check. If it is nested in a restricted statement
        // (`RunsAs::Restricted`), it still takes the path below, which lifts that restriction for the same user.
        if triggers.is_empty() && RUNS_AS.get() == RunsAs::Switched {
            return finish();
        }
        let restricted_flag = pg_sys::SECURITY_RESTRICTED_OPERATION as i32;
        let mut user = pg_sys::InvalidOid;
        let mut context = 0;
        // SAFETY: reads backend-local variables.
        unsafe { pg_sys::GetUserIdAndSecContext(&mut user, &mut context) };
        // A statement inside a trigger function does not inherit the `SECURITY_RESTRICTED_OPERATION` flag that this
        // module set for the outer statement. The inner statement gets the flag only if it could queue unsafe triggers
        // itself.
        let base_context = if RUNS_AS.get() == RunsAs::Restricted(user) {
            context & !restricted_flag
        } else {
            context
        };
        // A flag that is still set rejects every deferred trigger. Usually `roles` has set it, because the caller has
        // privileges that the owner lacks. It is not recorded as `Restricted`, so no inner statement clears it.
        let caller_outranks_owner = base_context & restricted_flag != 0;
        let all_have_search_path = triggers.iter().all(|trigger| trigger.has_search_path);
        let (runs_as, new_context) = if all_have_search_path || caller_outranks_owner {
            (RunsAs::Switched, base_context)
        } else {
            (RunsAs::Restricted(user), base_context | restricted_flag)
        };
        let translate_error = |raised: &RaisedError| {
            let is_rejected = raised.sqlstate() == "42501" && raised.is_raised_in(REJECTED_IN);
            (is_rejected && !triggers.is_empty())
                .then(|| Box::new(rejection_error(&triggers, caller_outranks_owner)))
        };
        let try_finish = || {
            finish();
            Ok(())
        };
        // SAFETY: the security context is restored below, or by the abort of the (sub)transaction.
        unsafe { pg_sys::SetUserIdAndSecContext(user, new_context) };
        let run = || errors::map_pg_error(try_finish, translate_error);
        if let Err(report) = with_runs_as(runs_as, run) {
            errors::raise(*report);
        }
        // SAFETY: restores the user ID and security context saved above.
        unsafe { pg_sys::SetUserIdAndSecContext(user, context) };
    });
}

/// A trigger that may be deferred, with the names that the error message and its hint need.
struct DeferrableTrigger {
    name: String,
    table: String,
    /// The schema-qualified constraint name.
    constraint: String,
    /// The schema-qualified function name; `None` for the server's check of a deferred unique constraint.
    function: Option<String>,
    has_search_path: bool,
}

/// Builds the error for a rejected deferred trigger, because the server's error names neither trigger nor table. With
/// `caller_outranks_owner`, all `triggers` are rejected, and otherwise those without a fixed `search_path`. The hint
/// advises fixing the `search_path` if that would help, and otherwise firing the triggers immediately.
fn rejection_error(triggers: &[DeferrableTrigger], caller_outranks_owner: bool) -> ErrorReport {
    let is_unsafe = |t: &&DeferrableTrigger| caller_outranks_owner || !t.has_search_path;
    let rejected: Vec<&DeferrableTrigger> = triggers.iter().filter(is_unsafe).collect();
    let functions: BTreeSet<&str> = rejected
        .iter()
        .filter_map(|trigger| trigger.function.as_deref())
        .collect();
    let hint = if caller_outranks_owner || functions.is_empty() {
        let names: Vec<&str> = rejected.iter().map(|t| t.constraint.as_str()).collect();
        let names = names.join(", ");
        format!("Make the trigger fire immediately: SET CONSTRAINTS {names} IMMEDIATE;")
    } else {
        let fix =
            |function| format!(" ALTER FUNCTION {function} SET search_path = pg_catalog, pg_temp;");
        let statements: String = functions.into_iter().map(fix).collect();
        format!(
            "Schema-qualify the names in the trigger function, and set its search_path:{statements}"
        )
    };
    let detail = if caller_outranks_owner {
        "The caller has privileges that the table owner lacks, so the owner's triggers must not run after the call."
    } else {
        "At COMMIT the trigger would run with the caller's search_path."
    };
    let (name, table) = rejected.first().map_or(("", ""), |t| (&t.name, &t.table));
    let message =
        format!("trigger \"{name}\" of table \"{table}\" cannot be deferred in this call");
    ErrorReport::new("42501", message)
        .more_detail(detail)
        .hint(hint)
}

/// The deferrable triggers that a statement may have queued.
///
/// # Safety
/// `query` is between ExecutorRun and ExecutorEnd.
unsafe fn deferrable_triggers(query: *mut QueryDesc) -> Vec<DeferrableTrigger> {
    let mut triggers = Vec::new();
    let mut seen = Vec::new();
    // SAFETY: the caller guarantees a live executor state. Both lists contain ResultRelInfo pointers, one for each
    // table that the statement has modified.
    unsafe {
        let state = &*(*query).estate;
        let targets = cells(state.es_opened_result_relations)
            .chain(cells(state.es_tuple_routing_result_relations));
        let targets: Vec<*mut ResultRelInfo> = targets.map(|cell| cell.ptr_value.cast()).collect();
        let may_cascade = may_cascade(query, &targets);
        for target in targets {
            let table = (*target).ri_RelationDesc;
            collect_deferrable(table, may_cascade, &mut seen, &mut triggers);
        }
    }
    triggers
}

/// Whether the statement could have fired foreign key actions, such as ON DELETE CASCADE, that change referencing
/// tables. If not, the caller need not open those tables, and avoids waiting for their locks.
///
/// # Safety
/// `query` is between ExecutorRun and ExecutorEnd, and `targets` contains its result relations.
unsafe fn may_cascade(query: *mut QueryDesc, targets: &[*mut ResultRelInfo]) -> bool {
    // SAFETY: the caller guarantees that the executor state and the result relations of `query` are still valid.
    let may_update_referenced_key = |&target: &*mut ResultRelInfo| unsafe {
        let table = (*target).ri_RelationDesc;
        let updated = pg_sys::ExecGetUpdatedCols(target, (*query).estate);
        let trigdesc = (*table).trigdesc;
        let acts_on_update = |trigger: &Trigger| changes_rows_on_update(trigger.tgfoid);
        if updated.is_null() || !triggers_of(trigdesc).iter().any(acts_on_update) {
            return false;
        }
        let key = pg_sys::IndexAttrBitmapKind::INDEX_ATTR_BITMAP_KEY;
        // A BEFORE UPDATE trigger can change a key column that the statement does not assign.
        (*trigdesc).trig_update_before_row
            || pg_sys::bms_overlap(updated, pg_sys::RelationGetIndexAttrBitmap(table, key))
    };
    // SAFETY: `query` and its plan are valid until the statement ends.
    let (operation, plan) = unsafe { ((*query).operation, &*(*query).plannedstmt) };
    // DELETE, MERGE and a data-modifying CTE may delete rows. Other statements cascade only by updating a key.
    let may_delete = !matches!(operation, CmdType::CMD_INSERT | CmdType::CMD_UPDATE);
    may_delete || plan.hasModifyingCTE || targets.iter().any(may_update_referenced_key)
}

/// # Safety
/// `trigdesc` is null or outlives the returned slice.
unsafe fn triggers_of<'t>(trigdesc: *const pg_sys::TriggerDesc) -> &'t [Trigger] {
    if trigdesc.is_null() {
        return &[];
    }
    // SAFETY: the caller guarantees that `trigdesc` outlives the slice. It has `numtriggers` triggers, at least one.
    unsafe { slice::from_raw_parts((*trigdesc).triggers, (*trigdesc).numtriggers as usize) }
}

/// Appends to `found` the deferrable triggers of `table`, except those that [`is_harmless`] accepts. If `may_cascade`
/// is true, also visits the tables that foreign key actions on `table` can change. `seen` lists the visited tables.
///
/// # Safety
/// The table is open.
unsafe fn collect_deferrable(
    table: pg_sys::Relation,
    may_cascade: bool,
    seen: &mut Vec<Oid>,
    found: &mut Vec<DeferrableTrigger>,
) {
    // SAFETY: the caller guarantees that the table is open. The triggers are copied, because a catalog lookup may
    // rebuild the relation's cache entry.
    unsafe {
        let oid = (*table).rd_id;
        let cascades = |trigger: &Trigger| may_cascade && changes_referencing_rows(trigger.tgfoid);
        // Most tables have no deferrable or cascading trigger, so check before copying.
        let is_relevant = |trigger: &Trigger| trigger.tgdeferrable || cascades(trigger);
        if seen.contains(&oid) || !triggers_of((*table).trigdesc).iter().any(is_relevant) {
            return;
        }
        seen.push(oid);
        for trigger in triggers_of(pg_sys::CopyTriggerDesc((*table).trigdesc)) {
            if trigger.tgdeferrable && !is_harmless(trigger) {
                found.push(DeferrableTrigger::lookup(oid, trigger));
            }
            if cascades(trigger) {
                let lock = pg_sys::AccessShareLock as i32;
                let referencing = pg_sys::try_relation_open(trigger.tgconstrrelid, lock);
                if !referencing.is_null() {
                    collect_deferrable(referencing, may_cascade, seen, found);
                    pg_sys::relation_close(referencing, pg_sys::NoLock as i32);
                }
            }
        }
    }
}

/// Whether a trigger is built in and calls no user-defined function. This is true for foreign keys, and for unique
/// constraints whose index has no expression or predicate.
fn is_harmless(trigger: &Trigger) -> bool {
    let is_built_in = trigger.tgfoid.to_u32() < pg_sys::FirstNormalObjectId;
    let is_unique_check = trigger.tgfoid.to_u32() == pg_sys::F_UNIQUE_KEY_RECHECK;
    is_built_in && !(is_unique_check && has_expression_or_predicate(trigger.tgconstrindid))
}

fn has_expression_or_predicate(index: Oid) -> bool {
    let columns = [
        pg_sys::Anum_pg_index_indexprs,
        pg_sys::Anum_pg_index_indpred,
    ];
    let cache = SysCacheIdentifier::INDEXRELID;
    let is_set = |column| attribute(cache, index, column, |_| ()).is_some();
    columns.into_iter().any(is_set)
}

/// Whether a foreign key's trigger function changes the referencing rows. Such a trigger is never deferred, but it can
/// queue deferred triggers on the referencing table.
fn changes_referencing_rows(function: Oid) -> bool {
    let delete_actions = [
        pg_sys::F_RI_FKEY_CASCADE_DEL,
        pg_sys::F_RI_FKEY_SETNULL_DEL,
        pg_sys::F_RI_FKEY_SETDEFAULT_DEL,
    ];
    changes_rows_on_update(function) || delete_actions.contains(&function.to_u32())
}

/// Whether a foreign key's trigger function changes the referencing rows when the key is updated.
fn changes_rows_on_update(function: Oid) -> bool {
    [
        pg_sys::F_RI_FKEY_CASCADE_UPD,
        pg_sys::F_RI_FKEY_SETNULL_UPD,
        pg_sys::F_RI_FKEY_SETDEFAULT_UPD,
    ]
    .contains(&function.to_u32())
}

impl DeferrableTrigger {
    /// Looks up the names of a trigger's constraint, table and function.
    ///
    /// # Safety
    /// `trigger` belongs to `table`.
    unsafe fn lookup(table: Oid, trigger: &Trigger) -> Self {
        // SAFETY: the caller guarantees that `trigger` belongs to `table`. Each lookup returns a NUL-terminated name,
        // or null if the object was dropped concurrently.
        unsafe {
            let qualified = |schema: Oid, name: *const c_char| {
                let schema = pg_sys::get_namespace_name(schema);
                if schema.is_null() || name.is_null() {
                    return String::new();
                }
                copy_cstring(pg_sys::quote_qualified_identifier(schema, name))
            };
            let function = trigger.tgfoid;
            let constraint = pg_sys::get_constraint_name(trigger.tgconstraint);
            let function_name = || {
                let schema = pg_sys::get_func_namespace(function);
                qualified(schema, pg_sys::get_func_name(function)) + "()"
            };
            DeferrableTrigger {
                name: copy_cstring(constraint),
                table: copy_cstring(pg_sys::get_rel_name(table)),
                constraint: qualified(pg_sys::get_rel_namespace(table), constraint),
                function: (!trigger.tgisinternal).then(function_name),
                has_search_path: has_search_path(function),
            }
        }
    }
}

/// Whether a function has a SET clause for `search_path`.
fn has_search_path(function: Oid) -> bool {
    let cache = SysCacheIdentifier::PROCOID;
    let settings = attribute(cache, function, pg_sys::Anum_pg_proc_proconfig, |value| {
        // SAFETY: `proconfig` is a `text[]`, and is copied while its cache row is pinned.
        unsafe { Vec::<Option<String>>::from_datum(value, false) }
    });
    let settings = settings.flatten().unwrap_or_default();
    let is_search_path = |setting: &String| setting.starts_with("search_path=");
    settings.iter().flatten().any(is_search_path)
}
