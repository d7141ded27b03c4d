#!/usr/bin/env bash
# Builds a new project outside the checkout, with the crate from 'cargo package' and from a git URL. Each build must
# install the SQL edition and replay a request. Then follows the installation in docs/axum.md.
# CARGO_TARGET_DIR supplies the compiled dependencies.
set -euo pipefail
cd "$(dirname "$0")/../../.."
root=$PWD work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The repository is created from the working tree, so that uncommitted changes are tested too.
git init -q "$work/origin"
tar -c --exclude=target LICENSE Cargo.toml src clients/rust examples/http/axum sql/hosted tests/conformance/apps/axum |
    tar -x -C "$work/origin"
git -C "$work/origin" add .
git -C "$work/origin" -c user.name=test -c user.email=test@localhost commit -q -m test
(cd "$work/origin/clients/rust" && cargo package --quiet --locked --no-verify --target-dir "$work")
mkdir "$work/packaged"
tar -xz --strip-components=1 -C "$work/packaged" -f "$work"/package/pg-idempotency-*.crate

mkdir -p "$work/shop/src"
cd "$work/shop"
cat >src/main.rs <<'RUST'
use axum::{Router, routing::post};
use pg_idempotency::axum::{IdempotencyLayer, Mode, Tx};

async fn create(mut tx: Tx) -> String {
    sqlx::query_scalar("SELECT gen_random_uuid()::text").fetch_one(&mut *tx).await.unwrap()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let schema = std::env::args().nth(1).unwrap();
    let pool = sqlx::PgPool::connect_with(Default::default()).await?;
    pg_idempotency::install(&pool, &schema).await?;
    let layer = IdempotencyLayer::new(pool, |_| "ada").mode(Mode::Transaction).schema(schema);
    let app = Router::new().route("/", post(create)).route_layer(layer);

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async { axum::serve(listener, app).await });
    let client = reqwest::Client::builder().no_proxy().build()?;
    let send = async || client.post(&url).header("Idempotency-Key", "k").send().await?.error_for_status()?.text().await;
    assert_eq!(send().await?, send().await?);
    Ok(())
}
RUST

# run_shop SCHEMA SOURCE: the versions and features are those of the workspace, so that only the crate is compiled again.
run_shop() {
    cp "$root/clients/rust/Cargo.lock" .
    cat >Cargo.toml <<TOML
[package]
name = "shop"
edition = "2024"

[dependencies]
pg-idempotency = { $2, features = ["executor"] }
$(grep -E '^(reqwest|serde|sqlx|tokio|tracing-subscriber) ' "$root/examples/http/axum/Cargo.toml")
$(grep -E '^(futures-sink|thiserror|tower-http|tracing-core) ' "$root/tests/conformance/apps/axum/Cargo.toml")

[dependencies.axum]
version = "0.8"
default-features = false
features = ["form", "http1", "http2", "json", "multipart", "query", "tokio"]

[profile.dev]
debug = false
incremental = false
TOML
    cargo run --quiet --config "$root/.cargo/config.toml" -- "$1"
}
run_shop from_package "path = \"$work/packaged\""
run_shop from_git "git = \"file://$work/origin\""

# A reader's project has only the dependencies that "Install" in docs/axum.md adds. The page's code must compile in it.
page=$root/docs/axum.md
mkdir -p "$work/reader/src"
cd "$work/reader"
cp "$root/clients/rust/Cargo.lock" .
printf '[package]\nname = "reader"\nedition = "2024"\n' >Cargo.toml
touch src/lib.rs
# shellcheck disable=SC2016 # The backticks are Markdown.
sed -n '/^```sh/,/^```$/{/^```/!p}' "$page" | sed "s|URL_OF_THIS_REPOSITORY|file://$work/origin|" |
    CARGO_TERM_QUIET=true bash -e
# sqlx's default features include its macros, which would compile it a second time. The page does not need them.
sed -i '/^sqlx = {/s/{/{ default-features = false,/' Cargo.toml
python3 - "$page" <<'PYTHON'
import re
import sys
from pathlib import Path

library = ["#![allow(dead_code)]"]
for number, code in enumerate(re.findall(r"^```rust.*?\n(.*?)^```", Path(sys.argv[1]).read_text(), re.M | re.S)):
    if "struct Customer" in code:
        library.append(code)
    else:
        condition = "#[cfg(test)]" if "fn add_key" in code else ""
        library.append(f"{condition} mod block_{number} {{\n{code}}}")
Path("src/lib.rs").write_text("\n".join(library))
PYTHON
grep -q 'struct Customer' src/lib.rs
cargo check --quiet --all-targets --config "$root/.cargo/config.toml"

# Without a mode, a route's layer and a whole router's must each fail with a message that names both modes.
sed -i 's/let orders = layer.mode(Mode::Transaction)/let orders = layer/' src/lib.rs
echo 'fn whole(pool: sqlx::PgPool) { let _ = IdempotencyLayer::new(pool, |_| "ada").exempt(|_| false); }' >>src/lib.rs
errors=$(! cargo check --quiet --config "$root/.cargo/config.toml" 2>&1)
[[ $(grep -c '^error.*has no mode.*Mode::Transaction.*Mode::Attempt' <<<"$errors") = 2 ]] || {
    echo "$errors" >&2
    exit 1
}
