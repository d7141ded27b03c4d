# shellcheck shell=bash
# The one way the extension gets into a server. Every version shares one target folder, and cargo's
# own lock keeps two builds from running at once.

# install_extension PG_CONFIG [--release]: for tests without --release, with the functions that #[pg_test] marks.
install_extension() {
    check_writable "$1"
    package_extension "$@"
    install_files "$PACKAGED"
}
check_writable() {
    local dir
    for dir in "$("$1" --pkglibdir)" "$("$1" --sharedir)/extension"; do
        [ -w "$dir" ] || die "cannot write to $dir: install as the user who owns that server"
    done
}

# package_extension PG_CONFIG [--release]: builds the extension and lays its files out in the folder PACKAGED,
# each under the path that it is installed to, as 'cargo pgrx package' does.
package_extension() {
    local pg_config=$1 major options library
    major=$(pg_config_major "$pg_config")
    packaged_folder "$@"
    if [ "${2:-}" = --release ]; then
        say "PostgreSQL $major: building a release (some minutes the first time)"
        options=(--features "pg$major" --release)
        library=$TARGET/release/libidempotency.so
    else
        say "PostgreSQL $major: building the extension"
        options=(--features "pg$major pg_test")
        library=$TARGET/debug/libidempotency.so
    fi
    pgrx_home "$major" "$pg_config"
    # What an earlier build has left there, under another name say, is no part of this one.
    rm -rf "$PACKAGED" "$PACKAGED.made" "$library"
    logged "build-$major" in_root env -u CARGO_BUILD_TARGET cargo build --lib --no-default-features "${options[@]}" --target-dir "$TARGET"
    lay_out "$library" "$PACKAGED$("$pg_config" --pkglibdir)" "$PACKAGED$("$pg_config" --sharedir)/extension"
    source_stamp "$pg_config" >"$PACKAGED.made"
}
# lay_out LIBRARY FOLDER FOLDER: the library into the first, the control file and the scripts into the second.
# The install script is the files that src/sql.rs names, in its order.
lay_out() {
    local version files
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml" | head -n 1)
    mapfile -t files < <(sed -n 's/.*"\.\.\/\(sql\/.*\.sql\)".*/\1/p' "$ROOT/src/sql.rs")
    mkdir -p "$2" "$3"
    cp "$1" "$2/idempotency.so"
    cp "$ROOT"/sql/idempotency--*--*.sql "$3"
    in_root cat "${files[@]}" >"$3/idempotency--$version.sql"
    sed "s/@CARGO_VERSION@/$version/" "$ROOT/idempotency.control" >"$3/idempotency.control"
}
packaged_folder() {
    if [ "${2:-}" = --release ]; then PACKAGED=$TARGET/release; else PACKAGED=$TARGET/debug; fi
    PACKAGED+=/idempotency-pg$(pg_config_major "$1")
}
# is_packaged PG_CONFIG [--release]: whether PACKAGED was made from the sources as they are.
is_packaged() {
    packaged_folder "$@"
    [ -e "$PACKAGED" ] && [ -e "$PACKAGED.made" ] && [ "$(cat "$PACKAGED.made")" = "$(source_stamp "$1")" ]
}

# install_files FOLDER [DESTDIR]: each of a packaged folder's files into its place, by rename. Sessions of a running
# server have the library mapped: written over, it changes under them and crashes the server. They keep the file
# that a rename replaces, and no new session meets half a file. The control file comes last, since it names the script.
# What is there already stays.
install_files() {
    local file place
    while IFS= read -r file; do
        place=${2:-}/$file
        if cmp -s "$1/$file" "$place" && [ "$(stat -c %a "$place")" = 644 ]; then continue; fi
        # Readable to the server, whatever the umask.
        (umask 022 && mkdir -p "${place%/*}")
        install -m 644 "$1/$file" "$place.new"
        mv -f "$place.new" "$place"
    done < <(for kind in so sql control; do find "$1" -type f -name "*.$kind" -printf '%P\n'; done)
}

source_stamp() {
    "$1" --version --configure --pkglibdir
    in_root find Cargo.toml Cargo.lock idempotency.control src sql -type f -exec sha256sum {} + | sort -k 2
}

in_root() { (cd "$ROOT" && "$@" 9>&-); }

# pgrx_home MAJOR PG_CONFIG: a pgrx home of our own, so that the user's ~/.pgrx, if there is one, stays as it is. Cargo
# makes the bindings anew when its configuration is newer than they are. So that is touched only where the headers are
# others: it names a link to pg_config, which may lead to another copy of the same server.
pgrx_home() {
    local config
    export PGRX_HOME=$TARGET/pgrx/$1
    mkdir -p "$PGRX_HOME"
    ln -sfn "$(realpath -s "$2")" "$PGRX_HOME/pg_config"
    config=$(printf '[configs]\npg%s = "%s"\n# headers: %s' "$1" "$PGRX_HOME/pg_config" "$(headers_sum "$2")")
    if [ "$(cat "$PGRX_HOME/config.toml" 2>/dev/null)" != "$config" ]; then say "$config" >"$PGRX_HOME/config.toml"; fi
}
headers_sum() {
    { "$1" --version --configure && find "$("$1" --includedir-server)" -type f -print0 | sort -z | xargs -0 cat; } | cksum
}
