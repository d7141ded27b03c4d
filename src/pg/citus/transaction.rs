//! Makes the statements of a call part of one distributed transaction.
//!
//! Outside a transaction block, Citus commits a single-shard statement on the worker immediately, unless the statement
//! is nested in another `ExecutorRun`. A call from an AFTER trigger, COPY, an argument of EXECUTE or the VALUES of a
//! distributed INSERT has no enclosing `ExecutorRun`. This module provides one: it executes a SELECT without columns,
//! and runs the call in the `DestReceiver` callback that receives the row.

use crate::pg::memory::{Memory, allocator};
use crate::pg::setting;
use crate::pg::spi::Connection;
use core::cell::OnceCell;
use core::ffi::CStr;
use core::ptr::null_mut;
use pgrx::pg_sys;

#[repr(C)]
struct Receiver<'f> {
    base: pg_sys::DestReceiver,
    on_row: &'f mut dyn FnMut(),
}

/// Runs `f` so that its statements on other nodes commit or roll back with the local transaction. `f` cannot commit. If
/// `f` catches a PostgreSQL error without rolling back a subtransaction, it must raise an error instead of returning.
pub fn atomically<T>(f: impl FnOnce() -> T) -> T {
    // SAFETY: the caller's memory context outlives this function.
    let memory = unsafe { Memory::current() };
    // `inside_executor` takes an `FnMut`, so `f` and its result are passed through options.
    let (mut f, mut result) = (Some(f), None);
    inside_executor(&mut || result = f.take().map(|f| memory.switch_to(f)));
    result.unwrap_or_else(|| unreachable!("SELECT without FROM returns one row"))
}

/// Calls `on_row` from within the executor, as the receiver of the single row of an empty SELECT.
fn inside_executor(on_row: &mut dyn FnMut()) {
    thread_local! {
        static PLAN: OnceCell<pg_sys::SPIPlanPtr> = const { OnceCell::new() };
    }
    const OPENS_TRANSACTION: &CStr = c"citus.function_opens_transaction_block";
    // With this setting off, Citus would commit even a nested statement on the worker immediately.
    if setting::value(OPENS_TRANSACTION).is_some_and(|value| value == b"off") {
        setting::set_local(OPENS_TRANSACTION, c"on");
    }
    let _connection = Connection::open();
    // SAFETY: SPI is connected, and the plan is never freed. The receiver outlives the execution; its other callbacks
    // are those of None_Receiver, which do nothing.
    unsafe {
        let plan = PLAN.with(|plan| {
            *plan.get_or_init(|| {
                let plan = pg_sys::SPI_prepare(c"SELECT".as_ptr(), 0, null_mut());
                pg_sys::SPI_keepplan(plan);
                plan
            })
        });
        let base = pg_sys::DestReceiver {
            receiveSlot: Some(receive_row),
            ..*pg_sys::None_Receiver
        };
        let mut receiver = Receiver { base, on_row };
        let options = pg_sys::SPIExecuteOptions {
            read_only: true,
            dest: (&raw mut receiver).cast(),
            ..Default::default()
        };
        pg_sys::SPI_execute_plan_extended(plan, &options);
    }
}

/// The `receiveSlot` callback of [`Receiver`]. Calls `on_row`, and returns true to let the executor continue.
#[pgrx::pg_guard]
unsafe extern "C-unwind" fn receive_row(
    _row: *mut pg_sys::TupleTableSlot,
    receiver: *mut pg_sys::DestReceiver,
) -> bool {
    allocator::with_spare_block(|| {
        // SAFETY: the executor passes back the pointer to the Receiver that `inside_executor` gave it.
        unsafe { ((*receiver.cast::<Receiver<'_>>()).on_row)() };
        true
    })
}
