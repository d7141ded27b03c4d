//! Wrappers for functions that differ between PostgreSQL versions.
//!
//! Each `#[cfg]` lists only the older versions, so a future PostgreSQL version compiles the newest variant.

use core::ffi::c_void;
use core::ptr::null_mut;
use pgrx::pg_sys;

/// Version-dependent declarations. The rules of [`crate::pg::unguarded`] apply.
mod unguarded {
    use core::ffi::c_int;
    use pgrx::pg_sys::{IndexScanDesc, Oid, Relation, Snapshot};

    #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17")))]
    crate::declare_checked! {
        pub fn RelationGetPrimaryKeyIndex(table: Relation, deferrable_too: bool) -> Oid;
        #[cfg(not(feature = "pg18"))]
        pub fn index_beginscan(
            table: Relation,
            index: Relation,
            snapshot: Snapshot,
            instrumentation: *mut pgrx::pg_sys::IndexScanInstrumentation,
            key_count: c_int,
            order_count: c_int,
            flags: u32,
        ) -> IndexScanDesc;
        #[cfg(feature = "pg18")]
        pub fn index_beginscan(
            table: Relation,
            index: Relation,
            snapshot: Snapshot,
            instrumentation: *mut pgrx::pg_sys::IndexScanInstrumentation,
            key_count: c_int,
            order_count: c_int,
        ) -> IndexScanDesc;
    }
    #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17"))]
    crate::declare_checked! {
        pub fn RelationGetPrimaryKeyIndex(table: Relation) -> Oid;
        pub fn index_beginscan(
            table: Relation,
            index: Relation,
            snapshot: Snapshot,
            key_count: c_int,
            order_count: c_int,
        ) -> IndexScanDesc;
    }
}

/// Begins an index scan with `key_count` scan keys, no ORDER BY keys and no instrumentation.
///
/// # Safety
/// Both relations are open and locked, and the snapshot outlives the scan. Called inside `pg_guard_ffi_boundary`.
pub unsafe fn index_beginscan(
    table: pg_sys::Relation,
    index: pg_sys::Relation,
    snapshot: pg_sys::Snapshot,
    key_count: i32,
) -> pg_sys::IndexScanDesc {
    // SAFETY: the caller guarantees an error boundary, open and locked relations, and a snapshot that stays valid.
    unsafe {
        // No flags: the scan does not promise to be read-only, because the call may go on to write the row.
        #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17", feature = "pg18")))]
        return unguarded::index_beginscan(table, index, snapshot, null_mut(), key_count, 0, 0);
        #[cfg(feature = "pg18")]
        return unguarded::index_beginscan(table, index, snapshot, null_mut(), key_count, 0);
        #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17"))]
        return unguarded::index_beginscan(table, index, snapshot, key_count, 0);
    }
}

/// The type by which the server's functions and callbacks identify a system cache.
#[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17", feature = "pg18")))]
pub type CacheId = pg_sys::SysCacheIdentifier::Type;
#[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17", feature = "pg18"))]
pub type CacheId = core::ffi::c_int;

/// The `standard_conforming_strings` parameter, which is always on since PostgreSQL 19.
pub fn standard_conforming_strings() -> bool {
    #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17", feature = "pg18")))]
    return true;
    // SAFETY: reads a backend-local configuration variable.
    #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17", feature = "pg18"))]
    return unsafe { pg_sys::standard_conforming_strings };
}

/// A tree walker callback; it returns true to stop the walk.
type Walker = unsafe extern "C-unwind" fn(*mut pg_sys::Node, *mut c_void) -> bool;

/// Calls `walker` with `context` for each direct child of an expression or query. Returns true if any call does.
///
/// # Safety
/// `node` points to a valid expression node or Query.
pub unsafe fn walk(node: *mut pg_sys::Node, walker: Walker, context: *mut c_void) -> bool {
    #[cfg(feature = "pg15")]
    use pg_sys::{expression_tree_walker, query_tree_walker};
    #[cfg(not(feature = "pg15"))]
    use pg_sys::{
        expression_tree_walker_impl as expression_tree_walker,
        query_tree_walker_impl as query_tree_walker,
    };
    // SAFETY: the caller guarantees a valid node, whose tag identifies its type. `0` sets no `QTW_*` flags.
    unsafe {
        if (*node).type_ == pg_sys::NodeTag::T_Query {
            query_tree_walker(node.cast(), Some(walker), context, 0)
        } else {
            expression_tree_walker(node, Some(walker), context)
        }
    }
}

