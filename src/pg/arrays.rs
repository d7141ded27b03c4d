//! Converts between Rust values and the array types `text[]`, `jsonb[]` and `bigint[]`.

use crate::pg::memory::{Memory, allocator};
use crate::pg::values;
use crate::value::{Array, Json, List, Text, Value};
use core::ffi::c_char;
use pgrx::pg_sys::{self, Datum, Oid};

/// An element type, with its properties from `pg_type`.
#[derive(Clone, Copy)]
struct ElementType {
    oid: Oid,
    length: i32,
    by_value: bool,
    alignment: c_char,
}

const TEXT: ElementType = varlena_type(pg_sys::TEXTOID);

const JSONB: ElementType = varlena_type(pg_sys::JSONBOID);

const BIGINT: ElementType = ElementType {
    oid: pg_sys::INT8OID,
    length: 8,
    by_value: size_of::<Datum>() == 8,
    alignment: b'd' as c_char,
};

const fn varlena_type(oid: Oid) -> ElementType {
    ElementType {
        oid,
        length: -1, // Variable length.
        by_value: false,
        alignment: b'i' as c_char,
    }
}

/// Builds a `bigint[]`. `numbers` must not be empty.
pub fn bigints(memory: Memory<'_>, numbers: impl Iterator<Item = i64>) -> Array<'_> {
    // SAFETY: every value is a `bigint`.
    unsafe { construct(memory, BIGINT, numbers.map(Value::Bigint)) }
}

/// Builds a `text[]`. `texts` must not be empty.
pub fn texts<'a>(memory: Memory<'a>, texts: &[Text<'_>]) -> Array<'a> {
    let values = texts.iter().map(|&text| Value::Text(text));
    // SAFETY: every value is a `text`.
    unsafe { construct(memory, TEXT, values) }
}

/// Builds a `jsonb[]`, in which `None` becomes NULL. `jsons` must not be empty.
pub fn jsons<'a, 'v>(
    memory: Memory<'a>,
    jsons: impl Iterator<Item = Option<Json<'v>>>,
) -> Array<'a> {
    let values = jsons.map(|json| json.map_or(Value::Null, Value::Json));
    // SAFETY: every value is a `jsonb` or NULL.
    unsafe { construct(memory, JSONB, values) }
}

/// Builds a one-dimensional array in `memory`.
///
/// # Safety
/// Every value is NULL or has the type that `element_type` describes.
unsafe fn construct<'a, 'v>(
    memory: Memory<'a>,
    element_type: ElementType,
    values: impl Iterator<Item = Value<'v>>,
) -> Array<'a> {
    let (mut datums, mut nulls): (Vec<Datum>, Vec<bool>) = values
        .map(|value| {
            let datum = values::datum(value);
            (datum.unwrap_or(Datum::null()), datum.is_none())
        })
        .unzip();
    let (mut count, mut lower_bound) = (i32::try_from(datums.len()).unwrap_or(i32::MAX), 1);
    // SAFETY: the caller guarantees the element type. Both vectors have `count` entries, and the array is allocated
    // in a context that outlives `'a`.
    memory.switch_to(|| unsafe {
        let array = pg_sys::construct_md_array(
            datums.as_mut_ptr(),
            nulls.as_mut_ptr(),
            1, // ndims
            &mut count,
            &mut lower_bound,
            element_type.oid,
            element_type.length,
            element_type.by_value,
            element_type.alignment,
        );
        Array::from_varlena(values::plain_varlena(Datum::from(array)))
    })
}

/// # Safety
/// `datum` is a non-null array of texts that lives as long as `'a`.
pub unsafe fn read_texts<'a>(memory: Memory<'a>, datum: Datum) -> List<Text<'a>> {
    // SAFETY: the caller guarantees a non-null `text[]` that lives as long as `'a`.
    unsafe {
        deconstruct(memory, datum, TEXT, |element| {
            Text::from_varlena(memory.detoast(element))
        })
    }
}

/// # Safety
/// `datum` is a non-null array of jsonbs that lives as long as `'a`.
pub unsafe fn read_jsons<'a>(memory: Memory<'a>, datum: Datum) -> List<Json<'a>> {
    // SAFETY: the caller guarantees a non-null `jsonb[]` that lives as long as `'a`.
    unsafe {
        deconstruct(memory, datum, JSONB, |element| {
            Json::from_varlena(memory.detoast(element))
        })
    }
}

/// # Safety
/// `datum` is a non-null array of bigints that lives as long as `'a`.
pub unsafe fn read_bigints<'a>(memory: Memory<'a>, datum: Datum) -> List<i64> {
    // SAFETY: the caller guarantees a non-null `bigint[]` that lives as long as `'a`.
    unsafe { deconstruct(memory, datum, BIGINT, |element| element.value() as i64) }
}

/// Converts each non-null element of an array with `read`.
///
/// # Safety
/// `datum` is a non-null array of this element type that lives as long as `'a`.
unsafe fn deconstruct<'a, T>(
    memory: Memory<'a>,
    datum: Datum,
    element_type: ElementType,
    read: impl Fn(Datum) -> T,
) -> List<T> {
    let (mut datums, mut nulls) = (core::ptr::null_mut::<Datum>(), core::ptr::null_mut());
    let mut count = 0;
    // SAFETY: the caller guarantees the element type. The array is detoasted, and `deconstruct_array` returns
    // `count` datums and null flags.
    unsafe {
        let array = memory.detoast(datum).as_ptr().cast_mut();
        let array = array.cast::<pg_sys::ArrayType>();
        memory.switch_to(|| {
            pg_sys::deconstruct_array(
                array,
                element_type.oid,
                element_type.length,
                element_type.by_value,
                element_type.alignment,
                &mut datums,
                &mut nulls,
                &mut count,
            );
        });
        let elements = (0..usize::try_from(count).unwrap_or(0))
            .map(|n| (!*nulls.add(n)).then(|| read(*datums.add(n))));
        List {
            dimensions: (*array).ndim,
            elements: allocator::collect(elements),
        }
    }
}
