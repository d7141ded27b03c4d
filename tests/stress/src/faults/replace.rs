//! Faults that replace the server by failover, or the library and extension by an update.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use tokio_postgres::Client;

use super::Scene;
use super::ddl::insist;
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

/// Replaces the library by rename, as a package manager does, so that running sessions keep the old one. Then updates
/// the extension, which takes effect only once per database. For the SQL edition, reruns its install script.
pub async fn update(edition: Edition, client: &Client) -> Result<u64> {
    if edition == Edition::Sql {
        insist(client, &edition.install_script("")?).await?;
        return Ok(1);
    }
    if !has_old_release(client).await? {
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
    // As docs/upgrade.md says, a concurrent grant can make the update fail.
    while let Err(error) = insist(client, "ALTER EXTENSION idempotency UPDATE").await {
        if !format!("{error:#}").contains("tuple concurrently updated") {
            return Err(error);
        }
    }
    insist(client, "SELECT idempotency_sync_grants()").await?;
    Ok(1)
}

/// Whether the server can install version 0.9.0. Only an installation prepared for this test has that script.
pub async fn has_old_release(client: &Client) -> Result<bool> {
    let versions = "SELECT count(*) FROM pg_available_extension_versions WHERE name = 'idempotency' AND version = '0.9.0'";
    Ok(client.query_one(versions, &[]).await?.get::<_, i64>(0) > 0)
}
