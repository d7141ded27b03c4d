# shellcheck shell=bash
# What is set here is used by the scripts that source this file.
# shellcheck disable=SC2034
# ---- upgrade: what earlier releases left, on today's extension ----------------------------------
#
# A folder of tests/upgrade is an earlier release: each script there is run for each of them, with a server of its
# own, whose installation is a copy too: a script may install a release into it, and nobody else sees that.
# A folder without an install script has nothing but a dump, which is restored.
#
#   RELEASE            the folder of the release
#   TODAY              the pg_config of the server with today's extension
#   INSTALLATION       the pg_config of the copy, which has no file of the extension
#   LATER              that of the server to upgrade to: 18 where this run has installed today's extension there too, else the copy
#   RELEASED_LIBRARY   the release's own library; where it could not be built, why

tier_upgrade_files() {
    local folder script
    for folder in "$ROOT"/tests/upgrade/*/; do
        for script in "$ROOT"/tests/upgrade/*.sh; do
            case $(basename "$script" .sh) in
            helpers) continue ;;
            restore_dump) ;;
            *) if ! compgen -G "$folder/idempotency--*.sql" >/dev/null; then continue; fi ;;
            esac
            say "$(basename "$folder")/$(basename "$script" .sh)"
        done
    done
}
tier_upgrade() {
    local name library later copy=$SERVERS/upgrade/$MAJOR
    on_exit rm -rf "$copy"
    copy_installation "$copy"
    later=$INSTALLATION
    if [ "$MAJOR" != 18 ] && [ "${VERSIONS[0]}" = 18 ]; then later=$(server_pg_config 18); fi
    for name in "${FILES[@]}"; do
        library=""
        if [[ $name =~ /(live_sessions|preloaded)$ ]]; then library=$(locked released released_library "${name%/*}"); fi
        KEEP_SERVER_LOG=upgrade-${name//\//-}-$MAJOR
        rm -f "$("$INSTALLATION" --pkglibdir)"/idempotency* "$("$INSTALLATION" --sharedir)"/extension/idempotency*
        cluster_start "$INSTALLATION"
        RELEASE=$ROOT/tests/upgrade/${name%/*} TODAY=$PG_CONFIG INSTALLATION=$INSTALLATION LATER=$later \
            RELEASED_LIBRARY=$library run_test "$name" bash "$ROOT/tests/upgrade/${name##*/}.sh" || server_log_tail 0
        if cluster_alarms >"$OUT/$name/alarms"; then
            head -n 20 "$OUT/$name/alarms"
            failed "$name: server log"
        fi
        cluster_stop
    done
    rm -rf "$copy"
}

# released_library RELEASE: prints where the library is that its commit makes, built once a server. Of all that it needs
# the builds of today's library are taken, so that one crate is compiled.
released_library() {
    local folder=$TARGET/released/$1 name=released_${1//./_} commit library
    commit=$(cat "$ROOT/tests/upgrade/$1/commit")
    library=$folder/$("$PG_CONFIG" --version --configure --pkglibdir | cksum | cut -d' ' -f1).so
    if [ ! -e "$library" ]; then
        # A shallow clone has it not yet.
        if ! released_git cat-file -e "$commit^{tree}" 2>/dev/null &&
            ! released_git fetch --quiet --depth 1 origin "$commit" 2>/dev/null; then
            say "this clone has no commit $commit, nor has its origin"
            return
        fi
        say "  building the library of $1" >&3
        rm -rf "$folder/source"
        mkdir -p "$folder/source"
        released_git archive "$commit" src sql | tar -x -C "$folder/source"
        cp "$ROOT"/Cargo.{toml,lock} "$folder/source"
        # A distinct name keeps Cargo from confusing it with today's library or another release's.
        sed -i 's/^\[lib\]$/&\nname = "'"$name"'"/' "$folder/source/Cargo.toml"
        pgrx_home "$MAJOR" "$PG_CONFIG"
        logged "released-$1-$MAJOR" in_root cargo rustc --lib --crate-type cdylib --locked --no-default-features \
            --features "pg$MAJOR" --manifest-path "$folder/source/Cargo.toml" --target-dir "$TARGET"
        cp "$TARGET/debug/lib$name.so" "$library"
    fi
    say "$library"
}
# In a container the clone may be another user's.
released_git() { git -c safe.directory="$ROOT" -C "$ROOT" "$@"; }
