//! The option `on_outcome`.

use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use futures_util::FutureExt;
use pg_idempotency::axum::{IdempotencyLayer, Mode, OutcomeEvent, Scope, Tx};
use tracing::Instrument;

use crate::support::{Database, Gate, Log, app, insert, keyed, send, send_body};
use crate::unsettled::{planned, run};

type SpanName = Option<&'static str>;

#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<(OutcomeEvent, SpanName)>>>);

impl Events {
    /// The callback also panics, which must change nothing.
    fn observe(&self, layer: IdempotencyLayer) -> IdempotencyLayer {
        let events = self.clone();
        layer.on_outcome(move |event| {
            let span = tracing::Span::current().metadata().map(|span| span.name());
            events.0.lock().unwrap().push((event.clone(), span));
            std::panic::resume_unwind(Box::new(()));
        })
    }

    fn take(&self) -> Vec<&'static str> {
        self.0.lock().unwrap().drain(..).map(|(event, _)| event.outcome.as_str()).collect()
    }
}

#[tokio::test]
async fn each_request_with_a_key_has_one_event() {
    let (database, gate, events) = (Database::new(2).await, Gate::new(), Events::default());
    let (log, _guard) = Log::capture();
    let inside = gate.clone();
    let handler = async move |mut tx: Tx, headers: HeaderMap| {
        insert(&mut tx, "lamp").await.unwrap();
        match headers.get("plan").map(|plan| plan.to_str().unwrap()) {
            Some("wait") => inside.pass().await,
            Some("panic") => std::panic::resume_unwind(Box::new(())),
            Some(status) => return status.parse().unwrap(),
            None => {}
        }
        StatusCode::CREATED
    };
    for (mode, refused, failed) in [(Mode::Transaction, "freed", "failed"), (Mode::Attempt, "executed", "unknown")] {
        let operation = format!("{}:v1", mode.as_str());
        let layer = events.observe(database.layer().mode(mode).operation(&operation).max_request_bytes(10));
        let routes = app(handler.clone(), layer.clone());
        let first = send(&routes, keyed("k")).instrument(tracing::info_span!("request")).await;
        let (event, span) = events.0.lock().unwrap()[0].clone();
        assert_eq!((first.status, events.take(), span), (201, vec!["executed"], Some("request")));
        assert_eq!((event.scope, event.key), (Some("ada".into()), Some("k".into())));
        assert_eq!((&event.operation, event.mode), (&operation, mode));

        let secret = app(handler.clone(), layer.clone().store_body(false));
        let uninstalled = app(handler.clone(), layer.clone().schema("missing"));
        let required = app(handler.clone(), layer.required(true));
        let guest = events.observe(IdempotencyLayer::new(database.pool.clone(), |_| Scope::UNPROTECTED).mode(mode));
        for (routes, request, body, status, expected) in [
            (&routes, keyed("k"), "", 201, Some("replayed")),
            (&routes, keyed("k"), "other", 422, Some("mismatch")),
            (&routes, keyed("a,b"), "", 400, Some("rejected")),
            (&routes, keyed("k".repeat(256)), "", 400, Some("rejected")),
            (&routes, keyed("large"), "a large body", 413, Some("rejected")),
            (&routes, keyed("404").header("plan", "404"), "", 404, Some(refused)),
            (&routes, keyed("500").header("plan", "500"), "", 500, Some(failed)),
            (&secret, keyed("secret"), "", 201, Some("executed")),
            (&secret, keyed("secret"), "", 410, Some("gone")),
            (&uninstalled, keyed("k"), "", 500, Some("failed")),
            (&routes, Request::post("/"), "", 201, None),
            (&required, Request::post("/"), "", 400, None),
            (&routes, keyed("k").method("GET"), "", 201, None),
            (&app(handler.clone(), guest), keyed("k"), "", 201, None),
        ] {
            let response = send_body(routes, request, body).await;
            assert_eq!((response.status, events.take()), (status, Vec::from_iter(expected)), "{mode:?}");
        }

        tokio::join!(send(&routes, keyed("slow").header("plan", "wait")), async {
            gate.reached().await;
            send(&routes, keyed("slow")).await;
            gate.open();
        });
        assert_eq!(events.take(), ["in_progress", "executed"]);

        let panicking = std::panic::AssertUnwindSafe(send(&routes, keyed("panic").header("plan", "panic")));
        assert!(panicking.catch_unwind().await.is_err());
        let leaving = send(&routes, keyed("left").header("plan", "wait"));
        tokio::select! { _ = leaving => panic!(), () = gate.reached() => {} }
        for count in 1..=2 {
            while events.0.lock().unwrap().len() < count {
                database.text("pg_sleep(0.005)").await;
            }
            (mode == Mode::Attempt).then(|| gate.open());
        }
        assert_eq!(events.take(), [failed, if mode == Mode::Attempt { "executed" } else { "failed" }]);
    }
    assert_eq!(log.count("on_outcome panicked"), 2 * 15);
}

#[tokio::test]
async fn runs_of_a_repeatable_route() {
    let (database, events) = (Database::new(1).await, Events::default());
    let app = planned(events.observe(database.attempt_layer().operation("repeatable:v1")));
    for (key, plan, expected) in [
        ("k", "429 not_performed", "freed"),
        ("k", "500", "failed"),
        ("k", "409", "unknown"),
        ("k", "201", "unknown"),
        ("own 410", "410 stream", "executed"),
        ("own 410", "201", "replayed"),
    ] {
        run(&app, key, plan).await;
        assert_eq!(events.take(), [expected], "{plan}");
    }
}
