#!/usr/bin/env bash
# The steps of docs/production.md work in both editions, for an owner who is not a superuser.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

# blocks LANGUAGE [PATTERN]: prints the page's blocks in that language that match PATTERN.
blocks() {
    awk -v fence="\`\`\`$1" -v pattern="${2:-}" '/^```/ { if (inside && block ~ pattern) printf "%s", block; inside = $0 == fence; block = ""; next }
        inside { block = block $0 "\n" }' "$ROOT/docs/production.md"
}
alerts() { blocks sql idempotency_attention | as tenant | cut -d '|' -f 1 | sort | paste -sd ' ' -; }
request() { output webapp -c "SELECT replayed FROM idempotency.run_sql_once('ada', 'http:v1', '$1', '{}', 'SELECT 1')"; }

as postgres -c 'ALTER ROLE tenant CREATEROLE'
for edition in sql_edition extension; do
    new_database $edition
    as tenant -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
    if [ $edition = extension ]; then as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; else is 'it installs' "$(install)" ''; fi
    blocks sql | as tenant >"$WORK/steps" || die "$edition: $(cat "$WORK/steps")"
    is "$edition: the application has access" "$(request old) $(request recent)" 'f f'
    is '  the provider secret exists' "$(output tenant -c 'SELECT idempotency.create_provider_secret()')" f
    as webapp -c "SELECT FROM idempotency.begin_attempt('ada', 'http:v1', 'crashed', '{}')"
    is '  nothing raises the alert' "$(alerts)" ''

    as tenant -c "UPDATE idempotency.idempotency_record SET completed_at = now() - interval '10 days' WHERE request_key = 'old'" \
        -c "UPDATE idempotency.idempotency_record SET lease_until = now() - interval '1 hour' WHERE request_key = 'crashed'"
    is '  a missed purge and a crashed request do' "$(alerts)" 'purge stale'

    # The crontab's command, without its five time fields, and connected to this database.
    job=$(blocks crontab | cut -d ' ' -f 6- | sed -E "s|postgresql://[^ ]+|postgresql://tenant@/$edition|")
    PATH=$(dirname "$PSQL"):$PATH sh -c "$job"
    is '  the scheduled command purges only the expired key' "$(alerts) $(request old) $(request recent)" 'stale f t'
    as postgres -d postgres -c "DROP DATABASE $edition" -c 'DROP ROLE webapp, jobs'
done
