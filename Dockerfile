# Two images from one build; see docs/containers.md. 'make image' builds and tags them.
#
#   server      the base image with the extension installed (the default target)
#   extension   only the extension's files, for a CloudNativePG image volume (PostgreSQL 18 and later)

# Not PG_MAJOR, which the official image's environment would override.
ARG PG=18
ARG POSTGRES_IMAGE=docker.io/library/postgres:${PG}-trixie
ARG RUST_IMAGE=docker.io/library/rust:1.100-slim-bookworm

FROM ${RUST_IMAGE} AS rust

# Compiling on the server's image links the library against that image's C library.
FROM ${POSTGRES_IMAGE} AS toolchain
ARG PG
USER root
# Server and headers must have the same minor version, or the library may not load.
RUN set -e; bin=/usr/lib/postgresql/$PG/bin; headers=; \
    test -x "$bin/postgres" || { echo "error: POSTGRES_IMAGE has no PostgreSQL $PG in $bin" >&2; exit 1; }; \
    test -e "$("$bin/pg_config" --includedir-server)/postgres.h" \
        || headers=postgresql-server-dev-$PG=$(dpkg-query --show --showformat '${Version}' "postgresql-$PG"); \
    apt-get update -q; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends \
        ca-certificates clang dpkg-dev gcc libc6-dev libicu-dev make python3 $headers
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup PATH=/usr/local/cargo/bin:$PATH

# The Debian package has the stripped library and the license notices of the crates that are linked into it.
FROM toolchain AS build
ARG PG
WORKDIR /source
COPY . .
RUN make deb PG_CONFIG="/usr/lib/postgresql/$PG/bin/pg_config" \
    && dpkg-deb --extract target/deb/*.deb /package && rm -rf target

FROM scratch AS extension
ARG PG
COPY --from=build /package/usr/lib/postgresql/${PG}/lib/ /lib/
COPY --from=build /package/usr/share/postgresql/${PG}/extension/ /share/extension/
COPY --from=build /package/usr/share/doc/postgresql-${PG}-idempotency/copyright /licenses/idempotency/

FROM ${POSTGRES_IMAGE} AS server
COPY --from=build /package/usr/ /usr/
