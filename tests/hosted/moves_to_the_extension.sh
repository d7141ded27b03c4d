#!/usr/bin/env bash
# What was recorded without the extension is dumped, loaded under CREATE EXTENSION, and every key is replayed: no effect
# runs again, each reply is the first one, and what was refused is refused.
set -euo pipefail
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd -P)
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/common.sh"
as() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -v VERBOSITY=sqlstate "$@" 2>&1; }
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT

for name in hosted extended; do
    as -d postgres -c "CREATE DATABASE $name TEMPLATE template0"
    as -d $name -c 'CREATE SCHEMA idempotency' -c 'CREATE TABLE sale (request jsonb)' \
        -c "CREATE FUNCTION sell(request jsonb) RETURNS jsonb LANGUAGE sql AS 'INSERT INTO public.sale VALUES (\$1) RETURNING jsonb_build_object(''sold'', \$1)'"
done
PGOPTIONS='-c search_path=idempotency' "$PSQL" -X -q -1 -d hosted -f "$ROOT/sql/hosted/idempotency.sql" >/dev/null
as -d extended -c 'CREATE EXTENSION idempotency SCHEMA idempotency'

# The same calls make the records and replay them.
cat >"$WORK/calls.sql" <<'SQL'
SET search_path = public, idempotency;
SELECT md5(string_agg(r.response::text, ',' ORDER BY n)) FROM generate_series(1, 2000) AS n, debit_request(1 + n % 10, 'debit ' || n, n) AS r;
SELECT md5(string_agg(r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 2000) AS n, run_once('shop', 'sell:v1', 'é ' || n, jsonb_build_object('n', n, 'x', 1e400, 'a', ARRAY[n, NULL]), 'public.sell(jsonb)', 201) AS r;
SELECT md5(string_agg(r.state || r.http_status || r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 100) AS n, reserve_request('shop', 'quote:v1', n::text, '{}') AS o,
       LATERAL (SELECT f.* FROM refuse_request('shop', 'quote:v1', n::text, to_jsonb(n), 409) AS f WHERE o.state = 'acquired'
                UNION ALL SELECT o.* WHERE o.state <> 'acquired') AS r;
SELECT count(*) FROM generate_series(1, 500) AS n WHERE consume_once('ledger', md5(n::text)::uuid, 1, n, to_jsonb(n)) IS NULL;
SELECT string_agg(DISTINCT verdict, ',') FROM accept_messages('mailer', ARRAY(SELECT 'm-' || n FROM generate_series(1, 1000) AS n), ARRAY(SELECT to_jsonb(n) FROM generate_series(1, 1000) AS n));
SELECT state FROM abandon_request('1', 'debit:v1', 'given up');
SELECT state FROM abandon_request('shop', 'sell:v1', 'given up');
SELECT state FROM abandon_request('mailer', 'accept:v1', 'given up');
SELECT (SELECT count(*) FROM public.sale), (SELECT sum(balance) FROM account);
SQL
as -d hosted -c 'INSERT INTO idempotency.account SELECT n, 1000000 FROM generate_series(1, 10) AS n'
as -d hosted -f "$WORK/calls.sql" >"$WORK/first"
as -d hosted -f "$WORK/calls.sql" >"$WORK/retried"

# As docs/hosted.md has it: the data of the tables, and nothing else of the schema.
"$CLUSTER_BIN/pg_dump" -d hosted --data-only -t 'idempotency.*' -t public.sale -f "$WORK/data.sql"
as -d extended -1 -f "$WORK/data.sql" >/dev/null
as -d extended -f "$WORK/calls.sql" >"$WORK/moved"
diff "$WORK/retried" "$WORK/moved" || die "the extension answers otherwise"
diff <(sed -n '1,3p;6,$p' "$WORK/first") <(sed -n '1,3p;6,$p' "$WORK/moved") || die "a retry is not answered with the first reply"
is_free=$(as -d extended -c "SELECT state, replayed FROM idempotency.run_once('shop', 'sell:v1', 'new', '{}', 'public.sell(jsonb)')")
[ "$is_free" = 'completed|f' ] || die "a new key: $is_free"
for refused in "debit_once(1, 'given up', 1)" "debit_once(1, 'debit 10', 11)" "run_once('shop', 'sell:v1', 'given up', '{}', 'public.sell(jsonb)')"; do
    [ "$(as -d extended -c "SELECT idempotency.$refused" || true)" = 'ERROR:  22023' ] || die "not refused: $refused"
done
say "ok: $(as -d extended -c 'SELECT count(*) FROM idempotency.idempotency_keys') keys moved"
