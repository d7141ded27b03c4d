//! Stubs for the parts of `src/pg` that the pure modules and their unit tests need.

mod error_report;
pub mod numeric;

pub mod errors {
    pub use super::error_report::ErrorReport;
}

pub mod spi {
    pub enum PlanMismatch {
        OtherTable,
        ColumnType,
    }
}

pub mod probe {
    pub const MAX_KEY_COLUMNS: usize = 3;
}

pub mod memory {
    use crate::value::{tests, Text};
    use core::marker::PhantomData;

    #[derive(Clone, Copy)]
    pub struct Memory<'a>(PhantomData<&'a ()>);

    impl<'a> Memory<'a> {
        pub fn for_test() -> Self {
            Memory(PhantomData)
        }

        pub fn text(self, content: &[u8]) -> Text<'a> {
            tests::text(&String::from_utf8_lossy(content))
        }
    }

    pub mod allocator {
        pub fn reserve<T>(_try_reserve: impl FnOnce() -> T) {}

        pub fn with_capacity<T>(capacity: usize) -> Vec<T> {
            Vec::with_capacity(capacity)
        }

        pub fn push<T>(vector: &mut Vec<T>, element: T) {
            vector.push(element);
        }

        pub fn collect<T>(elements: impl IntoIterator<Item = T>) -> Vec<T> {
            Vec::from_iter(elements)
        }
    }
}

pub mod jsonb {
    mod read;
    pub mod text_size;
    mod write;

    pub use read::{key_order, Children, Node};
    pub use write::{OwnedJson, Writer};

    use crate::pg::memory::Memory;
    use crate::value::Json;

    pub fn equal(a: Json<'_>, b: Json<'_>) -> bool {
        a == b
    }

    pub fn is_null(json: Json<'_>) -> bool {
        json == Json::null()
    }

    pub fn has_member(json: Json<'_>, key: &str) -> bool {
        Node::from_json(json).member(key.as_bytes()).is_some()
    }

    pub fn build(_memory: Memory<'_>, _write: impl Fn(&mut Writer<'_>)) -> Json<'_> {
        Json::null()
    }

    pub fn copy<'a>(_memory: Memory<'a>, _json: &OwnedJson) -> Json<'a> {
        Json::null()
    }
}

/// Only a server can parse an interval, so this stub reads "N microseconds" and treats any other as very long.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Interval(String);

impl Interval {
    pub fn months(&self) -> i32 {
        0
    }

    pub fn days(&self) -> i32 {
        0
    }

    pub fn micros(&self) -> i64 {
        let count = self.0.strip_suffix(" microseconds");
        count.map_or(i64::MAX, |count| count.parse().expect("a number"))
    }
}
