# shellcheck shell=bash
# Builds the release that the scripts in this folder share, and prints the variables that they receive:
#
#   SOURCE       a clone of the work tree, with its uncommitted changes, in which 'make all' has built the release
#   PG_CONFIG    the server that it was built for, a copy that no other tier uses
#   OTHER_BUILD  the debug library that the other tiers use
export SOURCE=$TARGET/package/idempotency OTHER_BUILD
OTHER_BUILD=$(installed_library "$PG_CONFIG")
# The same path in every run, because a different one could need new bindings.
copy_installation "$SERVERS/package"
PG_CONFIG=$INSTALLATION
remove_extension "$PG_CONFIG"
# In a container, another user may own the tree, which Git rejects by default.
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0='*'
# Optimizing takes minutes, and does not affect the installation.
if [ "${LONG:-}" != 1 ]; then export CARGO_PROFILE_RELEASE_OPT_LEVEL=0; fi

origin=$TARGET/package/origin.git
tree=$(export GIT_INDEX_FILE=$OUT/index && git add --all && git write-tree)
commit=$(git -c user.name=test -c user.email=test@localhost commit-tree -m 'The sources as they are' "$tree")
git init --quiet --bare --initial-branch main "$origin"
git push --quiet --force "file://$origin" "$commit:refs/heads/main"
# An existing clone keeps its build output.
[ -e "$SOURCE/.git" ] || git clone --quiet "file://$origin" "$SOURCE"
git -C "$SOURCE" fetch --quiet origin main
git -C "$SOURCE" reset --quiet --hard FETCH_HEAD
# Generating the bindings and optimizing their generator take minutes too. Cargo reads a parent folder's configuration.
rm -rf "$TARGET/package/.cargo"
if [ "${LONG:-}" != 1 ]; then
    mkdir -p "$SOURCE/target/pgrx" "$TARGET/package/.cargo"
    cp -aln "$TARGET/pgrx/bindings-$MAJOR-"* "$SOURCE/target/pgrx"
    printf 'profile.release.package.%s.opt-level = 0\n' pgrx-c-macros proc-macro2 >"$TARGET/package/.cargo/config.toml"
fi
make -C "$SOURCE" PG_CONFIG="$PG_CONFIG"
declare -p SOURCE PG_CONFIG OTHER_BUILD "${!GIT_CONFIG_@}" "${!CARGO_PROFILE_@}"
