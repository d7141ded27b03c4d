//! Generated ways in which a handler ends, under different middleware, compared with the same router without the layer.
//! Runs a sample of the cases, or all with LONG=1.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn, map_response};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use futures_util::{StreamExt, stream};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode, Tx};
use sqlx::PgPool;
use tokio::sync::{Mutex, Notify};
use tokio::task::yield_now;
use tower_http::catch_panic::CatchPanicLayer;
use tower_service::Service;

use crate::support::{Database, Gate, Random, insert, keyed};

const SAMPLE: usize = 400;
const DEPARTURE_SAMPLE: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Text,
    NoContent,
    Redirect,
    Error(StatusCode),
    Panic,
    /// Succeeds, but only after any timeout has expired.
    Late,
    Stream {
        chunks: usize,
        has_length: bool,
        last: Last,
    },
}

/// What a stream does after its chunks.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Last {
    Ends,
    Fails,
    Panics,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Middleware {
    CatchPanic,
    Timeout,
    Buffer,
    ErrorPage,
    DropBody,
    Spawn,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    InsideLayer,
    InsideCapture,
    Outermost,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    mode: Mode,
    /// If false, the handler uses the pool, as it does without the layer.
    takes_tx: bool,
    writes: bool,
    awaits: bool,
    end: End,
    middleware: Option<(Middleware, Place)>,
}

fn all_cases() -> Vec<Case> {
    use Middleware::*;
    let mut ends = vec![End::Text, End::NoContent, End::Redirect, End::Panic, End::Late];
    ends.extend([StatusCode::NOT_FOUND, StatusCode::BAD_GATEWAY].map(End::Error));
    for last in [Last::Ends, Last::Fails, Last::Panics] {
        let shapes = [(0, false), (2, false), (0, true), (2, true)];
        ends.extend(shapes.map(|(chunks, has_length)| End::Stream { chunks, has_length, last }));
    }
    let mut stacks = vec![None];
    for place in [Place::InsideLayer, Place::InsideCapture, Place::Outermost] {
        stacks.extend([CatchPanic, Timeout, Buffer, ErrorPage, DropBody, Spawn].map(|it| Some((it, place))));
    }
    let mut cases = Vec::new();
    for (mode, takes_tx) in [(Mode::Transaction, true), (Mode::Attempt, true), (Mode::Attempt, false)] {
        for (writes, awaits) in [(true, true), (true, false), (false, true), (false, false)] {
            for &end in &ends {
                cases.extend(stacks.iter().map(|&middleware| Case { mode, takes_tx, writes, awaits, end, middleware }));
            }
        }
    }
    cases
}

/// What a router shares with the test. Signals replace the clock of a timeout.
#[derive(Default)]
struct Shared {
    runs: AtomicUsize,
    expired: Notify,
    responded: Notify,
    /// Stops the handler after its write.
    gate: OnceLock<Gate>,
    /// Held by the handler and then by its stream, as a limiter's permit would be.
    permit: Arc<Mutex<()>>,
}

async fn handle(case: Case, shared: Arc<Shared>, pool: PgPool, mut tx: Option<Tx>) -> Response {
    if shared.runs.fetch_add(1, Relaxed) > 0 {
        return ().into_response();
    }
    let permit = Arc::clone(&shared.permit).lock_owned().await;
    match &mut tx {
        _ if !case.writes => {}
        Some(tx) => _ = insert(tx, "lamp").await.unwrap(),
        None => _ = insert(&mut pool.acquire().await.unwrap(), "lamp").await.unwrap(),
    }
    if let Some(gate) = shared.gate.get() {
        gate.pass().await;
    }
    if case.awaits {
        yield_now().await;
    }
    match case.end {
        End::Late if matches!(case.middleware, Some((Middleware::Timeout, _))) => {
            shared.expired.notify_one();
            shared.responded.notified().await;
            "late".into_response()
        }
        End::Text | End::Late => (StatusCode::CREATED, [("x-kept", "yes")], "text").into_response(),
        End::NoContent => StatusCode::NO_CONTENT.into_response(),
        End::Redirect => Redirect::to("/next").into_response(),
        End::Error(status) => (status, "error").into_response(),
        End::Panic => panic!("expected"),
        End::Stream { chunks, has_length, last } => {
            // A stream that breaks has announced one more byte.
            let length = chunks + usize::from(last != Last::Ends);
            let frames = stream::iter(0..length).then(move |index| async move {
                if case.awaits {
                    yield_now().await;
                }
                assert!(index < chunks || last != Last::Panics, "expected");
                if index < chunks { Ok("x") } else { Err("broken") }
            });
            let frames = frames.inspect(move |_| _ = &permit);
            (has_length.then_some([("content-length", length)]), Body::from_stream(frames)).into_response()
        }
    }
}

