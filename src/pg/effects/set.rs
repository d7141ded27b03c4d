//! Calls the set-returning effect of `run_batch`, as a function scan of the executor does.

use crate::pg::compat;
use crate::pg::effects::UnsuitableEffect;
use crate::pg::memory::{Memory, allocator};
use crate::value::{Array, Json};
use core::ptr::null_mut;
use pgrx::pg_sys::{self, Datum, Oid};

const ARGUMENT_TYPES: [Oid; 3] = [
    pg_sys::TEXTARRAYOID,
    pg_sys::TEXTARRAYOID,
    pg_sys::JSONBARRAYOID,
];
const COLUMN_TYPES: [Oid; 2] = [pg_sys::INT8OID, pg_sys::JSONBOID];

/// Calls `function` with a `text[]`, a `text[]` and a `jsonb[]`, after the executor has checked the caller's EXECUTE
/// privilege. Returns up to `max_rows` rows of an ordinality and a response, in which SQL NULL becomes JSON null.
pub fn run<'a>(
    memory: Memory<'a>,
    function: Oid,
    arguments: [Array<'a>; 3],
    max_rows: usize,
) -> Result<Vec<(Option<i64>, Json<'a>)>, UnsuitableEffect> {
    let (result_type, descriptor) = check_signature(function)?;
    // SAFETY: the function has these argument types, and the executor checks its rows against `descriptor`, which has
    // `COLUMN_TYPES`. A response is copied before the next row is read. After an error, the abort frees the snapshot,
    // the executor state and the tuplestore.
    unsafe {
        let mut constants = null_mut();
        for (array, array_type) in arguments.into_iter().zip(ARGUMENT_TYPES) {
            let datum = Datum::from(array.varlena().as_ptr());
            // No type modifier or collation, a variable length, not NULL, and not passed by value.
            let constant = pg_sys::makeConst(array_type, -1, Oid::INVALID, -1, datum, false, false);
            constants = pg_sys::lappend(constants, constant.cast());
        }
        let expression = pg_sys::makeFuncExpr(
            function,
            result_type,
            constants,
            Oid::INVALID,
            pg_sys::DEFAULT_COLLATION_OID,
            pg_sys::CoercionForm::COERCE_EXPLICIT_CALL,
        );
        (*expression).funcretset = true;
        pg_sys::CommandCounterIncrement();
        pg_sys::PushActiveSnapshot(pg_sys::GetTransactionSnapshot());
        let estate = pg_sys::CreateExecutorState();
        let context = pg_sys::CreateExprContext(estate);
        // The call resets the memory context of its arguments, so they need a dedicated one.
        let argument_memory = (*pg_sys::CreateExprContext(estate)).ecxt_per_tuple_memory;
        let state = pg_sys::ExecInitTableFunctionResult(expression.cast(), context, null_mut());
        let tuples =
            pg_sys::ExecMakeTableFunctionResult(state, context, argument_memory, descriptor, false);
        let slot =
            pg_sys::MakeSingleTupleTableSlot(descriptor, &raw const pg_sys::TTSOpsMinimalTuple);
        let mut rows = allocator::with_capacity(max_rows);
        pg_sys::tuplestore_rescan(tuples);
        // Read forward, without copying the tuple.
        while rows.len() < max_rows && pg_sys::tuplestore_gettupleslot(tuples, true, false, slot) {
            pg_sys::slot_getsomeattrs_int(slot, COLUMN_TYPES.len() as i32);
            let column = |n| (!*(*slot).tts_isnull.add(n)).then(|| *(*slot).tts_values.add(n));
            rows.push((
                column(0).map(|datum| datum.value() as i64),
                column(1).map_or(Json::null(), |datum| memory.copy_json(datum)),
            ));
        }
        pg_sys::ExecDropSingleTupleTableSlot(slot);
        pg_sys::tuplestore_end(tuples);
        pg_sys::FreeExecutorState(estate);
        pg_sys::PopActiveSnapshot();
        Ok(rows)
    }
}

/// Returns the function's result type and its descriptor, if it has the signature of an effect.
fn check_signature(function: Oid) -> Result<(Oid, pg_sys::TupleDesc), UnsuitableEffect> {
    // SAFETY: `get_func_signature` returns `count` types, and a composite result has a descriptor.
    unsafe {
        if pg_sys::get_func_name(function).is_null() {
            return Err(UnsuitableEffect::Missing);
        }
        let (mut types, mut count, mut descriptor) = (null_mut(), 0, null_mut());
        let result_type = pg_sys::get_func_signature(function, &mut types, &mut count);
        let is_suitable = core::slice::from_raw_parts(types, count as usize) == ARGUMENT_TYPES
            && pg_sys::get_func_retset(function)
            && pg_sys::get_func_result_type(function, null_mut(), &mut descriptor)
                == pg_sys::TypeFuncClass::TYPEFUNC_COMPOSITE
            && compat::columns(descriptor)
                .iter()
                .map(|column| column.atttypid)
                .eq(COLUMN_TYPES);
        is_suitable
            .then_some((result_type, descriptor))
            .ok_or(UnsuitableEffect::WrongSignature)
    }
}
