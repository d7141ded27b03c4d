//! Another server, another library, another version of the extension take the place of what there was.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use tokio_postgres::Client;

use super::ddl::insist;
use super::Scene;
use crate::edition::Edition;

const FIRST_UNREPLICATED_ACCOUNT: usize = 10_000;

pub async fn promote(scene: &mut Scene) -> Result<u64> {
    scene.server.promote(vec![]).await?;
    Ok(1)
}

/// Uses a dedicated account: the workload also calls `find_request`, which may see records that a failover then loses.
pub async fn unreplicated(scene: &mut Scene) -> Result<u64> {
    let account = FIRST_UNREPLICATED_ACCOUNT + scene.number;
    let arguments = vec![scene.target.database().to_owned(), account.to_string()];
    scene.server.promote(arguments).await?;
    Ok(1)
}

/// As a package does it: the library by rename, so that sessions keep theirs, then the extension, once a database.
pub async fn update(edition: Edition, client: &Client) -> Result<u64> {
    if edition == Edition::Sql {
        insist(client, &edition.install_script("")?).await?;
        return Ok(1);
    }
    if !has_first_release(client).await? {
        return Ok(0);
    }
    let row = client
        .query_one(
            "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'",
            &[],
        )
        .await?;
    let library = PathBuf::from(row.get::<_, String>(0)).join("idempotency.so");
    let new = library.with_extension("so.new");
    fs::copy(&library, &new)?;
    fs::rename(&new, &library)?;
    insist(client, "ALTER EXTENSION idempotency UPDATE").await?;
    client
        .batch_execute("SELECT idempotency_sync_grants()")
        .await?;
    Ok(1)
}

/// Only an installation that was made for it has its script.
pub async fn has_first_release(client: &Client) -> Result<bool> {
    let versions = "SELECT count(*) FROM pg_available_extension_versions WHERE name = 'idempotency' AND version = '0.1.0'";
    Ok(client.query_one(versions, &[]).await?.get::<_, i64>(0) > 0)
}
