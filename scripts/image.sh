#!/bin/sh
# make image: builds the container images of the Dockerfile.
#
#   scripts/image.sh [MAJOR]    the PostgreSQL major version; default: 18
#
# Builds idempotency:VERSION-pgMAJOR and, from PostgreSQL 18, idempotency-extension:VERSION-pgMAJOR.
#
#   ENGINE=docker|podman|buildah    default: the first of these that works
#   POSTGRES_IMAGE, RUST_IMAGE      replace the Dockerfile's base images
set -eu
cd "$(dirname "$0")/.."
ROOT=$(pwd -P)
# shellcheck source=/dev/null
. ./scripts/lib/base.sh

MAJOR=${1:-${COMMON_VERSIONS%% *}}
case $MAJOR in *[!0-9]*) false ;; *) is_supported "$MAJOR" ;; esac ||
    die "PostgreSQL '$MAJOR' is not supported; set PG to one of $SUPPORTED_VERSIONS"
TAG=$(sed -n 's/^version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml" | head -n 1)-pg$MAJOR

# 'info' also fails for a Docker client that has no daemon.
working_engine() {
    for engine in docker podman buildah; do
        if "$engine" info >/dev/null 2>&1; then say "$engine" && return; fi
    done
    die "no working container engine; install Docker, Podman or Buildah, or start the Docker daemon"
}
ENGINE=${ENGINE:-$(working_engine)}
have "$ENGINE" || die "ENGINE: $ENGINE is not a program; use docker, podman or buildah"

# build TARGET NAME. Buildah caches no layers by default, and would compile the extension once per target.
build() {
    BUILDAH_LAYERS=true "$ENGINE" build --target "$1" --tag "$2:$TAG" --build-arg "PG=$MAJOR" \
        ${POSTGRES_IMAGE:+--build-arg "POSTGRES_IMAGE=$POSTGRES_IMAGE"} \
        ${RUST_IMAGE:+--build-arg "RUST_IMAGE=$RUST_IMAGE"} .
    say "built $2:$TAG"
}

build server idempotency
# Earlier versions have no extension_control_path, so they cannot load an extension from a volume.
if [ "$MAJOR" -ge 18 ]; then build extension idempotency-extension; fi
