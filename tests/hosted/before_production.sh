#!/usr/bin/env bash
# The steps of docs/production.md and docs/monitoring.md work in both editions, for an owner who is not a superuser.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

# blocks LANGUAGE [PATTERN]: prints the pages' blocks in that language that match PATTERN.
blocks() {
    awk -v fence="\`\`\`$1" -v pattern="${2:-}" '/^```/ { if (inside && block ~ pattern) printf "%s", block; inside = $0 == fence; block = ""; next }
        inside { block = block $0 "\n" }' "$ROOT/docs/production.md" "$ROOT/docs/monitoring.md"
}
alerts() { blocks sql IdempotencyPurgeSlow | as jobs | sed 's/^Idempotency//; s/|.*//' | sort | paste -sd ' ' -; }
request() { output webapp -c "SELECT replayed FROM idempotency.run_sql_once('ada', 'http:v1', '$1', '{}', 'SELECT 1')"; }
debit() { output webapp -c "SELECT replayed FROM idempotency.debit_request(1, '$1', 10)"; }
states() { output tenant -c "SELECT state FROM idempotency.idempotency_keys WHERE operation = '$1' ORDER BY 1"; }

as postgres -c 'ALTER ROLE tenant CREATEROLE'
for edition in sql_edition extension; do
    new_database $edition
    as tenant -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
    if [ $edition = extension ]; then as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; else is 'it installs' "$(install)" ''; fi
    blocks sql | as tenant >"$WORK/steps" || die "$edition: $(cat "$WORK/steps")"
    is "$edition: the application has access" "$(request old) $(request recent)" 'f f'
    is '  the provider secret exists' "$(output tenant -c 'SELECT idempotency.create_provider_secret()')" f
    as webapp -c "SELECT FROM idempotency.begin_attempt('ada', 'http:v1', 'crashed', '{}')"
    as webapp -c "SELECT FROM idempotency.begin_attempt('ada', 'app:v1', 'failed', '{}')"
    as tenant -c 'INSERT INTO idempotency.account VALUES (1, 100)'
    is '  the application can debit' "$(debit aged) $(debit recent)" 'f f'
    as webapp -c "SELECT FROM idempotency.consume_once('billing', gen_random_uuid(), 1, 10), idempotency.accept_message('billing', 'aged')"
    is '  nothing raises the alert' "$(alerts)" ''

    as tenant -c "UPDATE idempotency.idempotency_record SET completed_at = now() - interval '10 days' WHERE request_key = 'old'" \
        -c "UPDATE idempotency.idempotency_record SET lease_until = now() - interval '1 hour' WHERE request_key = 'crashed'" \
        -c "UPDATE idempotency.idempotency_record SET lease_until = now() - interval '1 hour' WHERE request_key = 'failed'"
    is '  a missed purge and a crashed request do, unless nobody reconciles it' "$(alerts)" 'AttemptOverdue PurgeSlow'

    as tenant -c "UPDATE idempotency.idempotency_record SET lease_until = now() - interval '8 days' WHERE request_key = 'failed'" \
        -c "UPDATE idempotency.request_result SET created_at = now() - interval '91 days' WHERE request_key = 'aged'" \
        -c "UPDATE idempotency.processed_message SET processed_at = now() - interval '91 days'" \
        -c "UPDATE idempotency.accepted_message SET accepted_at = now() - interval '91 days'"

    # The crontab's variable and command, without the five time fields, and connected to this database.
    job=$(blocks crontab | sed -E "s|^[*]([^ ]* ){5}||; s|postgresql://[^ ]+|postgresql://jobs@/$edition|")
    PATH=$(dirname "$PSQL"):$PATH sh -c "$job"
    is '  the scheduled command purges the expired key' "$(alerts) $(request old) $(request recent)" 'AttemptOverdue f t'
    is '  and the failed request without reconciliation' "$(states app:v1)" ''
    is '  and the old messages' "$(states consume:v1)$(states accept:v1)" ''
    is '  a late retry of the purged debit is rejected' "$(debit aged) $(debit recent)" '22023 t'
    as postgres -d postgres -c "DROP DATABASE $edition" -c 'DROP ROLE webapp, jobs'
done
