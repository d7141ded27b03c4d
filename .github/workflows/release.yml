# Tests a tag and builds its files. If all of that succeeds, attaches the files to a draft release, and publishes to each
# destination that a maintainer has enabled. RELEASING.md describes the set-up.
# A manual run is a rehearsal: it stops before the job 'release', even on a tag.
# The jobs that have credentials build nothing, so that no dependency's code runs in them.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
env:
  REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
defaults:
  run:
    # Naming the shell enables pipefail.
    shell: bash
jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.version.outputs.version }}
      majors: ${{ steps.majors.outputs.majors }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - name: Check that the tag matches the version, and that the version is new
        id: version
        run: |
          tag=$GITHUB_REF_NAME
          if [ "$GITHUB_REF_TYPE" != tag ]; then tag=v$(jq --raw-output .version META.json); fi
          python3 scripts/release/metadata.py "$tag" "$REPOSITORY_URL"
          scripts/release/unpublished.sh "${tag#v}"
          echo "version=${tag#v}" >>"$GITHUB_OUTPUT"
      # The Dockerfile's base image gets this tag only when 19 is generally available. A library that was built for a
      # prerelease might not work with the final server.
      - name: Choose the PostgreSQL versions of the Debian packages and images
        id: majors
        run: |
          majors='"15", "16", "17", "18"'
          if docker manifest inspect docker.io/library/postgres:19-trixie >/dev/null; then
            majors+=', "19"'
          else
            echo "::warning::Could not find postgres:19-trixie, so this release has no binaries for PostgreSQL 19."
          fi
          echo "majors=[$majors]" >>"$GITHUB_OUTPUT"
      - name: Report the destinations that are not enabled
        env:
          PUBLISH_PGXN: ${{ vars.PUBLISH_PGXN == 'true' }}
          PUBLISH_PYPI: ${{ vars.PUBLISH_PYPI == 'true' }}
          PUBLISH_NPM: ${{ vars.PUBLISH_NPM == 'true' }}
          PUBLISH_CRATES: ${{ vars.PUBLISH_CRATES == 'true' }}
          PUBLISH_IMAGES: ${{ vars.PUBLISH_IMAGES == 'true' }}
          PUBLISH_SITE: ${{ vars.PUBLISH_SITE == 'true' }}
        run: |
          for name in "${!PUBLISH_@}"; do
            if [ "${!name}" != true ]; then
              echo "::notice::The job ${name,,} is skipped until the repository variable $name is true. See RELEASING.md."
            fi
          done
  test:
    needs: version
    uses: ./.github/workflows/test.yml

  deb:
    needs: version
    strategy:
      matrix:
        pg: ${{ fromJSON(needs.version.outputs.majors) }}
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    # A package built on Debian 12 also installs on later releases.
    container: rust:1.100.1-bookworm
    timeout-minutes: 30
    env:
      PG: ${{ matrix.pg }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - name: Install the server's headers from the PostgreSQL project's apt repository
        run: |
          apt-get update -q
          apt-get install -y -q postgresql-common gnupg
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          apt-get install -y -q --no-install-recommends "postgresql-server-dev-$PG"
      - run: make deb PG_CONFIG="/usr/lib/postgresql/$PG/bin/pg_config"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release-deb-${{ matrix.pg }}-${{ matrix.machine }}
          path: target/deb/*.deb
          if-no-files-found: error
  images:
    needs: version
    strategy:
      matrix:
        pg: ${{ fromJSON(needs.version.outputs.majors) }}
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 30
    env:
      PG: ${{ matrix.pg }}
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: ENGINE=docker scripts/image.sh "$PG"
      - name: Debit and replay through the official image's entrypoint
        run: |
          docker run --detach --name server --env POSTGRES_PASSWORD=test "idempotency:$VERSION-pg$PG"
          # Uses TCP, because the entrypoint's temporary server already accepts connections on the socket.
          timeout 120 bash -c 'until docker exec server pg_isready --host 127.0.0.1; do sleep 1; done'
          cat tests/image/{create,debit}.sql |
            docker exec --interactive server psql -U postgres -X -q -A -t -v ON_ERROR_STOP=1 |
            diff tests/image/debit.out -
      - name: Label and save the images
        run: |
          mkdir dist
          tag=$VERSION-pg$PG
          names=(idempotency)
          if [ "$PG" -ge 18 ]; then names+=(idempotency-extension); fi
          for name in "${names[@]}"; do
            docker build --tag "$name:$tag" --label "org.opencontainers.image.source=$REPOSITORY_URL" \
              --label "org.opencontainers.image.revision=$GITHUB_SHA" \
              --label "org.opencontainers.image.version=$VERSION" - <<<"FROM $name:$tag"
            docker save "$name:$tag" | gzip >"dist/$name-$tag-$(dpkg --print-architecture).image.tar.gz"
          done
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release-images-${{ matrix.pg }}-${{ matrix.machine }}
          path: dist
          if-no-files-found: error
  packages:
    needs: version
    strategy:
      matrix:
        package: [python, typescript, rust, pgxn]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        if: matrix.package == 'typescript'
        with:
          # The same npm as in publish_npm.
          node-version: 26
      - name: Compile the crate as crates.io will receive it
        if: matrix.package == 'rust'
        run: |
          rustup default 1.100
          python3 scripts/release/metadata.py "v$VERSION" "$REPOSITORY_URL"
          cargo publish --dry-run --locked --allow-dirty --all-features --manifest-path clients/rust/Cargo.toml
      - run: scripts/release/package.sh ${{ matrix.package }} "v$VERSION" "$REPOSITORY_URL"
      - if: matrix.package == 'typescript'
        run: npm publish --dry-run --ignore-scripts ./target/dist/typescript/*.tgz
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release-${{ matrix.package }}
          path: target/dist/${{ matrix.package }}
          if-no-files-found: error
  validate_pgxn:
    needs: [version, packages]
    runs-on: ubuntu-24.04
    container: pgxn/pgxn-tools@sha256:a54f1e66c563c7e47b34ed08597d0ee5da1168303b61ef47e66a4a9904ab849d
    timeout-minutes: 10
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release-pgxn
      - run: unzip -j "idempotency-$VERSION.zip" "idempotency-$VERSION/META.json"
      - run: pgxn validate-meta META.json
  site:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: make docs
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: target/site/html
          retention-days: 30

  # Every publishing job needs this one, and therefore the tests, all builds and every registry's checks.
  release:
    needs: [test, deb, images, packages, validate_pgxn, site]
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: release-*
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

  publish_pgxn:
    needs: release
    if: vars.PUBLISH_PGXN == 'true'
    runs-on: ubuntu-24.04
    # PGXN's own tools. PGXN has no trusted publishing.
    container: pgxn/pgxn-tools@sha256:a54f1e66c563c7e47b34ed08597d0ee5da1168303b61ef47e66a4a9904ab849d
    timeout-minutes: 10
    environment: pgxn
    permissions: {}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release-pgxn
      - run: pgxn-release "idempotency-${GITHUB_REF_NAME#v}.zip"
        env:
          PGXN_USERNAME: ${{ secrets.PGXN_USERNAME }}
          PGXN_PASSWORD: ${{ secrets.PGXN_PASSWORD }}
  publish_pypi:
    needs: release
    if: vars.PUBLISH_PYPI == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release-python
          path: dist
      # When you update this action, copy the version of its twine to scripts/release/package.sh.
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
  publish_npm:
    needs: release
    if: vars.PUBLISH_NPM == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: npm
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release-typescript
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          # Includes npm 11.5.1 or later, which trusted publishing needs. It adds the provenance statement by itself.
          node-version: 26
          registry-url: https://registry.npmjs.org
      - run: npm publish --ignore-scripts ./*.tgz
  publish_crates:
    needs: release
    if: vars.PUBLISH_CRATES == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: crates-io
    permissions:
      contents: read
      id-token: write
    steps:
      # Cargo cannot upload an existing archive, so it packs the same files again.
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: python3 scripts/release/metadata.py "$GITHUB_REF_NAME" "$REPOSITORY_URL"
      - run: rustup default 1.100
      - uses: rust-lang/crates-io-auth-action@c6f97d42243bad5fab37ca0427f495c86d5b1a18 # v1.0.5
        id: auth
      - run: cargo publish --locked --no-verify --allow-dirty --manifest-path clients/rust/Cargo.toml
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}
  publish_images:
    needs: [version, release]
    if: vars.PUBLISH_IMAGES == 'true'
    strategy:
      fail-fast: false
      matrix:
        pg: ${{ fromJSON(needs.version.outputs.majors) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: ghcr
    permissions:
      packages: write
    env:
      PG: ${{ matrix.pg }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: release-images-${{ matrix.pg }}-*
          merge-multiple: true
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push both architectures under one tag
        run: |
          tag=${GITHUB_REF_NAME#v}-pg$PG
          for file in *-amd64.image.tar.gz; do
            name=${file%"-$tag"-*}
            image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/$name:$tag
            for architecture in amd64 arm64; do
              docker load --input "$name-$tag-$architecture.image.tar.gz"
              docker tag "$name:$tag" "$image-$architecture"
              docker push "$image-$architecture"
            done
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
  publish_site:
    needs: release
    if: vars.PUBLISH_SITE == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
        id: deploy
