//! The identity of a request (scope, operation and request key): its validation, and its primary key in each table.
//!
//! All three parts are compared bytewise, without case folding, normalization or trimming.

#[cfg(test)]
mod tests;

use crate::error::{Error, Result};
use crate::limits::MAX_NAME_BYTES;
use crate::pg::probe::MAX_KEY_COLUMNS;
use crate::value::{Text, Value, write_uuid};
use core::fmt;
use std::io::Write;

/// The tables that store records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RecordTable {
    /// `request_result`: the debits of `debit_once` and `debit_request`.
    Debits,
    /// `processed_message`: the credits of `consume_once`.
    Credits,
    /// `accepted_message`: messages that a subscriber has accepted.
    Messages,
    /// `idempotency_record`: the requests and attempts of application-defined operations.
    Requests,
}

/// The operation of a request, such as `debit:v1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// `debit:v1`, performed by `debit_once` and `debit_request`.
    Debit,
    /// `consume:v1`, performed by `consume_once`.
    Credit,
    /// `accept:v1`, performed by `accept_message`, `accept_messages` and `consume_batch`.
    Message,
    /// An operation that the application has named.
    Named(Text<'a>),
}

impl<'a> Operation<'a> {
    /// Parses an operation name. Fails with 22023 unless it matches `^[a-z0-9][a-z0-9_.-]*:v[0-9]+$` and has at most
    /// 255 bytes.
    pub fn parse(text: Option<Text<'a>>) -> Result<Self> {
        let text = check_name("operation", text)?;
        if !is_operation_name(text.bytes()) {
            return Err(Error::MalformedOperation);
        }
        let built_in = [Operation::Debit, Operation::Credit, Operation::Message];
        Ok(built_in
            .into_iter()
            .find(|operation| operation.name().bytes() == text.bytes())
            .unwrap_or(Operation::Named(text)))
    }

    pub fn name(self) -> Text<'a> {
        match self {
            Operation::Debit => constant_text!("debit:v1"),
            Operation::Credit => constant_text!("consume:v1"),
            Operation::Message => constant_text!("accept:v1"),
            Operation::Named(name) => name,
        }
    }

    /// Whether this is a built-in operation, which only its dedicated SQL functions may perform.
    pub fn is_built_in(self) -> bool {
        !matches!(self, Operation::Named(_))
    }
}

impl fmt::Display for Operation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(self.name().bytes()))
    }
}

/// Whether `text` matches `^[a-z0-9][a-z0-9_.-]*:v[0-9]+$`.
fn is_operation_name(text: &[u8]) -> bool {
    let is_letter_or_digit = |c: &u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    let Some(colon) = text.iter().rposition(|&c| c == b':') else {
        return false;
    };
    let (name, version) = (&text[..colon], &text[colon + 1..]);
    name.first().is_some_and(is_letter_or_digit)
        && name
            .iter()
            .all(|c| is_letter_or_digit(c) || b"_.-".contains(c))
        && version.first() == Some(&b'v')
        && version.len() > 1
        && version[1..].iter().all(u8::is_ascii_digit)
}

/// The identity of a request, as the primary key of the table that stores its record. It is ordered like that key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity<'a> {
    Debit {
        account_id: i64,
        request_key: Text<'a>,
    },
    Credit {
        subscriber: Text<'a>,
        message_id: &'a [u8; 16],
    },
    Message {
        subscriber: Text<'a>,
        message_id: Text<'a>,
    },
    Request {
        scope: Text<'a>,
        operation: Text<'a>,
        request_key: Text<'a>,
    },
}

/// The values of a primary key, in column order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyValues<'a> {
    values: [Value<'a>; MAX_KEY_COLUMNS],
    count: usize,
}

impl<'a> KeyValues<'a> {
    pub fn new<const N: usize>(key: [Value<'a>; N]) -> Self {
        let mut values = [Value::Null; MAX_KEY_COLUMNS];
        values[..N].copy_from_slice(&key);
        KeyValues { values, count: N }
    }

    pub fn values(&self) -> &[Value<'a>] {
        &self.values[..self.count]
    }
}

impl<'a> Identity<'a> {
    pub fn message(subscriber: Text<'a>, message_id: Text<'a>) -> Self {
        Identity::Message {
            subscriber,
            message_id,
        }
    }

    pub fn table(self) -> RecordTable {
        match self {
            Identity::Debit { .. } => RecordTable::Debits,
            Identity::Credit { .. } => RecordTable::Credits,
            Identity::Message { .. } => RecordTable::Messages,
            Identity::Request { .. } => RecordTable::Requests,
        }
    }

    pub fn operation(self) -> Operation<'a> {
        match self {
            Identity::Debit { .. } => Operation::Debit,
            Identity::Credit { .. } => Operation::Credit,
            Identity::Message { .. } => Operation::Message,
            Identity::Request { operation, .. } => Operation::Named(operation),
        }
    }

