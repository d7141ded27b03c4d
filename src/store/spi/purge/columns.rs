//! Reads the result row of a purge statement column by column, so that each value gets a name where it is used.

use crate::error::{Error, Result};
use crate::value::{Row, Value};

/// The columns of a row that have not been read yet. Each method fails if the next column is missing or has another
/// type. Only the `optional` methods accept NULL.
pub struct Columns<'a>(std::vec::IntoIter<Value<'a>>);

impl<'a> Columns<'a> {
    /// The columns of the first row, or `None` if there is no row.
    pub fn from_first_row(rows: Vec<Row<'a>>) -> Option<Self> {
        rows.into_iter().next().map(|row| Columns(row.into_iter()))
    }

    pub fn bigint(&mut self) -> Result<i64> {
        required(self.optional_bigint()?)
    }

    pub fn int(&mut self) -> Result<i32> {
        required(self.optional_int()?)
    }

    pub fn text(&mut self) -> Result<String> {
        required(self.optional_text()?)
    }

    pub fn optional_bigint(&mut self) -> Result<Option<i64>> {
        self.next(|value| match value {
            Value::Bigint(number) => Some(number),
            _ => None,
        })
    }

    pub fn optional_int(&mut self) -> Result<Option<i32>> {
        self.next(|value| match value {
            Value::Int(number) => Some(number),
            _ => None,
        })
    }

    pub fn optional_text(&mut self) -> Result<Option<String>> {
        self.next(|value| match value {
            Value::Text(text) => Some(String::from_utf8_lossy(text.bytes()).into_owned()),
            _ => None,
        })
    }

    pub fn optional_timestamp(&mut self) -> Result<Option<i64>> {
        self.next(|value| match value {
            Value::Timestamp(time) => Some(time),
            _ => None,
        })
    }

    /// Reads the next column, and returns `None` if it is NULL. Fails if no column is left, or if `convert` rejects its
    /// type by returning `None`.
    fn next<T>(&mut self, convert: impl FnOnce(Value<'a>) -> Option<T>) -> Result<Option<T>> {
        match required(self.0.next())? {
            Value::Null => Ok(None),
            value => required(convert(value)).map(Some),
        }
    }
}

/// Fails if a row or a value that a statement always returns is missing.
pub fn required<T>(value: Option<T>) -> Result<T> {
    value.ok_or(Error::InvalidRecord)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unexpected_null_a_wrong_type_and_a_missing_column_fail() {
        assert!(Columns::from_first_row(vec![]).is_none());
        let row = vec![Value::Bigint(1), Value::Null, Value::Null, Value::Int(2)];
        let mut columns = Columns::from_first_row(vec![row]).expect("a row");
        assert_eq!(columns.bigint().ok(), Some(1));
        assert_eq!(columns.optional_bigint().ok(), Some(None));
        assert!(columns.bigint().is_err(), "NULL");
        assert!(columns.optional_bigint().is_err(), "another type");
        assert!(columns.optional_bigint().is_err(), "no column is left");
    }
}
