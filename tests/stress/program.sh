# shellcheck shell=bash
# Runs the stress program with the seed SEED.

# stress ARGUMENT...: uses the database PGDATABASE.
stress() {
    "$TARGET/stress/debug/stress" "$@" ${STRESS_CLIENTS:+--clients "$STRESS_CLIENTS"} --seed "$SEED" \
        --host "$PGHOST" --port "$PGPORT" --user "$PGUSER" --dbname "$PGDATABASE"
}

# stress_with_faults SECONDS FAULTS DESCRIPTOR: starts its own server, and also writes its progress to DESCRIPTOR.
stress_with_faults() {
    # shellcheck source=/dev/null
    . tests/stress/installation.sh
    start_faulty_server
    stress faults --seconds "$1" --faults "$2" | tee -p >(cat >&"$3")
    if cluster_alarms; then die 'the server log has alarms'; fi
}