/// Writes a no-op WAL record, so that the commit has WAL to flush. It carries one byte because XLogInsert needs data.
///
/// # Safety
/// The server is not in recovery.
pub unsafe fn log_noop() {
    static PAYLOAD: u8 = 0;
    let payload = &raw const PAYLOAD;
    // SAFETY: the caller guarantees that recovery has ended, and XLogInsert only reads the byte.
    unsafe {
        pg_sys::XLogBeginInsert();
        pg_sys::XLogRegisterData(payload.cast_mut().cast(), 1);
        pg_sys::XLogInsert(pg_sys::RmgrIds::RM_XLOG_ID as u8, pg_sys::XLOG_NOOP as u8);
    }
}

/// The oldest transaction ID whose status is still in `pg_xact`.
///
/// # Safety
/// The caller holds `XactTruncationLock`.
pub unsafe fn oldest_clog_xid() -> pg_sys::TransactionId {
    // SAFETY: the structure lives as long as the server, and the caller's lock protects the field.
    unsafe {
        #[cfg(any(feature = "pg15", feature = "pg16"))]
        return (*pg_sys::ShmemVariableCache).oldestClogXid;
        #[cfg(not(any(feature = "pg15", feature = "pg16")))]
        return (*pg_sys::TransamVariables).oldestClogXid;
    }
}

/// Whether a transaction has ended, without waiting for it. A transaction keeps its own ID locked until it ends.
pub fn has_ended(transaction: pg_sys::TransactionId) -> bool {
    // SAFETY: takes and releases a share lock on the transaction ID, without waiting. `false` is `logLockFailure`.
    unsafe {
        #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17")))]
        return pg_sys::ConditionalXactLockTableWait(transaction, false);
        #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17"))]
        return pg_sys::ConditionalXactLockTableWait(transaction);
    }
}

/// Raises an error unless the current user has EXECUTE on a function and USAGE on its schema.
// The conversion is needed in the PostgreSQL versions where `AclMode` is wider than its constants.
#[allow(clippy::useless_conversion)]
pub fn check_execute(function: pg_sys::Oid) {
    // SAFETY: these catalog lookups only need an open transaction.
    unsafe {
        let user = pg_sys::GetUserId();
        let schema = pg_sys::get_func_namespace(function);
        let usage = schema_usage_aclcheck(user, schema);
        let mode = pg_sys::ACL_EXECUTE.into();
        #[cfg(feature = "pg15")]
        let execute = pg_sys::pg_proc_aclcheck(function, user, mode);
        #[cfg(not(feature = "pg15"))]
        let execute = pg_sys::object_aclcheck(pg_sys::ProcedureRelationId, function, user, mode);
        if usage != pg_sys::AclResult::ACLCHECK_OK {
            let name = pg_sys::get_namespace_name(schema);
            pg_sys::aclcheck_error(usage, pg_sys::ObjectType::OBJECT_SCHEMA, name);
        }
        if execute != pg_sys::AclResult::ACLCHECK_OK {
            let name = pg_sys::get_func_name(function);
            pg_sys::aclcheck_error(execute, pg_sys::ObjectType::OBJECT_FUNCTION, name);
        }
    }
}

/// Whether this transaction holds a lock in exactly this mode.
pub fn holds_lock(tag: &pg_sys::LOCKTAG, mode: pg_sys::LOCKMODE) -> bool {
    // SAFETY: reads only this backend's local lock table. `false` is `orstronger`.
    unsafe {
        #[cfg(any(feature = "pg15", feature = "pg16"))]
        return pg_sys::LockHeldByMe(tag, mode);
        #[cfg(not(any(feature = "pg15", feature = "pg16")))]
        return pg_sys::LockHeldByMe(tag, mode, false);
    }
}

