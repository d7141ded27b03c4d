//! The calls to the payment provider at `PROVIDER_URL`.

use std::sync::LazyLock;
use std::time::Duration;

use axum::BoxError;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(20);
static CLIENT: LazyLock<Client> = LazyLock::new(Client::new);

#[derive(Deserialize)]
struct Charge {
    id: String,
}

/// Returns the ID of the charge, or `None` if the provider has refused it.
pub async fn charge_card(provider_key: &str, cents: i64) -> Result<Option<String>, BoxError> {
    let request = CLIENT.post(std::env::var("PROVIDER_URL")?).header("Idempotency-Key", provider_key);
    let response = request.json(&json!({"cents": cents})).timeout(TIMEOUT).send().await?;
    if matches!(response.status().as_u16(), 400 | 402 | 422) {
        return Ok(None);
    }
    let Charge { id } = response.error_for_status()?.json().await?;
    Ok(Some(id))
}

/// Returns the ID of the charge that was made with this key, if there is one.
pub async fn find_charge(provider_key: &str) -> Result<Option<String>, BoxError> {
    let url = Url::parse_with_params(&std::env::var("PROVIDER_URL")?, [("key", provider_key)])?;
    let charges: Vec<Charge> = CLIENT.get(url).timeout(TIMEOUT).send().await?.error_for_status()?.json().await?;
    Ok(charges.into_iter().next().map(|charge| charge.id))
}
