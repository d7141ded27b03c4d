use std::io::Write;

use axum::{Router, routing::post};
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use pg_idempotency::axum::{IdempotencyLayer, Tx};
use pg_idempotency::{Error, Message, attempt, consume, once};
use sqlx::Executor;

use crate::support::{self, Database, key, keyed, send};

fn app(layer: IdempotencyLayer, coding: &'static str, body: Vec<u8>) -> Router {
    Router::new().route("/", post(async move |_: Tx| ([("content-encoding", coding)], body))).route_layer(layer)
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

fn deflate(body: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn unaccepted_coding_is_decoded() {
    let database = Database::new(1).await;
    let codings = [("gzip", gzip(b"text")), ("deflate", deflate(b"text")), ("deflate, GZIP", gzip(&deflate(b"text")))];
    for (index, (coding, encoded)) in codings.into_iter().enumerate() {
        let app = app(database.layer(), coding, encoded.clone());
        assert_eq!(send(&app, keyed(index)).await.body, encoded);
        for accepted in ["GZip;q=0.5, deflate", "*"] {
            let replay = send(&app, keyed(index).header("accept-encoding", accepted)).await;
            assert_eq!(
                (&replay.body[..], replay.headers["content-encoding"].to_str().unwrap()),
                (&encoded[..], coding)
            );
        }
        let rejecting = ["", "br", "*;q=0", "*, gzip; q=0.0, deflate;q=0"];
        let requests = rejecting.map(|accepted| keyed(index).header("accept-encoding", accepted));
        for request in requests.into_iter().chain([keyed(index)]) {
            let replay = send(&app, request).await;
            assert_eq!((&replay.body[..], replay.headers.get("content-encoding")), (&b"text"[..], None));
            assert!(replay.replayed);
        }
    }
}

#[tokio::test]
async fn undecodable_coding_is_not_acceptable() {
    let database = Database::new(1).await;
    let cases = [("br", b"x".to_vec()), ("gzip", b"broken".to_vec()), ("gzip", gzip(&[0; 1001]))];
    for (index, (coding, encoded)) in cases.into_iter().enumerate() {
        let app = app(database.layer().max_response_bytes(1000), coding, encoded);
        assert_eq!(send(&app, keyed(index)).await.status, 200);
        let identity = keyed(index).header("accept-encoding", "identity");
        assert_eq!(send(&app, identity).await.problem(), (406, "not_acceptable".into()));
        assert!(send(&app, keyed(index).header("accept-encoding", coding)).await.replayed);
    }
}

#[tokio::test]
async fn stored_base64_may_have_line_breaks_but_headers_may_not() {
    let database = Database::new(1).await;
    let app = app(database.layer(), "identity", Vec::new());
    send(&app, keyed("k")).await;
    let replay_with = async |member: &str| {
        let update = "UPDATE idempotency.idempotency_record SET response = response || jsonb_build_object";
        database.observer.execute(sqlx::AssertSqlSafe(format!("{update}({member})"))).await.unwrap();
        send(&app, keyed("k")).await
    };
    assert_eq!(replay_with("'body', encode(repeat('x', 200)::bytea, 'base64')").await.body, "x".repeat(200));
    for member in [r"'headers', ARRAY[E'a: b\r\nc: d']", "'headers', '[]'::jsonb, 'version', 2"] {
        assert_eq!(replay_with(member).await.problem(), (500, "configuration".into()));
    }
}

/// A replay calls the function exactly if it fails without the privilege to do so.
#[tokio::test]
async fn durable_replays_emit_a_message() {
    let database = Database::new(1).await;
    let role = database.text("current_database()").await;
    let setup = format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA idempotency TO {role};
         SELECT idempotency.grant_idempotency('{role}', 'use', '{{*}}'); SET ROLE {role}"
    );
    let pool = &database.pool;
    pool.execute(sqlx::AssertSqlSafe(setup)).await.unwrap();
    let succeed = async |durable| {
        let app = app(database.layer().durable_replays(durable), "identity", Vec::new());
        let (key, message) = (|name| key(name).durable_replays(durable), Message::new("s", 1).durable_replays(durable));
        [
            send(&app, keyed("k")).await.status == 200,
            once(pool, key("once"), &(), async |_| Ok::<_, Error>(())).await.is_ok(),
            consume(pool, message, &(), async |_| Ok::<_, Error>(())).await.is_ok(),
            attempt(pool, key("attempt"), &(), async |_| Ok(()), async |_, _| Ok(())).await.is_ok(),
        ]
    };
    assert_eq!([succeed(true).await, succeed(true).await], [[true; 4]; 2]);
    let revoke = "DO $$DECLARE f regprocedure; BEGIN
        FOR f IN SELECT oid FROM pg_proc WHERE proname = 'pg_logical_emit_message' LOOP
            EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f);
        END LOOP; END$$";
    database.observer.execute(revoke).await.unwrap();
    assert_eq!([succeed(false).await, succeed(true).await], [[true; 4], [false; 4]]);
}

/// With a synchronous standby, the SQL edition's replay waits in its commit. Here that commit fails instead, because
/// `synchronous_standby_names` would affect the other tests. The extension waits in the statement itself.
#[tokio::test]
async fn replay_is_not_acknowledged_without_its_commit() {
    if std::env::var("EDITION").as_deref() == Ok("extension") {
        return;
    }
    let database = Database::new(1).await;
    let routes = [database.layer(), database.attempt_layer()].map(|layer| support::app(async |_: Tx| {}, layer));
    let pool = &database.pool;
    let succeed = async || {
        [
            send(&routes[0], keyed("transaction")).await.status == 200,
            send(&routes[1], keyed("attempt")).await.status == 200,
            once(pool, key("once"), &(), async |_| Ok::<_, Error>(())).await.is_ok(),
            consume(pool, Message::new("s", 1), &(), async |_| Ok::<_, Error>(())).await.is_ok(),
            attempt(pool, key("attempt"), &(), async |_| Ok(()), async |_, _| Ok(())).await.is_ok(),
        ]
    };
    let fail_at_commit = "CREATE TABLE twice (id int UNIQUE INITIALLY DEFERRED);
        CREATE OR REPLACE FUNCTION idempotency.idempotency_await_standbys(is_attempt bool DEFAULT false) RETURNS text
            LANGUAGE sql AS 'INSERT INTO public.twice VALUES (1), (1) RETURNING NULL'";
    assert_eq!(succeed().await, [true; 5]);
    database.observer.execute(fail_at_commit).await.unwrap();
    assert_eq!(succeed().await, [false; 5]);
    database.observer.execute("ALTER TABLE twice DROP CONSTRAINT twice_id_key").await.unwrap();
    assert_eq!(succeed().await, [true; 5]);
}
