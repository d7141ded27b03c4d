//! Reads the key of a request from its header, or from the application's function.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::Method;
use axum::http::request::Parts;

use crate::database::{Detail, Error, names};

type KeyFunction = dyn Fn(&Parts) -> Option<String> + Send + Sync;

/// Marks a request whose inner layer has `required`, so that the outer layer must not ignore its key.
#[derive(Clone)]
pub(crate) struct KeyRequired;

/// Where a request's key comes from. The function replaces the header.
#[derive(Clone)]
pub(crate) struct KeySource {
    pub header: Cow<'static, str>,
    pub function: Option<Arc<KeyFunction>>,
}

impl Default for KeySource {
    fn default() -> Self {
        Self { header: "Idempotency-Key".into(), function: None }
    }
}

impl KeySource {
    /// Returns true if both read the same key. Functions are the same only in clones of one layer.
    pub fn is_same(&self, other: &Self) -> bool {
        match (&self.function, &other.function) {
            (None, None) => self.header.eq_ignore_ascii_case(&other.header),
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            _ => false,
        }
    }

    pub fn is_present(&self, request: &Parts) -> bool {
        match &self.function {
            Some(function) => function(request).is_some(),
            None => request.headers.contains_key(&*self.header),
        }
    }

    /// Returns the key, and fails if there is none. The database checks its length.
    pub fn read(&self, request: &Parts) -> Result<String, Error> {
        let key = self.parse(request)?;
        // `null` is a doubtful name elsewhere, but a client can choose another key.
        match names::missing(&key).or((key == "null").then_some("null")) {
            Some(word) => Err(invalid(format!("the idempotency key contains {word}; send a unique value"))),
            None => Ok(key),
        }
    }

    fn parse(&self, request: &Parts) -> Result<String, Error> {
        if let Some(function) = &self.function {
            return match function(request) {
                None => Err("is required"),
                Some(key) if key.is_empty() => Err("is empty"),
                Some(key) if key.contains('\0') => Err("contains NUL"),
                Some(key) => Ok(key),
            }
            .map_err(|fault| invalid(format!("the idempotency key {fault}")));
        }
        let mut values = request.headers.get_all(&*self.header).iter();
        let key = match (values.next(), values.next()) {
            (None, _) => Err("is required".into()),
            (Some(_), Some(_)) => Err("is repeated; send it once".into()),
            (Some(value), None) => unquote(value.as_bytes().trim_ascii()),
        };
        key.map_err(|fault| invalid(format!("the {} header {fault}", self.header)))
    }
}

fn invalid(message: String) -> Error {
    Error::InvalidKey(Detail::new(message))
}

/// Returns false for the methods whose keys are ignored. In HTTP/2, `CONNECT` opens a WebSocket.
pub(crate) fn takes_key(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS | Method::CONNECT)
}

/// Parses a bare or quoted header value. The error completes the sentence "the header ...".
fn unquote(value: &[u8]) -> Result<String, String> {
    if let Some(byte) = value.iter().find(|byte| !matches!(byte, b' '..=b'~')) {
        return Err(format!("contains the byte 0x{byte:02X}; use printable ASCII characters"));
    }
    let quoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
    let (mut bytes, mut key) = (quoted.unwrap_or(value).iter(), String::new());
    while let Some(&byte) = bytes.next() {
        key.push(char::from(match byte {
            b',' => return Err("contains a comma, which marks a repeated header; send one key without commas".into()),
            b'"' => return Err("contains an unmatched quotation mark; inside quotes, write it as \\\"".into()),
            b'\\' if quoted.is_some() => match bytes.next() {
                Some(&escaped @ (b'"' | b'\\')) => escaped,
                _ => return Err("contains an invalid escape; inside quotes, only \\\" and \\\\ are allowed".into()),
            },
            _ => byte,
        }));
    }
    if key.is_empty() { Err("is empty".into()) } else { Ok(key) }
}
