# shellcheck shell=bash
# ---- harness: the harness's own checks ----------------------------------------------------------
#
# Scripts of tests/harness/checks, on made-up folders and stubs: none needs a server. They are the same
# for every version, and run with the first one of a run.

tier_harness_files() {
    if [ "$MAJOR" = "${VERSIONS[0]}" ]; then in_dir tests/harness/checks '*.sh' | grep -vx helpers; fi
}
tier_harness() {
    local name
    for name in "${FILES[@]}"; do run_test "$name" bash "$ROOT/tests/harness/checks/$name.sh" || true; done
}

# What the stress program decides by itself: when a run hangs. A build of its own, which takes longer than all checks.
tier_stress_tests_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then say stress_program; fi; }
tier_stress_tests() {
    run_test stress_program in_root cargo test --release --quiet --locked --manifest-path tests/stress/Cargo.toml \
        --target-dir "$TARGET/stress" || true
}
