//! Finds a NaN or an infinity in a value. serde_json writes them as `null`, and has no option to reject them.

use std::fmt;

use serde::ser::{self, Serialize, Serializer};

/// Ignores the value's own errors, such as that of an iterator that can be serialized only once.
pub(super) fn is_finite(value: &(impl Serialize + ?Sized)) -> bool {
    !matches!(value.serialize(Finite), Err(Error::NotFinite))
}

#[derive(Debug)]
enum Error {
    NotFinite,
    Other,
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl std::error::Error for Error {}

impl ser::Error for Error {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }
}

/// Visits every part of a value, and produces no output.
struct Finite;

type Result<T> = std::result::Result<T, Error>;
type Name = &'static str;

/// Defines methods that ignore their arguments.
macro_rules! accept {
    ($result:expr => $type:ty: $($method:ident($($argument:ty),*))+) => {
        $(fn $method(self, $(_: $argument),*) -> $type { Ok($result) })+
    };
}

/// Defines methods that check their last argument.
macro_rules! visit {
    ($receiver:ty: $($method:ident($($argument:ty),*))+) => {$(
        fn $method<T: Serialize + ?Sized>(self: $receiver, $(_: $argument,)* value: &T) -> Result<()> {
            value.serialize(Finite)
        }
    )+};
}

impl Serializer for Finite {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Result<()> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<()> {
        if number.is_finite() { Ok(()) } else { Err(Error::NotFinite) }
    }

    accept! { () => Result<()>:
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit() serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }
    accept! { Self => Result<Self>:
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(Name, usize) serialize_tuple_variant(Name, u32, Name, usize)
        serialize_struct(Name, usize) serialize_struct_variant(Name, u32, Name, usize)
    }
    visit! { Self: serialize_some() serialize_newtype_struct(Name) serialize_newtype_variant(Name, u32, Name) }
}

macro_rules! parts {
    ($($name:ident { $($methods:tt)+ })+) => {$(
        impl ser::$name for Finite {
            type Ok = ();
            type Error = Error;

            visit! { &mut Self: $($methods)+ }
            accept! { () => Result<()>: end() }
        }
    )+};
}

parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}
