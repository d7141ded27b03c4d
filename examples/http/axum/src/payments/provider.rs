//! The calls to Stripe's API, and the step that the handler and the job share. `STRIPE_API_BASE` selects a mock.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

use axum::{BoxError, body::Bytes};
use reqwest::{Client, Method, RequestBuilder};
use serde::Deserialize;
use serde_json::Value;

/// The reason for a failure that the card has not caused.
pub const INTERRUPTED: &str = "interrupted";

static CLIENT: LazyLock<Client> = LazyLock::new(Client::new);

/// The members of a PaymentIntent that the example reads.
#[derive(Deserialize)]
pub struct Intent {
    /// Stripe's ID, such as `pi_1`.
    pub id: String,
    /// Only `succeeded` and `canceled` are final.
    pub status: String,
    #[serde(default)]
    last_payment_error: Value,
}

impl Intent {
    /// Says why the card was not charged. Other decline codes, such as `stolen_card`, are not for the customer.
    fn reason<'a>(&'a self, default: &'a str) -> &'a str {
        let error = &self.last_payment_error;
        if self.status == "requires_action" || error["decline_code"] == "authentication_required" {
            return "authentication_required";
        }
        // If the job has canceled the intent, Stripe rejects a late confirmation, but a new payment can succeed.
        error["code"].as_str().unwrap_or(if self.status == "canceled" { INTERRUPTED } else { default })
    }
}

/// What has become of an intent.
pub struct Outcome {
    /// The intent's status.
    pub status: String,
    /// Why a canceled intent has not charged the card.
    pub reason: String,
}

/// Starts a request to `/v1/payment_intents` followed by `path`.
pub fn request(method: Method, path: &str) -> Result<RequestBuilder, BoxError> {
    let key = env::var("STRIPE_API_KEY").map_err(|_| "STRIPE_API_KEY is not set; set it to Stripe's secret key")?;
    let base = env::var("STRIPE_API_BASE").unwrap_or_else(|_| "https://api.stripe.com".into());
    let request = CLIENT.request(method, format!("{base}/v1/payment_intents{path}")).bearer_auth(key);
    Ok(request.header("Stripe-Version", "2026-12-16.endive").timeout(Duration::from_secs(80)))
}

/// Sends the request, and returns the response's status and body.
pub async fn exchange(request: RequestBuilder) -> reqwest::Result<(u16, Bytes)> {
    let response = request.send().await?;
    Ok((response.status().as_u16(), response.bytes().await?))
}

/// Sends the request, and fails unless its status is 2xx.
async fn send(request: RequestBuilder) -> reqwest::Result<Intent> {
    request.send().await?.error_for_status()?.json().await
}

/// Cancels the intent, unless it has succeeded or is processing. `default_reason` applies if the intent records no
/// error, as after an invalid request.
pub async fn cancel_unless_paid(intent: &str, default_reason: &str) -> Result<Outcome, BoxError> {
    // Any update of the intent clears its error.
    let found = send(request(Method::GET, &format!("/{intent}"))?).await?;
    let mut outcome = Outcome { reason: found.reason(default_reason).into(), status: found.status };
    if !["succeeded", "canceled", "processing"].contains(&outcome.status.as_str()) {
        match send(request(Method::POST, &format!("/{intent}/cancel"))?).await {
            Ok(canceled) => outcome.status = canceled.status,
            // The card may have been charged meanwhile.
            Err(error) => eprintln!("could not cancel {intent}: {error}"),
        }
    }
    Ok(outcome)
}
