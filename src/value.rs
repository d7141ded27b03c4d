//! Rust representations of the SQL values that functions receive, store and return, and of column definitions.
//!
//! Values borrow PostgreSQL's memory: `Text` and `Json` are varlenas with a four-byte header, so they can be
//! stored without copying. Only the `pg` module creates them from pointers.

use core::cmp::Ordering;
use core::fmt;
use std::io::Write;

/// The size of a varlena's uncompressed header, in bytes.
pub const VARLENA_HEADER: usize = 4;

/// The header of an uncompressed varlena of `size` bytes, including the header, as `SET_VARSIZE_4B` writes it.
pub const fn varlena_header(size: usize) -> [u8; VARLENA_HEADER] {
    // The header's two flag bits are in its first byte. They are the lowest bits on a little-endian machine, so the
    // size is shifted past them; on a big-endian machine they are the highest bits.
    let shift = if cfg!(target_endian = "little") { 2 } else { 0 };
    ((size as u32) << shift).to_ne_bytes()
}

/// A `text` value in the database's encoding, UTF-8.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub struct Text<'a>(&'a [u8]);

/// A `jsonb` value in its binary form.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub struct Json<'a>(&'a [u8]);

/// A one-dimensional array in its binary form.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub struct Array<'a>(&'a [u8]);

/// The elements of an array argument; each may be NULL.
#[derive(Clone, Debug)]
pub struct List<T> {
    /// The number of array dimensions, which is 0 for an empty array.
    pub dimensions: i32,
    pub elements: Vec<Option<T>>,
}

macro_rules! varlena {
    ($name:ident) => {
        impl<'a> $name<'a> {
            /// The whole varlena, with its header.
            pub fn varlena(self) -> &'a [u8] {
                self.0
            }

            /// Returns the content of the varlena, without its header.
            pub fn bytes(self) -> &'a [u8] {
                &self.0[VARLENA_HEADER..]
            }
        }

        // Debug output shows only the length, because the content may be a request and must not reach a log.
        impl fmt::Debug for $name<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({} bytes)", stringify!($name), self.bytes().len())
            }
        }
    };
}

varlena!(Text);

/// The order of the collation "C".
impl Ord for Text<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes().cmp(other.bytes())
    }
}

impl PartialOrd for Text<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

varlena!(Json);

varlena!(Array);

/// A compile-time varlena of `N` bytes, with the alignment that PostgreSQL gives its own allocations.
#[repr(C, align(8))]
pub struct StaticVarlena<const N: usize>([u8; N]);

impl<const N: usize> StaticVarlena<N> {
    /// Builds a varlena by prefixing `content`, which must have `N - 4` bytes, with a header.
    pub const fn new(content: &[u8]) -> Self {
        assert!(content.len() + VARLENA_HEADER == N);
        let header = varlena_header(N);
        let mut varlena = [0; N];
        let mut index = 0;
        while index < N {
            varlena[index] = if index < VARLENA_HEADER {
                header[index]
            } else {
                content[index - VARLENA_HEADER]
            };
            index += 1;
        }
        StaticVarlena(varlena)
    }

    pub const fn text(&'static self) -> Text<'static> {
        Text(&self.0)
    }
}

/// Builds a `Text<'static>` from a string literal at compile time.
#[macro_export]
macro_rules! constant_text {
    ($content:literal) => {{
        static VARLENA: $crate::value::StaticVarlena<
            { $content.len() + $crate::value::VARLENA_HEADER },
        > = $crate::value::StaticVarlena::new($content.as_bytes());
        VARLENA.text()
    }};
}

impl Json<'static> {
    /// The `jsonb` value `null`. PostgreSQL stores a scalar as a one-element array, so the content is an array header
    /// with the scalar flag, followed by the `JEntry` of a null. A test compares it with the server's encoding.
    pub const fn null() -> Self {
        const CONTAINER: [u8; 4] = 0x5000_0001_u32.to_ne_bytes(); // JB_FARRAY | JB_FSCALAR | 1
        const ENTRY: [u8; 4] = 0xC000_0000_u32.to_ne_bytes(); // JENTRY_HAS_OFF | JENTRY_ISNULL
        const CONTENT: [u8; 8] = [
            CONTAINER[0],
            CONTAINER[1],
            CONTAINER[2],
            CONTAINER[3],
            ENTRY[0],
            ENTRY[1],
            ENTRY[2],
            ENTRY[3],
        ];
        static NULL: StaticVarlena<{ 8 + VARLENA_HEADER }> = StaticVarlena::new(&CONTENT);
        Json(&NULL.0)
    }
}

