//! Returns the rows of queries from a set-returning function, without holding them all in memory.

use crate::pg::call::FunctionCall;
use crate::pg::composite::AlteredResultType;
use crate::pg::spi::Connection;
use crate::pg::{compat, errors};
use crate::value::Value;
use core::ffi::c_long;
use core::ptr::{null, null_mut};
use pgrx::pg_sys::{self, Datum};
use std::ffi::CString;

/// The number of rows per fetch. It is small because a row can hold megabytes.
const FETCH_SIZE: c_long = 16;

/// Runs read-only queries in order and returns their rows as the call's result, which spills to disk beyond
/// `work_mem`. Raises 42804 unless each query has exactly the column types that the caller expects.
pub fn return_queries(call: &FunctionCall<'_>, queries: &[CString]) -> Datum {
    // Start with an empty result set, and append to its tuplestore below.
    let datum = call.rows(None::<&[Value<'_>]>);
    let _connection = Connection::open();
    // SAFETY: `rows` has checked the ReturnSetInfo and created its tuplestore and descriptor in the query's memory
    // context. SPI is connected, and a fetch sets SPI_tuptable to SPI_processed tuples, which the tuplestore copies.
    // The tuples are stored only if their column types match the result descriptor.
    unsafe {
        let rsinfo = (*call.fcinfo).resultinfo.cast::<pg_sys::ReturnSetInfo>();
        let column_types = |descriptor| compat::columns(descriptor).iter().map(|c| c.atttypid);
        for query in queries {
            // The query has no parameters. Its cursor is unnamed and read-only, and is fetched forward.
            let plan = pg_sys::SPI_prepare_cursor(
                query.as_ptr(),
                0,
                null_mut(),
                pg_sys::CURSOR_OPT_NO_SCROLL as i32,
            );
            let cursor = pg_sys::SPI_cursor_open(null(), plan, null_mut(), null(), true);
            loop {
                pg_sys::SPI_cursor_fetch(cursor, true, FETCH_SIZE);
                let (table, fetched) = (pg_sys::SPI_tuptable, pg_sys::SPI_processed as usize);
                if fetched == 0 {
                    break;
                }
                if !column_types((*table).tupdesc).eq(column_types((*rsinfo).setDesc)) {
                    errors::raise(AlteredResultType.report());
                }
                for n in 0..fetched {
                    pg_sys::tuplestore_puttuple((*rsinfo).setResult, *(*table).vals.add(n));
                }
                pg_sys::SPI_freetuptable(table);
            }
            pg_sys::SPI_cursor_close(cursor);
        }
    }
    datum
}
