use axum::extract::FromRequestParts;
use axum::http::{StatusCode, request::Parts};
use axum::{Router, middleware, routing::post};
use pg_idempotency::Error;
use pg_idempotency::axum::{IdempotencyLayer, Mode, Tx};

#[derive(Clone)]
struct Customer(String);

impl<S: Sync> FromRequestParts<S> for Customer {
    type Rejection = StatusCode;

    async fn from_request_parts(
        request: &mut Parts, _: &S,
    ) -> Result<Self, StatusCode> {
        // Replace this with real authentication.
        let id = request.headers.get("x-customer")
            .and_then(|id| id.to_str().ok())
            .ok_or(StatusCode::UNAUTHORIZED)?;
        request.extensions.insert(Self(id.into()));
        Ok(Self(id.into()))
    }
}

fn app(pool: sqlx::PgPool) -> Router {
    let layer = IdempotencyLayer::new(pool, |request| {
        request.extensions.get().map(|Customer(id)| id.clone())
    });
    let orders = layer.mode(Mode::Transaction);
    Router::new()
        .route("/orders", post(create).route_layer(orders))
        .route_layer(middleware::from_extractor::<Customer>())
}

async fn create(
    Customer(id): Customer, mut tx: Tx, item: String,
) -> Result<(), Error> {
    let sql = "INSERT INTO orders (customer, item) VALUES ($1, $2)";
    sqlx::query(sql).bind(id).bind(item).execute(&mut *tx).await?;
    tx.after_commit(async { println!("enqueue the packing job") });
    Ok(())
}
