//! A row as a composite value, and as a row of a table function.
//!
//! A row is fitted to its type as the catalog has it now, by position. A version of the extension
//! that is newer or older than this library has a type with columns more or fewer at its end: those
//! are NULL, or left out.

use crate::pg::errors::ErrorReport;
use crate::pg::{values, versions};
use crate::value::Value;
use pgrx::pg_sys::{self, Datum};

/// A column of the row type is not of the type that it was made with.
pub struct Altered;

impl Altered {
    pub fn report(self) -> ErrorReport {
        ErrorReport::new(
            "42804",
            "column type was changed in a result type of extension \"idempotency\"",
        )
        .hint("Restore the column's original type.")
    }
}

type CompositeResult<T> = core::result::Result<T, Altered>;

/// A row's columns, as many as its type has.
pub struct Fitted {
    values: Vec<Datum>,
    nulls: Vec<bool>,
}

impl Fitted {
    /// # Safety
    /// A descriptor that stays valid meanwhile.
    pub unsafe fn to(descriptor: pg_sys::TupleDesc, row: &[Value<'_>]) -> CompositeResult<Fitted> {
        // SAFETY: the caller's promise.
        let columns = unsafe { versions::columns(descriptor) };
        let mut fitted = Fitted {
            values: vec![Datum::null(); columns.len()],
            nulls: vec![true; columns.len()],
        };
        for (place, (value, column)) in row.iter().zip(columns).enumerate() {
            let Some(datum) = values::datum(*value) else {
                continue;
            };
            if column.attisdropped {
                continue;
            }
            // What is read as another type than it was written as brings the server down.
            if column.atttypid != values::type_of_value(*value) {
                return Err(Altered);
            }
            fitted.values[place] = datum;
            fitted.nulls[place] = false;
        }
        Ok(fitted)
    }

    /// The row as a composite value, in the current memory context.
    ///
    /// # Safety
    /// The descriptor that the row was fitted to, of a type that has a name or is registered.
    pub unsafe fn composite(&mut self, descriptor: pg_sys::TupleDesc) -> Datum {
        // SAFETY: the caller's promise; the columns are as many as the descriptor has, and of its
        // types. The tuple carries the type's OID and modifier from the descriptor.
        unsafe {
            let tuple = pg_sys::heap_form_tuple(
                descriptor,
                self.values.as_mut_ptr(),
                self.nulls.as_mut_ptr(),
            );
            pg_sys::HeapTupleHeaderGetDatum((*tuple).t_data)
        }
    }

    /// Adds the row to those that a table function answers with.
    ///
    /// # Safety
    /// A store of rows of the descriptor that the row was fitted to.
    pub unsafe fn store(
        &mut self,
        store: *mut pg_sys::Tuplestorestate,
        descriptor: pg_sys::TupleDesc,
    ) {
        // SAFETY: the caller's promise, and as above. The row is copied.
        unsafe {
            pg_sys::tuplestore_putvalues(
                store,
                descriptor,
                self.values.as_mut_ptr(),
                self.nulls.as_mut_ptr(),
            );
        }
    }
}

/// The descriptor of the rows that a called function answers with, as the catalog has it now.
///
/// # Safety
/// The information that Postgres passed to a function of version 1.
pub unsafe fn descriptor_of(frame: pg_sys::FunctionCallInfo) -> CompositeResult<pg_sys::TupleDesc> {
    // SAFETY: the caller's promise. An entry of the type cache lives as long as the backend, and its
    // descriptor until the next look-up; in between it is asked for anew at each call, for a type
    // may be altered between two calls of one query.
    unsafe {
        let function = (*frame).flinfo;
        let mut type_ = (*function).fn_extra.cast::<pg_sys::TypeCacheEntry>();
        let oid = if type_.is_null() {
            pg_sys::get_func_rettype((*function).fn_oid)
        } else {
            (*type_).type_id
        };
        if oid != pg_sys::RECORDOID {
            type_ = pg_sys::lookup_type_cache(oid, pg_sys::TYPECACHE_TUPDESC as i32);
            if (*type_).tupDesc.is_null() {
                return Err(Altered);
            }
            (*function).fn_extra = type_.cast();
            return Ok((*type_).tupDesc);
        }
        // Declared with OUT parameters.
        let mut descriptor = core::ptr::null_mut();
        let class = pg_sys::get_call_result_type(frame, core::ptr::null_mut(), &mut descriptor);
        if class == pg_sys::TypeFuncClass::TYPEFUNC_COMPOSITE {
            Ok(pg_sys::BlessTupleDesc(descriptor))
        } else {
            Err(Altered)
        }
    }
}
