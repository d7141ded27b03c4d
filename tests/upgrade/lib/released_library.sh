# shellcheck shell=bash
# released_library RELEASE: builds the library from the release's commit, once per server, and prints its path,
# or why it cannot be built. It reuses the current build's dependencies, so only one crate is compiled.
released_library() {
    local folder=$TARGET/released/$1 name=released_${1//./_} commit library script
    commit=$(cat "$ROOT/tests/upgrade/$1/commit")
    library=$folder/$("$PG_CONFIG" --version --configure --pkglibdir | cksum | cut -d' ' -f1).so
    if [ ! -e "$library" ]; then
        # A shallow clone may have to fetch the commit first.
        if ! released_git cat-file -e "$commit^{tree}" 2>/dev/null &&
            ! released_git fetch --quiet --depth 1 origin "$commit" 2>/dev/null; then
            say "this clone has no commit $commit, nor has its origin"
            return
        fi
        rm -rf "$folder/source"
        mkdir -p "$folder/source"
        released_git archive "$commit" | tar -x -C "$folder/source"
        cp "$ROOT"/Cargo.{toml,lock} "$folder/source"
        port_release "$commit" "$folder/source"
        # Distinct names keep Cargo from confusing the library and its build script with those of another release.
        # Releases before 0.14.0 call that script link.rs.
        for script in "$folder/source/scripts/"{link,build}.rs; do
            [ ! -e "$script" ] || cp "$script" "$folder/source/scripts/$name.rs"
        done
        sed -i "/^build = /s/build\.rs/$name.rs/" "$folder/source/Cargo.toml"
        sed -i 's/^\[lib\]$/&\nname = "'"$name"'"/' "$folder/source/Cargo.toml"
        use_bindings "$PG_CONFIG"
        logged "released-$1-$MAJOR" in_root cargo rustc --lib --crate-type cdylib --locked \
            --no-default-features --features "pg$MAJOR" --manifest-path "$folder/source/Cargo.toml" \
            --target-dir "$TARGET"
        cp "$TARGET/debug/lib$name.so" "$library"
    fi
    say "$library"
}
# port_release COMMIT DIRECTORY: keeps the release's edition of Rust, and adapts its source to the current dependencies.
port_release() {
    sed -i "s/^edition = .*/$(released_git show "$1:Cargo.toml" | grep '^edition = ')/" "$2/Cargo.toml"
    # Since sha2 0.11, a digest has no hexadecimal format.
    find "$2/src" -name '*.rs' -exec sed -i \
        's/format!("{:x}", hash.finalize())/hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()/' {} +
    # pgrx 0.20 has replaced these functions by translated C macros.
    find "$2/src" -name '*.rs' -exec sed -i -E 's/(pgrx::)?(pg_sys::)?check_for_interrupts!/pgrx::check_for_interrupts/
        s/(pgrx|pg_sys)::(varsize_any|set_varsize_4b|varatt_is_4b_u|heap_tuple_get_struct|HeapTupleHeaderGetXmin)\b/crate::pgrx_0_19::\2/g' {} +
    cp "$ROOT/tests/upgrade/lib/pgrx_0_19.rs" "$2/src"
    say 'mod pgrx_0_19;' >>"$2/src/lib.rs"
}
# In a container, another user may own the clone, which Git rejects by default.
released_git() { git -c safe.directory="$ROOT" -C "$ROOT" "$@"; }