pub fn may_use_schema(role: pg_sys::Oid, schema: pg_sys::Oid) -> bool {
    schema_usage_aclcheck(role, schema) == pg_sys::AclResult::ACLCHECK_OK
}

#[allow(clippy::useless_conversion)]
fn schema_usage_aclcheck(role: pg_sys::Oid, schema: pg_sys::Oid) -> pg_sys::AclResult::Type {
    let mode = pg_sys::ACL_USAGE.into();
    // SAFETY: reads the system caches.
    unsafe {
        #[cfg(feature = "pg15")]
        return pg_sys::pg_namespace_aclcheck(schema, role, mode);
        #[cfg(not(feature = "pg15"))]
        return pg_sys::object_aclcheck(pg_sys::NamespaceRelationId, schema, role, mode);
    }
}

/// The index of a table's primary key, or an invalid OID.
///
/// # Safety
/// The relation is open and locked. Called inside `pg_guard_ffi_boundary`.
pub unsafe fn primary_key(table: pg_sys::Relation) -> pg_sys::Oid {
    // SAFETY: the caller guarantees an error boundary and an open, locked relation. A deferrable primary key is ignored
    // because ON CONFLICT cannot use it.
    unsafe {
        #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17")))]
        return unguarded::RelationGetPrimaryKeyIndex(table, false);
        #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17"))]
        return unguarded::RelationGetPrimaryKeyIndex(table);
    }
}

/// Whether the row in `slot` has no duplicate in the unique indexes `arbiters`. Waits for a concurrent insert of one.
///
/// # Safety
/// The requirements of `ExecCheckIndexConstraints` apply: the indexes of `target` are open, and `slot` holds a row of
/// its table.
// The TID to ignore is mutable in PostgreSQL 18, and constant since 19.
#[allow(clippy::unnecessary_mut_passed)]
pub unsafe fn is_key_free(
    target: *mut pg_sys::ResultRelInfo,
    slot: *mut pg_sys::TupleTableSlot,
    state: *mut pg_sys::EState,
    arbiters: *mut pg_sys::List,
) -> bool {
    // SAFETY: the caller guarantees that the indexes of `target` are open and that `slot` holds a row of its table.
    // PostgreSQL 18 also takes the TID of a row to ignore; an invalid TID ignores none.
    unsafe {
        let mut conflict = pg_sys::ItemPointerData::default();
        #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17")))]
        return pg_sys::ExecCheckIndexConstraints(
            target,
            slot,
            state,
            &mut conflict,
            &mut pg_sys::ItemPointerData::default(),
            arbiters,
        );
        #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17"))]
        return pg_sys::ExecCheckIndexConstraints(target, slot, state, &mut conflict, arbiters);
    }
}

/// The result of `table_tuple_update`.
pub struct Updated {
    pub result: pg_sys::TM_Result::Type,
    /// The tuple lock mode that the update needed.
    pub lock: pg_sys::LockTupleMode::Type,
    /// Whether the new row version needs index entries, because the update was not HOT.
    pub update_indexes: bool,
}

/// Replaces the row at `tid` with `slot`, like `table_tuple_update` with `wait` true: it waits for concurrent writers.
///
/// # Safety
/// The relation is open and locked, and `tid` was read from it. Called inside `pg_guard_ffi_boundary`.
pub unsafe fn update(
    table: pg_sys::Relation,
    tid: *mut pg_sys::ItemPointerData,
    slot: *mut pg_sys::TupleTableSlot,
    command: pg_sys::CommandId,
) -> Updated {
    // SAFETY: the caller guarantees an error boundary, and a locked relation from which `tid` was read. Both snapshots
    // may be null: the heap access method ignores the first, and the crosscheck snapshot is optional.
    unsafe {
        let mut failure = pg_sys::TM_FailureData::default();
        let mut lock = pg_sys::LockTupleMode::LockTupleNoKeyExclusive;
        #[cfg(feature = "pg15")]
        let mut update_indexes = false;
        #[cfg(not(feature = "pg15"))]
        let mut update_indexes = pg_sys::TU_UpdateIndexes::TU_None;
        let result = match (*(*table).rd_tableam).tuple_update {
            Some(update) => update(
                table,
                tid,
                slot,
                command,
                // No options.
                #[cfg(not(any(
                    feature = "pg15",
                    feature = "pg16",
                    feature = "pg17",
                    feature = "pg18"
                )))]
                0,
                null_mut(),
                null_mut(),
                true,
                &mut failure,
                &mut lock,
                &mut update_indexes,
            ),
            // Unreachable, because every table access method must provide `tuple_update`.
            None => pg_sys::TM_Result::TM_Invisible,
        };
        // `TU_Summarizing` is ignored, because a table with an added index, such as BRIN, is never updated directly.
        #[cfg(not(feature = "pg15"))]
        let update_indexes = update_indexes == pg_sys::TU_UpdateIndexes::TU_All;
        Updated {
            result,
            lock,
            update_indexes,
        }
    }
}

