//! The rule for a layer that runs inside another one. The inner options never apply to a key that the outer layer
//! holds, because a retry across a change of the layers would then be a new key of another operation.

use std::sync::Arc;

use axum::http::request::Parts;

use crate::attempt::current::CurrentAttempt;
use crate::database::{Error, Mistake};
use crate::http::inner_layers::{self, route};
use crate::http::key::{KeyRequired, takes_key};
use crate::http::{Config, Mode};
use crate::transaction::begin::{Role, Slot};

const EXEMPT: &str = "the route's layer runs inside another layer, which would protect a request that the route \
    exempts; exempt the route from the outer layer too";

/// Returns true if an outer layer holds the key, so that the inner layer must pass the request on unchanged. Fails if
/// an option of the inner layer then cannot be honored, and warns of any other difference.
pub(super) fn yields_to_outer(inner: &Arc<Config>, role: Role, request: &mut Parts) -> Result<bool, Error> {
    let Some(outer) = request.extensions.get::<Slot>() else { return Ok(false) };
    let config = &*outer.config;
    let holds_key = match (config.mode, outer.role) {
        (_, Role::Exempt) => return Ok(false),
        (Mode::Attempt, _) => request.extensions.get::<CurrentAttempt>().is_some(),
        (_, Role::Router) => takes_key(&request.method) && (config.required || config.key_source.is_present(request)),
        // The route's stored keys have the inner layer's scope and operation.
        _ => false,
    };
    let names = if role == Role::Exempt { vec!["exempt"] } else { differences(config, inner) };
    let conflicts: Vec<_> = names.iter().copied().filter(|name| is_conflict(name, config, inner)).collect();
    let message = |names: &[&str]| match names {
        ["exempt"] => EXEMPT.into(),
        _ => format!(
            "the route's layer runs inside another layer, and only one of them can set {}; exempt the route from the \
             outer layer",
            names.join(", ")
        ),
    };
    if holds_key && !conflicts.is_empty() {
        return Err(Mistake::NESTING.error(&format!("{}: {}", route(request), message(&conflicts))));
    } else if role != Role::Exempt && !names.is_empty() {
        inner.warn(request.extensions.get(), Mistake::NESTING, &message(&names));
    }
    if holds_key {
        inner_layers::enter(config, inner, request)?;
        if inner.required {
            request.extensions.insert(KeyRequired);
        }
    }
    Ok(holds_key)
}

/// Returns true if the request must fail because the layers differ in this option.
fn is_conflict(name: &str, outer: &Config, inner: &Config) -> bool {
    match name {
        // Even the inner layer's default matters: ignoring it can misplace, lose or repeat a write, or expose data.
        "exempt" | "mode" | "operation" | "store_body" | "fingerprint_secret" | "required" => true,
        // In attempt mode too, `Tx` comes from the layer that holds the key.
        "pool" => true,
        // Without a key the inner layer applies, so the client could choose whether a 4xx keeps its writes. If the outer
        // layer has the default, it honors true.
        "rollback_client_errors" => (outer.rollback_client_errors, inner.rollback_client_errors) != (None, Some(true)),
        _ => inner.explicit.contains(name),
    }
}

/// Returns the names of the options that differ. `inner_layers` deals with functions that both layers have.
fn differences(outer: &Config, inner: &Config) -> Vec<&'static str> {
    let (outer_calls, inner_calls) = (&outer.options, &inner.options);
    // Clones of a pool share one allocation, which contains the options.
    let address = |pool: &sqlx::PgPool| std::ptr::from_ref(pool.options());
    let options = [
        ("mode", outer.mode != inner.mode),
        ("operation", outer.operation != inner.operation),
        ("store_body", outer.store_body != inner.store_body),
        ("fingerprint_secret", outer.fingerprint_secret != inner.fingerprint_secret),
        // The outer layer's key satisfies `required`, and a request without a key reaches the inner layer.
        ("required", inner.required && !outer.required && !inner.key_source.is_same(&outer.key_source)),
        ("pool", address(&outer.pool) != address(&inner.pool)),
        ("key_header", !outer.key_source.header.eq_ignore_ascii_case(&inner.key_source.header)),
        ("key_from", inner.key_source.function.is_some() && outer.key_source.function.is_none()),
        // The outer function is not called while the inner layer applies.
        ("is_failure", outer.failure_test.is_some() && inner.failure_test.is_none()),
        ("attempt_pool", outer.attempt_pool.as_ref().map(address) != inner.attempt_pool.as_ref().map(address)),
        ("schema", outer_calls.schema != inner_calls.schema),
        ("wait_timeout", outer_calls.wait_timeout != inner_calls.wait_timeout),
        ("durable_replays", outer_calls.durable_replays != inner_calls.durable_replays),
        ("max_request_bytes", outer.max_request_bytes != inner.max_request_bytes),
        ("max_response_bytes", outer.max_response_bytes != inner.max_response_bytes),
        ("scope_setting", outer.scope_setting != inner.scope_setting),
        ("rollback_client_errors", outer.rollback_client_errors != inner.rollback_client_errors),
        ("response_timeout", outer.response_timeout != inner.response_timeout),
        ("isolation_level", outer.isolation_level != inner.isolation_level),
        ("unused_transaction", outer.unused_transaction != inner.unused_transaction),
        ("lease", outer.lease != inner.lease),
        ("attempt_timeout", outer.attempt_timeout != inner.attempt_timeout),
    ];
    options.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
}