fn wrap(router: Router, middleware: Middleware, shared: Arc<Shared>) -> Router {
    match middleware {
        Middleware::CatchPanic => router.layer(CatchPanicLayer::new()),
        Middleware::Timeout => router.layer(from_fn(move |request: Request, next: Next| {
            let shared = Arc::clone(&shared);
            async move {
                tokio::select! {
                    response = next.run(request) => response,
                    () = shared.expired.notified() => StatusCode::REQUEST_TIMEOUT.into_response(),
                }
            }
        })),
        Middleware::Buffer => router.layer(map_response(async |response: Response| {
            let (parts, body) = response.into_parts();
            let bytes = to_bytes(body, usize::MAX).await.map_err(|_| StatusCode::BAD_GATEWAY);
            bytes.map(|bytes| Response::from_parts(parts, Body::from(bytes)))
        })),
        Middleware::ErrorPage => router.layer(map_response(async |response: Response| {
            if response.status().as_u16() < 400 { response } else { (response.status(), "sorry").into_response() }
        })),
        Middleware::DropBody => router.layer(map_response(async |response: Response| response.status())),
        Middleware::Spawn => router.layer(from_fn(async |request: Request, next: Next| {
            tokio::spawn(next.run(request)).await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
        })),
    }
}

fn router(case: Case, pool: &PgPool, layer: Option<IdempotencyLayer>) -> (Router, Arc<Shared>) {
    let shared = Arc::new(Shared::default());
    let (state, pool) = (Arc::clone(&shared), pool.clone());
    let handler = match layer {
        Some(_) if case.takes_tx => post(move |tx| handle(case, state, pool, Some(tx))),
        _ => post(move || handle(case, state, pool, None)),
    };
    let at = |place, router| match case.middleware {
        Some((middleware, wanted)) if wanted == place => wrap(router, middleware, Arc::clone(&shared)),
        _ => router,
    };
    let inner = at(Place::InsideLayer, Router::new().route("/", handler));
    let protected = match layer {
        Some(layer) => at(Place::InsideCapture, inner.layer(layer.mode(case.mode))).layer(CaptureLayer),
        None => at(Place::InsideCapture, inner),
    };
    (at(Place::Outermost, protected), shared)
}

/// Returns the response, or `None` if a server would close the connection before its end.
async fn observe(app: &Router, key: usize) -> Option<(u16, HeaderMap, Bytes)> {
    let response = app.clone().call(keyed(key).body(Body::empty()).unwrap());
    let whole = tokio::spawn(async {
        let (mut parts, body) = response.await.unwrap().into_parts();
        // A buffered or replayed stream gains a length.
        parts.headers.remove("content-length");
        parts.headers.remove("idempotent-replayed");
        Some((parts.status.as_u16(), parts.headers, to_bytes(body, usize::MAX).await.ok()?))
    });
    whole.await.ok().flatten()
}

