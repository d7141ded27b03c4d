# shellcheck shell=bash
# ---- harness: the harness's own checks ----------------------------------------------------------
#
# Runs the scripts in tests/harness/checks, which use stubs and need no server. They do not depend on the PostgreSQL
# version, so they run only with the first version.

tier_harness_files() {
    if [ "$MAJOR" = "${VERSIONS[0]}" ]; then in_dir tests/harness/checks '*.sh' | grep -vx helpers; fi
}
tier_harness() {
    local name
    for name in "${FILES[@]}"; do run_test "$name" bash "$ROOT/tests/harness/checks/$name.sh" || true; done
}

# The stress program's unit tests. They are a separate tier because their build takes longer than all the checks above.
tier_stress_tests_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then say stress_program; fi; }
tier_stress_tests() {
    run_test stress_program in_root cargo test --release --quiet --locked --manifest-path tests/stress/Cargo.toml \
        --target-dir "$TARGET/stress" || true
}
