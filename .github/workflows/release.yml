# Builds the Debian packages, the images and the client packages of a tag, and attaches them to a draft release.
# Nothing is published to a registry.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    # Naming the shell enables pipefail.
    shell: bash
jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag matches the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
  deb:
    needs: version
    strategy:
      matrix:
        pg: ["15", "16", "17", "18", "19"]
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    # A package built on Debian 12 also installs on later releases.
    container: rust:1.95-bookworm
    timeout-minutes: 30
    env:
      PG: ${{ matrix.pg }}
    steps:
      - uses: actions/checkout@v4
      - name: Install the server's headers from the PostgreSQL project's apt repository
        run: |
          apt-get update -q
          apt-get install -y -q postgresql-common gnupg
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          apt-get install -y -q --no-install-recommends "postgresql-server-dev-$PG"
      - run: make deb PG_CONFIG="/usr/lib/postgresql/$PG/bin/pg_config"
      - uses: actions/upload-artifact@v4
        with:
          name: deb-${{ matrix.pg }}-${{ matrix.machine }}
          path: target/deb/*.deb
          if-no-files-found: error
  images:
    needs: version
    strategy:
      matrix:
        pg: ["15", "16", "17", "18", "19"]
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 30
    env:
      PG: ${{ matrix.pg }}
    steps:
      - uses: actions/checkout@v4
      - run: ENGINE=docker scripts/image.sh "$PG"
      - name: Debit and replay through the official image's entrypoint
        run: |
          docker run --detach --name server --env POSTGRES_PASSWORD=test "idempotency:${GITHUB_REF_NAME#v}-pg$PG"
          # Uses TCP, because the entrypoint's temporary server already accepts connections on the socket.
          timeout 120 bash -c 'until docker exec server pg_isready --host 127.0.0.1; do sleep 1; done'
          cat tests/image/{create,debit}.sql |
            docker exec --interactive server psql -U postgres -X -q -A -t -v ON_ERROR_STOP=1 |
            diff tests/image/debit.out -
      - name: Save the images
        run: |
          mkdir dist
          tag=${GITHUB_REF_NAME#v}-pg$PG
          names=(idempotency)
          if [ "$PG" -ge 18 ]; then names+=(idempotency-extension); fi
          for name in "${names[@]}"; do
            docker save "$name:$tag" | gzip >"dist/$name-$tag-$(dpkg --print-architecture).image.tar.gz"
          done
      - uses: actions/upload-artifact@v4
        with:
          name: images-${{ matrix.pg }}-${{ matrix.machine }}
          path: dist
          if-no-files-found: error
  clients:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - name: Python
        run: pipx run --spec build==1.3.0 pyproject-build --outdir dist clients/python
      - name: TypeScript
        working-directory: clients/typescript
        run: |
          npm install --ignore-scripts --no-audit --no-fund
          npm pack --pack-destination ../../dist
      - name: Rust
        run: |
          rustup default 1.95
          cargo package --manifest-path clients/rust/Cargo.toml --target-dir target
          cp target/package/*.crate dist
      - uses: actions/upload-artifact@v4
        with:
          name: clients
          path: dist
          if-no-files-found: error
  release:
    needs: [deb, images, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - name: Create the draft release
        working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- * >../SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" \
            --notes 'See CHANGELOG.md for the changes.' ./* ../SHA256SUMS
