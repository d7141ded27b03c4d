//! The calls to Stripe's API at `STRIPE_API_BASE`. To reach Stripe instead of a mock, enable a TLS feature of reqwest.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

use axum::BoxError;
use reqwest::{Client, Method, RequestBuilder};
use serde::Deserialize;

static CLIENT: LazyLock<Client> = LazyLock::new(Client::new);

/// The members of a PaymentIntent that the example reads.
#[derive(Deserialize)]
pub struct Intent {
    /// Stripe's ID, such as `pi_1`.
    pub id: String,
    /// Only `succeeded` and `canceled` are final.
    pub status: String,
}

/// Starts a request to `/v1/payment_intents` followed by `path`.
pub fn request(method: Method, path: &str) -> Result<RequestBuilder, env::VarError> {
    let url = format!("{}/v1/payment_intents{path}", env::var("STRIPE_API_BASE")?);
    let request = CLIENT.request(method, url).bearer_auth(env::var("STRIPE_API_KEY")?);
    Ok(request.header("Stripe-Version", "2026-12-16.endive").timeout(Duration::from_secs(80)))
}

/// Sends the request, and fails unless its status is 2xx.
pub async fn send(request: RequestBuilder) -> reqwest::Result<Intent> {
    request.send().await?.error_for_status()?.json().await
}

/// Returns the intent's status.
pub async fn cancel_unless_paid(intent: &str) -> Result<String, BoxError> {
    let Intent { status, .. } = send(request(Method::GET, &format!("/{intent}"))?).await?;
    if ["succeeded", "canceled", "processing"].contains(&status.as_str()) {
        return Ok(status);
    }
    match send(request(Method::POST, &format!("/{intent}/cancel"))?).await {
        Ok(canceled) => Ok(canceled.status),
        // The card may have been charged meanwhile.
        Err(error) => {
            eprintln!("could not cancel {intent}: {error}");
            Ok(status)
        }
    }
}
