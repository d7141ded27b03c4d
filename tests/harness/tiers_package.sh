# shellcheck shell=bash
# The variables set here are used by the scripts that source this file.
# shellcheck disable=SC2034
# ---- package: installs a release in each way that the manual describes --------------------------
#
# Runs the scripts in tests/package. A release takes minutes to build, so they share one, built for the last selected
# PostgreSQL version. The scripts receive these variables:
#
#   SOURCE       a clone of the work tree in which 'make all' has built the release
#   PG_CONFIG    the server that it was built for, a copy that no other tier uses
#   OTHER_BUILD  the debug library that the other tiers use

tier_package_files() {
    if [ "$MAJOR" = "${VERSIONS[-1]}" ]; then in_dir tests/package '*.sh' | grep -vx helpers; fi
}
tier_package() {
    local name
    export SOURCE=$TARGET/package/idempotency
    OTHER_BUILD=$("$PG_CONFIG" --pkglibdir)/idempotency.so
    export OTHER_BUILD
    # Uses the same path in every run, because a different one would make pgrx regenerate its bindings.
    copy_installation "$SERVERS/package"
    export PG_CONFIG=$INSTALLATION
    rm -f "$("$PG_CONFIG" --pkglibdir)"/idempotency* "$("$PG_CONFIG" --sharedir)"/extension/idempotency*
    if ! package_clone >"$OUT/clone" 2>&1 || ! package_make >"$OUT/build" 2>&1; then
        failed "make, in a clone"
        tail -n 40 "$OUT/clone" "$OUT/build"
        return
    fi
    for name in "${FILES[@]}"; do
        run_test "$name" bash "$ROOT/tests/package/$name.sh" || true
    done
}

# Clones the work tree, including uncommitted changes, through a URL. Keeps the clone's build output from earlier runs.
package_clone() {
    local origin=$TARGET/package/origin.git commit
    # In a container, another user may own the tree, which Git rejects by default.
    export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0='*'
    export GIT_INDEX_FILE=$OUT/index
    git -C "$ROOT" add --all && commit=$(git -C "$ROOT" -c user.name=test -c user.email=test@localhost \
        commit-tree -m 'The sources as they are' "$(git -C "$ROOT" write-tree)") || return
    unset GIT_INDEX_FILE
    git init --quiet --bare --initial-branch main "$origin" &&
        git -C "$ROOT" push --quiet --force "file://$origin" "$commit:refs/heads/main" || return
    if [ ! -e "$SOURCE/.git" ]; then git clone --quiet "file://$origin" "$SOURCE" || return; fi
    git -C "$SOURCE" fetch --quiet origin main && git -C "$SOURCE" reset --quiet --hard FETCH_HEAD
}
package_make() { make -C "$SOURCE" PG_CONFIG="$PG_CONFIG" 9>&- </dev/null; }
