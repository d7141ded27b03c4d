//! Allocates in Postgres memory contexts.

pub mod allocator;

use crate::pg::{unguarded, values};
use crate::value::{Array, ColumnType, Json, Text, Value, VARLENA_HEADER};
use core::marker::PhantomData;
use pgrx::pg_sys::{self, Datum};

/// Runs `f` in a temporary memory context.
pub fn temporary<T: 'static>(f: impl for<'b> FnOnce(Memory<'b>) -> T) -> T {
    // SAFETY: the context is a child of the current one, so that an error that leaves it here frees it with
    // that; nothing that is borrowed from it can be answered.
    unsafe {
        let context = pg_sys::AllocSetContextCreateInternal(
            pg_sys::CurrentMemoryContext,
            c"idempotency".as_ptr(),
            pg_sys::ALLOCSET_DEFAULT_MINSIZE as usize,
            pg_sys::ALLOCSET_DEFAULT_INITSIZE as usize,
            pg_sys::ALLOCSET_DEFAULT_MAXSIZE as usize,
        );
        let memory = Memory {
            context,
            lifetime: PhantomData,
        };
        let answer = memory.within(|| f(memory));
        pg_sys::MemoryContextDelete(context);
        answer
    }
}

/// A memory context that outlives `'a`: what is allocated in it may be borrowed as long.
///
/// Only `pg` makes one, for the length of a call, so that no caller chooses the lifetime.
#[derive(Clone, Copy)]
pub struct Memory<'a> {
    context: pg_sys::MemoryContext,
    /// Invariant in `'a`.
    lifetime: PhantomData<fn(&'a ()) -> &'a ()>,
}

impl<'a> Memory<'a> {
    /// The current memory context.
    ///
    /// # Safety
    /// It outlives `'a`.
    pub unsafe fn current() -> Self {
        Memory {
            // SAFETY: reads a variable of the backend.
            context: unsafe { pg_sys::CurrentMemoryContext },
            lifetime: PhantomData,
        }
    }

    /// For tests within a server, in the context of their transaction.
    #[cfg(any(test, feature = "pg_test"))]
    pub fn of_a_test() -> Memory<'static> {
        // SAFETY: a test ends before its transaction does.
        unsafe { Memory::current() }
    }

    /// Runs `f` with this as the current memory context.
    pub fn within<T>(self, f: impl FnOnce() -> T) -> T {
        // SAFETY: an error sets the context of whoever catches it.
        unsafe {
            let before = pg_sys::MemoryContextSwitchTo(self.context);
            let answer = f();
            pg_sys::MemoryContextSwitchTo(before);
            answer
        }
    }

    /// Allocates `size` zeroed bytes, aligned to eight.
    pub fn zeroed(self, size: usize) -> *mut u8 {
        // SAFETY: allocates, or raises an error.
        unsafe { pg_sys::MemoryContextAllocZero(self.context, size).cast() }
    }

    /// The same without a boundary of its own.
    ///
    /// # Safety
    /// Called behind a boundary.
    pub unsafe fn zeroed_raw(self, size: usize) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe { unguarded::MemoryContextAllocZero(self.context, size).cast() }
    }

    /// A `text` value. The content is UTF-8.
    pub fn text(self, content: &[u8]) -> Text<'a> {
        let size = VARLENA_HEADER + content.len();
        let image = self.zeroed(size);
        // SAFETY: fills in what was allocated: a header that tells the whole size, then the content.
        unsafe {
            pgrx::set_varsize_4b(image.cast(), size as i32);
            core::ptr::copy_nonoverlapping(
                content.as_ptr(),
                image.add(VARLENA_HEADER),
                content.len(),
            );
            Text::from_image(core::slice::from_raw_parts(image, size))
        }
    }

    pub fn uuid(self, uuid: [u8; 16]) -> &'a [u8; 16] {
        let copy = self.zeroed(16).cast::<[u8; 16]>();
        // SAFETY: fills in what was allocated, which lives as long as `'a`.
        unsafe {
            *copy = uuid;
            &*copy
        }
    }

    /// An `interval` of so many microseconds, without days and months.
    pub fn interval(self, microseconds: i64) -> &'a [u8; 16] {
        const { assert!(size_of::<pg_sys::Interval>() == 16) };
        let interval = self.zeroed(16).cast::<pg_sys::Interval>();
        // SAFETY: fills in what was allocated, which lives as long as `'a`.
        unsafe {
            (*interval).time = microseconds;
            &*interval.cast::<[u8; 16]>()
        }
    }

    /// A detoasted copy of a varlena.
    ///
    /// # Safety
    /// `datum` is a non-null varlena.
    pub unsafe fn copied_image(self, datum: Datum) -> &'a [u8] {
        // SAFETY: the caller's promise; what is copied lives in this context.
        self.within(|| unsafe {
            let plain = pg_sys::pg_detoast_datum_copy(datum.cast_mut_ptr());
            core::slice::from_raw_parts(plain.cast::<u8>(), pgrx::varsize_any(plain))
        })
    }

    /// A copy of a jsonb.
    ///
    /// # Safety
    /// `datum` is a non-null jsonb.
    pub unsafe fn copied_json(self, datum: Datum) -> Json<'a> {
        // SAFETY: the caller's promise.
        unsafe { Json::from_image(self.copied_image(datum)) }
    }

    /// A copy of a non-null datum.
    ///
    /// # Safety
    /// `datum` is of the type that `kind` names.
    pub unsafe fn copied(self, kind: ColumnType, datum: Datum) -> Value<'a> {
        // SAFETY: the caller's promise that the datum has this type.
        unsafe {
            match kind {
                ColumnType::Bigint => Value::Bigint(datum.value() as i64),
                ColumnType::Timestamp => Value::Timestamp(datum.value() as i64),
                ColumnType::Int => Value::Int(datum.value() as i32),
                ColumnType::Text => Value::Text(Text::from_image(self.copied_image(datum))),
                ColumnType::Json => Value::Json(self.copied_json(datum)),
                ColumnType::Texts => Value::Texts(Array::from_image(self.copied_image(datum))),
                ColumnType::Jsons => Value::Jsons(Array::from_image(self.copied_image(datum))),
                ColumnType::Uuid => Value::Uuid(self.uuid(*datum.cast_mut_ptr::<[u8; 16]>())),
            }
        }
    }

    /// A detoasted varlena; not copied if it is not toasted.
    ///
    /// # Safety
    /// `datum` is a non-null varlena that lives as long as `'a`.
    pub unsafe fn image(self, datum: Datum) -> &'a [u8] {
        // SAFETY: the caller's promise; what is not plain is detoasted into this context.
        unsafe {
            if pgrx::varatt_is_4b_u(datum.cast_mut_ptr()) {
                values::plain_image(datum)
            } else {
                self.within(|| {
                    let plain = pg_sys::pg_detoast_datum(datum.cast_mut_ptr());
                    core::slice::from_raw_parts(plain.cast::<u8>(), pgrx::varsize_any(plain))
                })
            }
        }
    }
}
