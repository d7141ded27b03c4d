#!/usr/bin/env bash
# Grants and revocations reach all nodes, by role name and in one transaction.
. tests/cluster/nodes.sh
create_cluster
distribute
setup -c 'INSERT INTO account VALUES (1, 1000), (2, 1000)' -c 'CREATE ROLE "Shop app" LOGIN'
role="'\"Shop app\"'"
oid="SELECT to_regrole($role)::oid"
check "the role's OID differs on a worker" t "$(run -c "$oid <> $(on_worker -c "$oid")")"

# debits ACCOUNT and debit_errors ACCOUNT debit through every node as that role. They print the state or the SQLSTATE,
# once if all nodes agree. 42501 is insufficient_privilege.
debit_sql() { echo "SELECT state FROM debit_request($1, 'k', 1)"; }
debits() { PGUSER='Shop app' on_every_node -c "$(debit_sql "$1")" | uniq; }
debit_errors() { for node in "${NODES[@]}"; do PGUSER='Shop app' sqlstate_of on "$node" -c "$(debit_sql "$1")"; done | uniq; }
grant_sql() { echo "SELECT grant_idempotency($role, 'use', $1)"; }
export PGUSER=keeper

setup -c BEGIN -c "$(grant_sql "'{1}'")" -c ROLLBACK
check 'a rolled-back grant reaches no node' 42501 "$(debit_errors 1)"
setup -c "$(grant_sql "'{1}'")"
check 'a grant reaches all nodes' completed "$(debits 1)"
check 'a grant covers only its scope' 42501 "$(debit_errors 2)"
PGUSER=postgres on_worker -c 'SET ROLE keeper' -c "$(grant_sql "'{2}'")"
check "a worker's grant reaches all nodes" completed "$(debits 2)"
check 'a new grant replaces the old one' 42501 "$(debit_errors 1)"
setup -c 'SELECT idempotency_sync_grants()'
PGUSER=postgres setup -c 'SELECT idempotency_sync_owner()'
check 'a grant survives restoring the privileges' completed "$(debits 2)"

# The role's scope now comes from a setting of its session.
setup -c "$(grant_sql "scope_setting => 'app.tenant'")"
check "the setting's scope is allowed" completed "$(PGOPTIONS='-c app.tenant=1' debits 1)"
check 'another scope is denied' 42501 "$(PGOPTIONS='-c app.tenant=1' debit_errors 2)"
check 'a session without the setting is denied' 42501 "$(debit_errors 1)"
check 'SET LOCAL sets the scope' completed "$(PGUSER='Shop app' run -c BEGIN -c 'SET LOCAL app.tenant = 2' -c "$(debit_sql 2)")"

revoke="SELECT revoke_idempotency($role)"
# The coordinator's count comes first.
grants_per_node() { on_every_node -c 'SELECT count(*) FROM idempotency_grant' | xargs; }
stop_node "${WORKERS[0]}"
check 'a revocation fails to connect while a node is down' 08006 "$(sqlstate_of run -c "$revoke")"
start_node "${WORKERS[0]}"
check 'the failed revocation changes no node' '1 1 1 1' "$(grants_per_node)"
check_match 'without DDL propagation, a revocation fails' 'cannot change grants while citus.enable_ddl_propagation is off' \
    "$(fails run -c 'SET citus.enable_ddl_propagation = off' -c "$revoke")"
setup -c "SELECT run_command_on_workers(\$\$DO \$do\$ BEGIN SET LOCAL citus.enable_ddl_propagation = off;
    PERFORM idempotency.revoke_idempotency($role); END \$do\$ \$\$)"
check 'a command that names its nodes revokes on those nodes' '1 0 0 0' "$(grants_per_node)"
setup -c "$revoke"
check 'a revocation reaches all nodes' '0 0 0 0' "$(grants_per_node)"
check 'no privilege remains to prevent DROP ROLE' '' "$(PGUSER=postgres run -c 'DROP ROLE "Shop app"')"

# A grant includes USAGE on the schema only if the schema has nothing but the extension and its shards.
setup -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
has_usage() { on_every_node -c "SELECT has_schema_privilege('app', 'idempotency', 'USAGE')" | uniq; }
grant="SELECT grant_idempotency('app', 'use', '{*}')"
check "a worker's grant does not warn about shards" '' "$(on_worker -c "$grant")"
check 'the grant gives USAGE on all nodes' t "$(has_usage)"
setup -c 'REVOKE USAGE ON SCHEMA idempotency FROM app' -c 'CREATE FUNCTION idempotency.other() RETURNS int RETURN 1'
check_match 'a grant warns if the schema has another object' 'lacks USAGE' "$(run -c "$grant")"
check 'a grant that warns gives USAGE on no node' f "$(has_usage)"

check 'the owner of distributed tables cannot be set' 55000 \
    "$(PGUSER=postgres sqlstate_of run -c "SELECT idempotency_set_owner('app')")"

export PGUSER=postgres
setup -c 'CREATE ROLE heir LOGIN' -c 'REASSIGN OWNED BY keeper TO heir'
check_match 'a new owner of distributed tables is reported without a statement' '^heir owns the tables.* on Citus\|$' \
    "$(run -c 'SELECT problem, next_statement FROM verify_idempotency()')"
on_every_node -o /dev/null -c 'SELECT idempotency_sync_owner()'
check "the manual's steps give the new owner access" '' "$(PGUSER=heir run -c 'SELECT * FROM verify_idempotency()')"
