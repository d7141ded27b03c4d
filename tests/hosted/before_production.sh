#!/usr/bin/env bash
# The steps of docs/production.md and docs/monitoring.md work in both editions, for an owner who is not a superuser.
# Their SQL creates the roles webapp and jobs, and sets the retentions.
. tests/hosted/lib/checks.sh
unset PGOPTIONS
# The pages set these retentions, and raise an alert if the purge is late by PURGE_ALERT_DAYS.
ROUTE_RETENTION_DAYS=7 DEBIT_RETENTION_DAYS=90 MESSAGE_RETENTION_DAYS=90 PURGE_ALERT_DAYS=2
# older_than DAYS: prints an SQL expression for a time that is one day more than DAYS ago.
older_than() { say "now() - interval '$(($1 + 1)) days'"; }

# blocks LANGUAGE [PATTERN]: prints the pages' code blocks in that language that match PATTERN.
blocks() {
    awk -v fence="\`\`\`$1" -v pattern="${2:-}" '
        /^```/ { if (inside && block ~ pattern) printf "%s", block; inside = $0 == fence; block = ""; next }
        inside { block = block $0 "\n" }' docs/production.md docs/monitoring.md
}
# Runs the manual's monitoring query, and prints the names of the alerts.
alerts() { blocks sql IdempotencyPurgeSlow | run -U jobs | cut -d '|' -f 1 | sort | xargs; }
request() { named run -U webapp -c "SELECT replayed FROM idempotency.run_sql_once('ada', 'http:v1', '$1', '{}', 'SELECT 1')"; }
debit() { named run -U webapp -c "SELECT replayed FROM idempotency.debit_request(1, '$1', 10)" "${@:2}"; }
keys_of() { run -c "SELECT request_key FROM idempotency.idempotency_keys WHERE operation = '$1'"; }

run -U postgres -c 'ALTER ROLE tenant CREATEROLE'
for edition in sql extension; do
    tenant_database $edition
    run -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
    install_edition $edition
    blocks sql | run
    check "$edition: the provider secret already exists" f "$(run -c 'SELECT idempotency.create_provider_secret()')"

    # The application stores requests, debits and messages, and leaves two attempts unfinished.
    run -c 'INSERT INTO idempotency.account VALUES (1, 100)'
    for key in old recent; do
        check "$edition: the application runs the $key request" replayed=f "$(request $key)"
        check "$edition: the application runs the $key debit" replayed=f "$(debit $key)"
    done
    run -U webapp -c "SELECT FROM idempotency.begin_attempt('ada', 'http:v1', 'crashed', '{}')" \
        -c "SELECT FROM idempotency.begin_attempt('ada', 'app:v1', 'failed', '{}')" \
        -c "SELECT FROM idempotency.consume_once('billing', gen_random_uuid(), 1, 10)" \
        -c "SELECT FROM idempotency.accept_message('billing', 'old')"
    check "$edition: new records raise no alert" '' "$(alerts)"

    # The old request and both leases expire. app:v1 is not reconciled, so its attempt must raise no alert.
    run -c "SET search_path = idempotency;
        UPDATE idempotency_record SET completed_at = $(older_than $((ROUTE_RETENTION_DAYS + PURGE_ALERT_DAYS)))
         WHERE request_key = 'old';
        UPDATE idempotency_record SET lease_until = now() - interval '1 hour' WHERE request_key IN ('crashed', 'failed')"
    check "$edition: a crash and a missed purge raise alerts" 'IdempotencyAttemptOverdue IdempotencyPurgeSlow' "$(alerts)"

    # The attempt of app:v1, the old debit and the messages outlive their retentions, and the cron job runs.
    run -c "SET search_path = idempotency;
        UPDATE idempotency_record SET lease_until = $(older_than "$ROUTE_RETENTION_DAYS") WHERE request_key = 'failed';
        UPDATE request_result SET created_at = $(older_than "$DEBIT_RETENTION_DAYS") WHERE request_key = 'old';
        UPDATE processed_message SET processed_at = $(older_than "$MESSAGE_RETENTION_DAYS");
        UPDATE accepted_message SET accepted_at = $(older_than "$MESSAGE_RETENTION_DAYS")"
    # The crontab's variable and command, without the five time fields, and connected to this database.
    job=$(blocks crontab | sed -E "s|^[*]([^ ]* ){5}||; s|postgresql://[^ ]+|postgresql://jobs@/$edition|")
    PATH=$(dirname "$PSQL"):$PATH sh -c "$job"
    check "$edition: the job clears only the purge alert" IdempotencyAttemptOverdue "$(alerts)"
    check "$edition: the purged request runs again" replayed=f "$(request old)"
    check "$edition: recent keys are replayed" 'replayed=t replayed=t' "$(request recent) $(debit recent)"
    check "$edition: the attempt without reconciliation is purged" '' "$(keys_of app:v1)"
    check "$edition: the messages are purged" '' "$(keys_of consume:v1; keys_of accept:v1)"
    check "$edition: a retry of the purged debit is rejected as invalid" 22023 "$(sqlstate_of debit old)"
    run -U postgres -d postgres -c "DROP DATABASE $edition" -c 'DROP ROLE webapp, jobs'
done