/// The value of one column in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Bigint(i64),
    Int(i32),
    Text(Text<'a>),
    Uuid(&'a [u8; 16]),
    Json(Json<'a>),
    Bigints(Array<'a>),
    Texts(Array<'a>),
    Jsons(Array<'a>),
    /// A `timestamptz`, in microseconds since 2000-01-01 00:00:00 UTC.
    Timestamp(i64),
    /// An `interval` in the server's 16-byte binary layout.
    Interval(&'a [u8; 16]),
}

/// Writes a UUID in the hyphenated form. Write errors are ignored, so `output` must have room for 36 bytes.
pub fn write_uuid(uuid: &[u8; 16], output: &mut impl Write) {
    for (index, byte) in uuid.iter().enumerate() {
        if [4, 6, 8, 10].contains(&index) {
            drop(output.write_all(b"-"));
        }
        drop(write!(output, "{byte:02x}"));
    }
}

/// The length of an `interval` in microseconds, as `EXTRACT(epoch FROM ...)` counts it: a month has 30 days and a year
/// 365.25.
pub fn interval_microseconds(months: i32, days: i32, microseconds: i64) -> i128 {
    const DAY: i128 = 86_400_000_000;
    const YEAR: i128 = 365 * DAY + DAY / 4;
    let days = i128::from(months % 12 * 30) + i128::from(days);
    i128::from(months / 12) * YEAR + days * DAY + i128::from(microseconds)
}

/// The columns of a row, in the order of the query.
pub type Row<'a> = Vec<Value<'a>>;

/// The type of a column that is read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
    Bigint,
    Int,
    Text,
    Uuid,
    Json,
    Bigints,
    Texts,
    Jsons,
    Timestamp,
}

/// The expected definition of a column in one of the extension's tables.
#[derive(Debug)]
pub struct Column {
    pub name: &'static str,
    pub kind: ColumnType,
    /// The column's nullability and default, in the format of `pg::catalog::TableObject::definition`. For example,
    /// `not null = clock_timestamp()` stands for `NOT NULL DEFAULT clock_timestamp()`.
    pub constraints: &'static str,
}

/// A column that may be NULL and has no default.
pub const fn column(name: &'static str, kind: ColumnType) -> Column {
    Column {
        name,
        kind,
        constraints: "",
    }
}

impl Column {
    /// Returns this column with the nullability and default given by `constraints`, such as `not null`.
    pub const fn with_constraints(self, constraints: &'static str) -> Self {
        Column {
            constraints,
            ..self
        }
    }
}

#[cfg(any(test, feature = "pg_test"))]
pub mod tests {
    use super::*;

    /// Builds a varlena from `content`, and leaks it to get a static lifetime.
    fn varlena(content: &[u8]) -> &'static [u8] {
        let header = varlena_header(VARLENA_HEADER + content.len());
        let varlena = [&header, content].concat();
        Box::leak(varlena.into_boxed_slice())
    }

    /// Builds a `text` value for tests that run without a server.
    pub fn text(content: &str) -> Text<'static> {
        Text(varlena(content.as_bytes()))
    }

    /// Builds a `jsonb` number for tests that run without a server. `number` is the varlena of a `numeric`.
    pub fn json_of_numeric(number: &[u8]) -> Json<'static> {
        let header = 0x5000_0001_u32.to_ne_bytes(); // JB_FARRAY | JB_FSCALAR, with one element
        let entry = (0x9000_0000 | number.len() as u32).to_ne_bytes(); // JENTRY_HAS_OFF | JENTRY_ISNUMERIC
        Json(varlena(&[&header[..], &entry, number].concat()))
    }

    #[test]
    fn the_header_of_a_constant_text_stores_its_length() {
        let text = constant_text!("abc");
        assert_eq!(text.bytes(), b"abc");
        assert_eq!(text.varlena().len(), 7);
        let header = text.varlena().first_chunk::<4>().expect("a header");
        let header = u32::from_ne_bytes(*header);
        let length = if cfg!(target_endian = "little") {
            header >> 2
        } else {
            header
        };
        assert_eq!(length, 7);
    }
}
