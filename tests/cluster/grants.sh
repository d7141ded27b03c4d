#!/usr/bin/env bash
# Grants and revocations reach all nodes, by role name and in one transaction.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
A=${WORKERS[0]}
setup -c 'INSERT INTO account VALUES (1, 1000), (2, 1000)' -c 'CREATE ROLE "Shop app" LOGIN'
check 'the role has another OID on a worker' f "$(run -c "SELECT to_regrole('\"Shop app\"')::oid = $(on "$A" -c "SELECT oid FROM pg_roles WHERE rolname = 'Shop app'")")"
# debits ACCOUNT [OPTIONS]: debits through every node, and prints the state or SQLSTATE (once if all nodes agree).
debits() {
    for node in "${NODES[@]}"; do
        PGUSER='Shop app' PGOPTIONS=${2:-} state_of "$node" "SELECT state FROM debit_request($1, 'k', 1)"
    done | uniq
}
grant() { printf "SELECT grant_idempotency('\"Shop app\"', 'use', %s)" "$1"; }
revoke="SELECT revoke_idempotency('\"Shop app\"')"
export PGUSER=keeper

setup -c BEGIN -c "$(grant "'{1}'")" -c ROLLBACK
check 'a grant that is rolled back reaches no node' 42501 "$(debits 1)"
setup -c "$(grant "'{1}'")"
check 'a grant reaches all nodes' 'completed 42501' "$(debits 1) $(debits 2)"
PGUSER=postgres on "$A" -c 'SET ROLE keeper' -c "$(grant "'{2}'")" >/dev/null
check '  from a worker too' '42501 completed' "$(debits 1) $(debits 2)"
setup -c 'SELECT idempotency_sync_grants()'
PGUSER=postgres setup -c 'SELECT idempotency_sync_owner()'
check '  and survives restoring the privileges' completed "$(debits 2)"

setup -c "$(grant "scope_setting => 'app.tenant'")"
check 'a scope_setting grant works outside a transaction block' 'completed 42501 42501' \
    "$(debits 1 '-c app.tenant=1') $(debits 2 '-c app.tenant=1') $(debits 1)"
check '  and with SET LOCAL' completed "$(PGUSER='Shop app' run -c BEGIN -c 'SET LOCAL app.tenant = 2' -c "SELECT state FROM debit_request(2, 'k', 1)")"

grants() { on_every_node -c 'SELECT count(*) FROM idempotency_grant' | xargs; }
ctl "$A" stop -m fast -w
check 'a revocation fails while a node is down' 08006 "$(state_of "${NODES[0]}" "$revoke")"
start "$A"
check '  and changes nothing' '1 1 1 1' "$(grants)"
setup -c 'SET citus.enable_ddl_propagation = off' -c "$revoke"
check 'without DDL propagation it is local' '0 1 1 1' "$(grants)"
setup -c "$revoke"
check 'otherwise it reaches all nodes' '0 0 0 0' "$(grants)"
check '  and leaves no privilege' '' "$(PGUSER=postgres run -c 'DROP ROLE "Shop app"')"

setup -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
usage() { on_every_node -c "SELECT has_schema_privilege('app', 'idempotency', 'USAGE')" | xargs; }
check 'a grant from a worker does not warn about the shards in the schema' '' \
    "$(on "$A" -c "SELECT grant_idempotency('app', 'use', '{*}')")"
check '  and gives USAGE on all nodes' 't t t t' "$(usage)"
setup -c 'REVOKE USAGE ON SCHEMA idempotency FROM app' -c 'CREATE FUNCTION idempotency.other() RETURNS int RETURN 1'
check_match 'with another object in the schema, it warns' 'lacks USAGE' \
    "$(run -c "SELECT grant_idempotency('app', 'use', '{*}')")"
check '  and gives none' 'f f f f' "$(usage)"
check 'the owner of distributed tables cannot be set' 55000 \
    "$(PGUSER=postgres state_of "${NODES[0]}" "SELECT idempotency_set_owner('app')")"
echo ok
