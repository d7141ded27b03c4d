//! The functions of pgrx 0.19 that releases up to 0.18.0 call, for `released_library.sh`.

#![allow(dead_code, non_snake_case, unsafe_code)]

use pgrx::pg_sys::{HeapTuple, HeapTupleHeader, TransactionId, varlena};

pub unsafe fn varsize_any(value: *const varlena) -> usize {
    unsafe { pgrx::VARSIZE_ANY!(value).get() as usize }
}

pub unsafe fn set_varsize_4b(value: *mut varlena, size: i32) {
    unsafe { pgrx::SET_VARSIZE_4B!(value, size).get() };
}

pub unsafe fn varatt_is_4b_u(value: *const varlena) -> bool {
    unsafe { pgrx::VARATT_IS_4B_U!(value) }
}

pub unsafe fn heap_tuple_get_struct<T>(tuple: HeapTuple) -> *mut T {
    unsafe { pgrx::GETSTRUCT!(tuple).get().cast() }
}

pub unsafe fn HeapTupleHeaderGetXmin(header: HeapTupleHeader) -> TransactionId {
    unsafe { pgrx::HeapTupleHeaderGetXmin!(header).into() }
}
