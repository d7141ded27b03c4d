//! The slow digest of a query or body that has a password. docs/stored-format.md#passwords defines it.

use std::sync::LazyLock;
use std::thread::available_parallelism;

use tokio::sync::Semaphore;

use super::background::in_background;
use super::form::hex;
use crate::database::{BoxError, Detail, Error};

const PREFIX: &str = "scrypt:";

/// Each digest takes a core and 16 MiB. Without a limit, any client could fill Tokio's blocking pool with them.
static SLOTS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))));

/// The salt omits the operation, because records can be copied to another one.
pub(super) async fn digest(plain: String, scope: &str, key: &str) -> Result<String, Error> {
    let salt = format!("{scope}\0{key}");
    let slot = SLOTS.acquire().await;
    let computed = in_background(move || -> Result<_, BoxError> {
        // The thread holds the slot, because it continues if the client disconnects.
        let _slot = slot?;
        let mut hash = [0; 32];
        let parameters = scrypt::Params::new(/* log_n */ 14, /* r */ 8, /* p */ 1)?;
        scrypt::scrypt(plain.as_bytes(), salt.as_bytes(), &parameters, &mut hash)?;
        Ok(hash)
    });
    let hash = computed.await?.map_err(|it| Error::Unavailable(Detail::caused("could not compute a digest", it)))?;
    Ok(format!("{PREFIX}{}", hex(hash)))
}

pub(super) fn is_slow(digest: &str) -> bool {
    digest.starts_with(PREFIX)
}