    /// Returns the values of the record's primary key columns.
    pub fn key(self) -> KeyValues<'a> {
        match self {
            Identity::Debit {
                account_id,
                request_key,
            } => KeyValues::new([
                Value::Bigint(account_id),
                Value::Text(Operation::Debit.name()),
                Value::Text(request_key),
            ]),
            Identity::Credit {
                subscriber,
                message_id,
            } => KeyValues::new([Value::Text(subscriber), Value::Uuid(message_id)]),
            Identity::Message {
                subscriber,
                message_id,
            } => KeyValues::new([Value::Text(subscriber), Value::Text(message_id)]),
            Identity::Request {
                scope,
                operation,
                request_key,
            } => KeyValues::new([
                Value::Text(scope),
                Value::Text(operation),
                Value::Text(request_key),
            ]),
        }
    }

    /// Copies the identity into the text form that `current_request` returns.
    pub fn to_owned(self) -> OwnedIdentity {
        match self {
            Identity::Debit {
                account_id,
                request_key,
            } => OwnedIdentity::build(
                // The result is dropped because writing to a `Vec` cannot fail.
                |bytes| drop(write!(bytes, "{account_id}")),
                Operation::Debit,
                |bytes| bytes.extend_from_slice(request_key.bytes()),
            ),
            Identity::Credit {
                subscriber,
                message_id,
            } => OwnedIdentity::build(
                |bytes| bytes.extend_from_slice(subscriber.bytes()),
                Operation::Credit,
                |bytes| write_uuid(message_id, bytes),
            ),
            Identity::Message {
                subscriber,
                message_id,
            } => OwnedIdentity::build(
                |bytes| bytes.extend_from_slice(subscriber.bytes()),
                Operation::Message,
                |bytes| bytes.extend_from_slice(message_id.bytes()),
            ),
            Identity::Request {
                scope,
                operation,
                request_key,
            } => OwnedIdentity::build(
                |bytes| bytes.extend_from_slice(scope.bytes()),
                Operation::Named(operation),
                |bytes| bytes.extend_from_slice(request_key.bytes()),
            ),
        }
    }
}

/// A scope, operation and request key in text form, concatenated in one allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OwnedIdentity {
    bytes: Vec<u8>,
    operation_offset: usize,
    key_offset: usize,
}

impl OwnedIdentity {
    /// Concatenates the three parts. The closures append the scope and the key, which avoids temporary strings.
    fn build(
        write_scope: impl FnOnce(&mut Vec<u8>),
        operation: Operation<'_>,
        write_request_key: impl FnOnce(&mut Vec<u8>),
    ) -> Self {
        // The capacity fits a typical identity: an account ID, an operation and a UUID key.
        let mut bytes = Vec::with_capacity(80);
        write_scope(&mut bytes);
        let operation_offset = bytes.len();
        bytes.extend_from_slice(operation.name().bytes());
        let key_offset = bytes.len();
        write_request_key(&mut bytes);
        OwnedIdentity {
            bytes,
            operation_offset,
            key_offset,
        }
    }

    pub fn scope(&self) -> &[u8] {
        &self.bytes[..self.operation_offset]
    }

    pub fn operation(&self) -> &[u8] {
        &self.bytes[self.operation_offset..self.key_offset]
    }

    pub fn request_key(&self) -> &[u8] {
        &self.bytes[self.key_offset..]
    }
}

/// Parses a debit's scope as an account ID. Fails with 22023 unless it is a `bigint` without leading zeros or a plus
/// sign.
pub fn account_of_scope(scope: Text<'_>) -> Result<i64> {
    core::str::from_utf8(scope.bytes())
        .ok()
        .and_then(|text| text.parse::<i64>().ok().filter(|id| id.to_string() == text))
        .ok_or(Error::ScopeOfDebit)
}

pub fn scope_of_account(account_id: i64) -> Vec<u8> {
    account_id.to_string().into_bytes()
}

/// Parses a request key of `consume:v1` as a credit's ID. Fails with 22023 unless it is a UUID in the hyphenated form.
pub fn parse_credit_key(request_key: Text<'_>) -> Result<[u8; 16]> {
    parse_uuid(request_key.bytes()).ok_or(Error::KeyOfCredit)
}

/// Parses a UUID in the hyphenated form, in either case. Returns `None` for any other form.
fn parse_uuid(text: &[u8]) -> Option<[u8; 16]> {
    let mut uuid = [0; 16];
    let digits = text.iter().filter(|&&c| c != b'-');
    for (index, &c) in digits.enumerate() {
        let digit = char::from(c).to_digit(16).filter(|_| index < 32)?; // A UUID has 32 digits.
        uuid[index / 2] = uuid[index / 2] << 4 | digit as u8;
    }
    // Check the length and the positions of the hyphens by formatting the result again.
    let mut canonical = Vec::with_capacity(36);
    write_uuid(&uuid, &mut canonical);
    canonical.eq_ignore_ascii_case(text).then_some(uuid)
}

/// Rejects a scope that is NULL, blank or too long. `what` is the argument's name.
pub fn check_scope<'a>(what: &str, text: Option<Text<'a>>) -> Result<Text<'a>> {
    let text = check_name(what, text)?;
    if text.bytes().iter().all(u8::is_ascii_whitespace) {
        return Err(Error::blank_scope(what));
    }
    Ok(text)
}

pub fn check_request_key(text: Option<Text<'_>>, max_bytes: usize) -> Result<Text<'_>> {
    let text = require("request_key", text)?;
    if text.bytes().is_empty() {
        return Err(Error::empty_argument("request_key"));
    }
    check_length("request_key", text, max_bytes)
}

/// Rejects a name that is NULL, empty or too long. `what` is the argument's name.
pub fn check_name<'a>(what: &str, text: Option<Text<'a>>) -> Result<Text<'a>> {
    let text = require(what, text)?;
    if text.bytes().is_empty() {
        return Err(Error::empty_argument(what));
    }
    check_length(what, text, MAX_NAME_BYTES)
}

/// Rejects an argument that is NULL. `what` is its name.
pub fn require<T>(what: &str, value: Option<T>) -> Result<T> {
    value.ok_or_else(|| Error::null_argument(what))
}

/// Rejects a text that is longer than `max_bytes`. `what` is the argument's name.
pub fn check_length<'a>(what: &str, text: Text<'a>, max_bytes: usize) -> Result<Text<'a>> {
    let length = text.bytes().len();
    if length > max_bytes {
        return Err(Error::too_long(what, length, max_bytes));
    }
    Ok(text)
}
