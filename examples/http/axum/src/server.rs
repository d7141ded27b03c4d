//! A server that loses no outcome when it is stopped.

use std::io;
use std::time::Duration;

use axum::Router;
use sqlx::PgPool;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Serves until SIGTERM, and then finishes its requests and attempts within `limit`. Choose a limit above the slowest
/// handler's time, and below the time after which the process is killed.
pub async fn serve(listener: TcpListener, app: Router, pool: PgPool, limit: Duration) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (stop, stopping) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = stopping.await });
    let server = tokio::spawn(server.into_future());

    terminate.recv().await;
    drop(stop);
    // axum waits for its connections without a limit, but not for a request whose client has left.
    let deadline = Instant::now() + limit;
    let _ = timeout_at(deadline, server).await;
    pg_idempotency::drain_attempts(deadline - Instant::now()).await;
    let _ = timeout_at(deadline, pool.close()).await;
    Ok(())
}