async fn check(database: &Database, layer: &IdempotencyLayer, key: usize, case: Case) {
    let expected = observe(&router(case, &database.pool, None).0, key).await;
    assert_eq!(database.take_orders().await.len(), usize::from(case.writes), "{case:?}");

    let (app, shared) = router(case, &database.pool, Some(layer.clone()));
    let first = observe(&app, key).await;
    shared.responded.notify_one();
    let succeeded = first.as_ref().is_some_and(|(status, ..)| *status < 400);
    let breaks = matches!(case.end, End::Stream { last: Last::Fails | Last::Panics, .. });
    let is_consumed = matches!(case.middleware, Some((Middleware::Buffer | Middleware::DropBody, Place::InsideLayer)));
    if breaks && case.takes_tx && !is_consumed {
        // The layer reads the stream before it commits, so it can still replace the status.
        assert!(!succeeded, "{case:?}");
    } else {
        assert_eq!(first, expected, "{case:?}");
    }

    if case.mode == Mode::Attempt {
        database.settled("http:v1", key).await;
    }
    database.assert_no_open_transaction().await;
    // An attempt outlasts a timeout outside CaptureLayer.
    let outlasts = case.mode == Mode::Attempt
        && (case.end, case.middleware) == (End::Late, Some((Middleware::Timeout, Place::Outermost)));
    let commits = succeeded || outlasts || !case.takes_tx;
    assert_eq!(database.take_orders().await.len(), usize::from(case.writes && commits), "{case:?}");

    let retry = observe(&app, key).await;
    let runs_again = case.mode == Mode::Transaction && !succeeded;
    assert_eq!(shared.runs.load(Relaxed), 1 + usize::from(runs_again), "{case:?}");
    if succeeded && (!breaks || is_consumed) {
        assert_eq!(retry, first, "{case:?}");
    } else if breaks && case.mode == Mode::Attempt && !is_consumed {
        assert_eq!(retry.map(|(status, ..)| status), Some(409), "{case:?}");
    }
}

fn sample(size: usize) -> impl Iterator<Item = (usize, Case)> {
    let (cases, mut random) = (all_cases(), Random(3));
    let (is_long, total) = (std::env::var("LONG").as_deref() == Ok("1"), cases.len());
    cases.into_iter().enumerate().filter(move |_| is_long || random.below(total) < size)
}

#[tokio::test]
async fn every_ending_is_as_without_the_layer() {
    // With one connection, a leak blocks the next query.
    let database = Database::new(1).await;
    let layer = database.layer();
    for (key, case) in sample(SAMPLE) {
        let checked = tokio::time::timeout(Duration::from_secs(120), check(&database, &layer, key, case)).await;
        assert!(checked.is_ok(), "{case:?} hangs");
    }
}

/// When the client leaves. A server then drops the request's future, or the response's body.
#[derive(Clone, Copy, Debug)]
enum Departure {
    DuringHandler,
    BeforeBody,
}

async fn leave(app: &Router, shared: &Shared, key: usize, departure: Departure) {
    let response = app.clone().call(keyed(key).body(Body::empty()).unwrap());
    let request = async { drop(response.await) };
    match departure {
        Departure::DuringHandler => {
            let gate = shared.gate.get_or_init(Gate::new);
            let request = tokio::spawn(request);
            gate.reached().await;
            request.abort();
            assert!(request.await.unwrap_err().is_cancelled());
            gate.open();
        }
        // The task contains the handler's panic.
        Departure::BeforeBody => _ = tokio::spawn(request).await,
    }
    shared.responded.notify_one();
}

async fn check_departure(database: &Database, layer: &IdempotencyLayer, key: usize, case: Case, departure: Departure) {
    let (app, shared) = router(case, &database.pool, Some(layer.clone()));
    leave(&app, &shared, key, departure).await;
    drop(shared.permit.lock().await);
    if case.mode == Mode::Attempt {
        database.settled("http:v1", key).await;
    }

    let retry_status = observe(&app, key).await.map(|(status, ..)| status);
    database.assert_no_open_transaction().await;
    let (ran_again, orders) = (shared.runs.load(Relaxed) > 1, database.take_orders().await.len());
    if case.mode == Mode::Transaction {
        // A second run writes nothing, so an order is that of the first run.
        assert_eq!(orders, usize::from(case.writes && !ran_again), "{case:?} {departure:?}");
    } else {
        assert!(!ran_again, "{case:?} {departure:?}");
        if case.end == End::Text {
            assert_eq!(retry_status, Some(201), "{case:?} {departure:?}");
            assert_eq!(orders, usize::from(case.writes), "{case:?} {departure:?}");
        }
    }
}

#[tokio::test]
async fn every_ending_releases_its_resources_if_the_client_leaves() {
    for departure in [Departure::DuringHandler, Departure::BeforeBody] {
        let database = Database::new(1).await;
        let layer = database.layer();
        for (key, case) in sample(DEPARTURE_SAMPLE) {
            let check = check_departure(&database, &layer, key, case, departure);
            let checked = tokio::time::timeout(Duration::from_secs(120), check).await;
            assert!(checked.is_ok(), "{case:?} {departure:?} hangs");
        }
    }
}
