//! A proxy that drops connections during an outage, as a load balancer does. sqlx retries only refused ones.

use sqlx::PgPool;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::watch;

use crate::support::Database;

#[derive(Clone)]
pub struct Proxy {
    /// Like the application's pool, but it does not test a connection before using it.
    pub pool: PgPool,
    is_down: watch::Sender<bool>,
}

impl Proxy {
    pub async fn new(database: &Database) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = database.pool.connect_options();
        let options = (*server).clone().host("127.0.0.1").port(listener.local_addr().unwrap().port());
        let pool = database.pool.options().clone().test_before_acquire(false).connect_lazy_with(options);
        let (is_down, receiver) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (server, mut is_down) = (server.clone(), receiver.clone());
                if *is_down.borrow_and_update() {
                    continue;
                }
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        _ = is_down.changed() => {}
                        _ = relay(client, server.get_host(), server.get_port()) => {}
                    }
                });
            }
        });
        Self { pool, is_down }
    }

    /// Closes every connection, and each new one until `restore`.
    pub fn fail(&self) {
        self.is_down.send_replace(true);
    }

    pub fn restore(&self) {
        self.is_down.send_replace(false);
    }
}

async fn relay(mut client: TcpStream, host: &str, port: u16) -> std::io::Result<(u64, u64)> {
    client.set_nodelay(true)?;
    if host.starts_with('/') {
        copy_bidirectional(&mut client, &mut UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await?).await
    } else {
        copy_bidirectional(&mut client, &mut TcpStream::connect((host, port)).await?).await
    }
}
