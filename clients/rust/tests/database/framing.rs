//! How a real server frames first and replayed responses.

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use futures_util::stream;
use pg_idempotency::axum::{Mode, Tx};
use tokio::net::TcpListener;

use crate::support::{Database, app, insert, receive, request};

#[tokio::test]
async fn every_response_has_one_valid_framing() {
    let database = Database::new(1).await;
    let handler = async |mut tx: Tx, request: Request| {
        insert(&mut tx, "lamp").await.unwrap();
        let stream = Body::from_stream(stream::iter(["a", "bc"].map(std::io::Result::Ok)));
        match request.headers()["idempotency-key"].to_str().unwrap().split_once(' ').unwrap().1 {
            "text" => "abc".into_response(),
            "stream" => stream.into_response(),
            "stream with length" => ([("content-length", "3")], stream).into_response(),
            // As from a handler that forwards the headers of another server.
            "chunked stream" => ([("transfer-encoding", "chunked")], stream).into_response(),
            "empty" => ().into_response(),
            "empty stream" => Body::from_stream(stream::empty::<std::io::Result<String>>()).into_response(),
            _ => StatusCode::NO_CONTENT.into_response(),
        }
    };
    for mode in [Mode::Transaction, Mode::Attempt] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(axum::serve(listener, app(handler, database.layer().mode(mode))).into_future());
        for kind in ["text", "stream", "stream with length", "chunked stream", "empty", "empty stream", "empty 204"] {
            for replayed in [false, true] {
                let (head, body) = receive(request(port, &format!("{mode:?} {kind}")).await).await;
                assert_eq!(head.contains("idempotent-replayed"), replayed, "{mode:?} {kind}");
                assert_eq!(body, if kind.starts_with("empty") { "" } else { "abc" }, "{mode:?} {kind}");
            }
        }
    }
}
