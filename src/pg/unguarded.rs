//! PostgreSQL functions declared without pgrx's per-call guard, so that several calls can share one `sigsetjmp`.
//!
//! Call these functions only inside `pg_guard_ffi_boundary`, except those that cannot raise an error. An error jumps to
//! that boundary without running the destructors of the Rust frames in between.

use core::ffi::{c_char, c_int, c_void};
use pgrx::pg_sys::{
    CmdType, CommandId, Datum, DestReceiver, FunctionCallInfo, IndexInfo, IndexScanDesc,
    IndexUniqueCheck, ItemPointer, List, MemoryContext, Numeric, Oid, ParamListInfo, PlannedStmt,
    ProcessUtilityContext, QueryCompletion, QueryDesc, QueryEnvironment, RegProcedure, Relation,
    ScanDirection, ScanKey, Snapshot, TransactionId, TupleDesc, TupleTableSlot, TupleTableSlotOps,
    XactCallback,
};

/// The value to pass to `RegisterTimeout` to allocate an unused timeout ID. Any value at or above the server's
/// `USER_TIMEOUT` (12 or 13, depending on the version) has that effect.
pub const USER_TIMEOUT: c_int = 13;

/// Declares server functions, and checks each signature against pgrx's binding at compile time.
#[macro_export]
macro_rules! declare_checked {
    ($($(#[$attribute:meta])* pub fn $name:ident($($argument:ident: $type:ty),* $(,)?) $(-> $returned:ty)?;)*) => {
        unsafe extern "C-unwind" {
            $($(#[$attribute])* pub fn $name($($argument: $type),*) $(-> $returned)?;)*
        }
        $($(#[$attribute])* const _: unsafe fn($($type),*) $(-> $returned)? = pgrx::pg_sys::$name;)*
    };
}

declare_checked! {
    pub fn MemoryContextAllocZero(context: MemoryContext, size: usize) -> *mut c_void;
    pub fn int64_to_numeric(number: i64) -> Numeric;

    /// The current trigger depth. Raises no error.
    pub fn pg_trigger_depth(fcinfo: FunctionCallInfo) -> Datum;

    /// The transaction ID, if one is assigned. Raises no error.
    pub fn GetTopTransactionIdIfAny() -> TransactionId;
    /// `statement_timestamp()`. Raises no error.
    pub fn GetCurrentStatementStartTimestamp() -> i64;

    pub fn RegisterXactCallback(callback: XactCallback, argument: *mut c_void);
    pub fn UnregisterXactCallback(callback: XactCallback, argument: *mut c_void);
    pub fn standard_ExecutorFinish(query: *mut QueryDesc);
    pub fn standard_ExecutorEnd(query: *mut QueryDesc);
    pub fn standard_ProcessUtility(
        statement: *mut PlannedStmt,
        source: *const c_char,
        is_read_only: bool,
        context: ProcessUtilityContext::Type,
        parameters: ParamListInfo,
        environment: *mut QueryEnvironment,
        receiver: *mut DestReceiver,
        completion: *mut QueryCompletion,
    );

    pub fn CommandCounterIncrement();
    pub fn GetCurrentCommandId(used: bool) -> CommandId;
    pub fn GetCurrentTransactionId() -> TransactionId;
    pub fn PushActiveSnapshot(snapshot: Snapshot);
    pub fn PopActiveSnapshot();
    pub fn GetTransactionSnapshot() -> Snapshot;
    pub fn GetActiveSnapshot() -> Snapshot;

    pub fn LockRelationOid(relation: Oid, lock: c_int);
    pub fn ConditionalLockRelationOid(relation: Oid, lock: c_int) -> bool;
    pub fn try_relation_open(relation: Oid, lock: c_int) -> Relation;
    pub fn relation_close(relation: Relation, lock: c_int);
    pub fn index_open(index: Oid, lock: c_int) -> Relation;
    pub fn index_close(index: Relation, lock: c_int);
    pub fn CheckCmdReplicaIdentity(relation: Relation, command: CmdType::Type);

    pub fn table_slot_create(table: Relation, registered: *mut *mut List) -> *mut TupleTableSlot;
    pub fn MakeSingleTupleTableSlot(
        descriptor: TupleDesc,
        kind: *const TupleTableSlotOps,
    ) -> *mut TupleTableSlot;
    pub fn ExecStoreVirtualTuple(slot: *mut TupleTableSlot) -> *mut TupleTableSlot;
    pub fn ExecDropSingleTupleTableSlot(slot: *mut TupleTableSlot);
    pub fn slot_getsomeattrs_int(slot: *mut TupleTableSlot, last: c_int);

    pub fn ScanKeyInit(
        key: ScanKey,
        column: i16,
        strategy: u16,
        equality: RegProcedure,
        value: Datum,
    );
    pub fn index_rescan(
        scan: IndexScanDesc,
        keys: ScanKey,
        key_count: c_int,
        orders: ScanKey,
        order_count: c_int,
    );
    pub fn index_getnext_tid(scan: IndexScanDesc, direction: ScanDirection::Type) -> ItemPointer;
    pub fn index_fetch_heap(scan: IndexScanDesc, slot: *mut TupleTableSlot) -> bool;
    pub fn index_getnext_slot(
        scan: IndexScanDesc,
        direction: ScanDirection::Type,
        slot: *mut TupleTableSlot,
    ) -> bool;
    pub fn index_endscan(scan: IndexScanDesc);

    pub fn SpeculativeInsertionLockAcquire(transaction: TransactionId) -> u32;
    pub fn SpeculativeInsertionLockRelease(transaction: TransactionId);
    pub fn index_insert(
        index: Relation,
        values: *mut Datum,
        nulls: *mut bool,
        tid: ItemPointer,
        table: Relation,
        check: IndexUniqueCheck::Type,
        unchanged: bool,
        info: *mut IndexInfo,
    ) -> bool;
}

// pgrx has no bindings for the following symbols. The `lint` tier checks them against the server's headers.
unsafe extern "C-unwind" {
    /// The `bytea_output` parameter.
    pub static bytea_output: c_int;

    /// Allocates a timeout ID for `handler`. Raises no error unless all IDs are in use.
    pub fn RegisterTimeout(id: c_int, handler: unsafe extern "C-unwind" fn()) -> c_int;
    /// Starts a timer that fires at the timestamp `first` and then at the given interval. `id` must come from
    /// `RegisterTimeout`. Raises no error.
    pub fn enable_timeout_every(id: c_int, first: i64, milliseconds: c_int);
    /// Stops a timer. `id` must come from `RegisterTimeout`. Raises no error.
    pub fn disable_timeout(id: c_int, keep_indicator: bool);
}
