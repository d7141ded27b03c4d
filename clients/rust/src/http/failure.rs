//! Calls `is_failure`.

use std::panic::{AssertUnwindSafe, catch_unwind};

use axum::body::Bytes;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use axum::http::{Response, response};

use super::encoding;
use super::inner_layers::InnerLayers;
use super::options::Config;

impl Config {
    /// Applies the option `is_failure` of this layer and of the layers inside it.
    pub async fn is_failure(&self, inner: &InnerLayers, head: &response::Parts, body: &Bytes) -> bool {
        let tests = inner.functions(self, |config| config.failure_test.as_ref());
        if tests.is_empty() {
            return false;
        }
        let mut response = Response::from_parts(head.clone(), body.clone());
        let codings = encoding::codings(&head.headers);
        if !codings.is_empty()
            && let Some(decoded) = encoding::decode_all(&codings, body, self.max_response_bytes).await
        {
            *response.body_mut() = decoded.into();
            response.headers_mut().remove(CONTENT_ENCODING);
            response.headers_mut().remove(CONTENT_LENGTH);
        }
        catch_unwind(AssertUnwindSafe(|| tests.iter().any(|test| test(&response)))).unwrap_or_else(|_| {
            tracing::error!("is_failure panicked, so the response counts as a failure");
            true
        })
    }
}