/// The attributes of a tuple descriptor, including dropped ones. pgrx's `TupleDescAttr!` would cost a `sigsetjmp`.
///
/// # Safety
/// The descriptor outlives the result.
pub unsafe fn columns<'d>(descriptor: pg_sys::TupleDesc) -> &'d [pg_sys::FormData_pg_attribute] {
    // SAFETY: `natts` attributes follow the descriptor. Since PostgreSQL 18 they come after `natts` compact attributes.
    unsafe {
        let count = (*descriptor).natts as usize;
        #[cfg(not(any(feature = "pg15", feature = "pg16", feature = "pg17")))]
        let first = (*descriptor).compact_attrs.as_ptr().add(count).cast();
        #[cfg(any(feature = "pg15", feature = "pg16", feature = "pg17"))]
        let first = (*descriptor).attrs.as_ptr();
        core::slice::from_raw_parts(first, count)
    }
}

/// Defines an `ExecutorCheckPerms_hook` that passes the range table to `$callback`.
#[cfg(any(test, feature = "pg_test"))]
macro_rules! check_permissions_hook {
    ($name:ident, $callback:path) => {
        #[cfg(feature = "pg15")]
        unsafe extern "C-unwind" fn $name(
            range_table: *mut pgrx::pg_sys::List,
            _ereport_on_violation: bool,
        ) -> bool {
            $callback(range_table)
        }
        #[cfg(not(feature = "pg15"))]
        unsafe extern "C-unwind" fn $name(
            range_table: *mut pgrx::pg_sys::List,
            _permissions: *mut pgrx::pg_sys::List,
            _ereport_on_violation: bool,
        ) -> bool {
            $callback(range_table)
        }
    };
}
#[cfg(any(test, feature = "pg_test"))]
pub(crate) use check_permissions_hook;

/// Defines a `planner_hook` that passes the statement's text to `$callback`, and then plans the statement.
#[cfg(any(test, feature = "pg_test"))]
macro_rules! planner_hook {
    ($name:ident, $callback:path) => {
        unsafe extern "C-unwind" fn $name(
            query: *mut pgrx::pg_sys::Query,
            text: *const core::ffi::c_char,
            options: core::ffi::c_int,
            parameters: pgrx::pg_sys::ParamListInfo,
            #[cfg(not(any(
                feature = "pg15",
                feature = "pg16",
                feature = "pg17",
                feature = "pg18"
            )))]
            explain: *mut pgrx::pg_sys::ExplainState,
        ) -> *mut pgrx::pg_sys::PlannedStmt {
            // SAFETY: the server calls this hook, and the arguments are those that it passed.
            unsafe {
                pgrx::pg_sys::panic::pgrx_extern_c_guard(|| {
                    $callback(text);
                    pgrx::pg_sys::standard_planner(
                        query,
                        text,
                        options,
                        parameters,
                        #[cfg(not(any(
                            feature = "pg15",
                            feature = "pg16",
                            feature = "pg17",
                            feature = "pg18"
                        )))]
                        explain,
                    )
                })
            }
        }
    };
}
#[cfg(any(test, feature = "pg_test"))]
pub(crate) use planner_hook;
