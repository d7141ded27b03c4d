//! From the handler's return until `COMMIT`, a request waits for nothing that a request blocked on its locks can hold.

use std::io::Write;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use flate2::{Compression, write::GzEncoder};
use pg_idempotency::Error;
use pg_idempotency::axum::{Mode, Tx};

use crate::support::{Database, app, insert, keyed, send};

/// A handler with a synchronous driver waits for a lock in a thread of Tokio's blocking pool.
#[test]
fn commit_needs_no_blocking_thread_and_no_second_connection() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let database = Database::new(1).await;
        let (release, released) = mpsc::channel::<()>();
        let released = Arc::new(Mutex::new(released));
        let handler = async move |mut tx: Tx| {
            insert(&mut tx, "lamp").await?;
            tx.after_commit(async {});
            tokio::task::spawn_blocking(move || released.lock().unwrap().recv());
            let mut body = GzEncoder::new(Vec::new(), Compression::fast());
            body.write_all(&[b'x'; 200_000]).unwrap();
            Ok::<_, Error>(([("content-encoding", "gzip")], body.finish().unwrap()))
        };
        let layer = database.layer().mode(Mode::Transaction).is_failure(|response| response.body().len() != 200_000);
        let response = tokio::time::timeout(Duration::from_secs(60), send(&app(handler, layer), keyed("k"))).await;
        drop(release);
        assert_eq!(response.unwrap().status, 200);
        assert_eq!(database.take_orders().await, ["lamp"]);
    });
}
