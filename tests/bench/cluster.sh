#!/usr/bin/env bash
# Sets up three Citus nodes as docs/citus.md describes, and creates the benchmark's role and baseline tables.
. tests/cluster/nodes.sh
join_nodes "${WORKERS[@]:0:2}"
create_extension
distribute
run <<'SQL'
CREATE ROLE bench LOGIN;
CREATE SCHEMA bare;
CREATE TABLE bare.account (LIKE idempotency.account INCLUDING ALL);
SELECT create_distributed_table('bare.account', 'account_id', shard_count => 8);
CREATE TABLE bare.purchase (tenant_id bigint);
SELECT create_distributed_table('bare.purchase', 'tenant_id', colocate_with => 'none');
GRANT INSERT ON bare.purchase TO bench;
GRANT USAGE ON SCHEMA bare TO bench;
GRANT SELECT, UPDATE ON bare.account TO bench;
SQL
as_keeper -c "SELECT grant_idempotency('bench', 'use', scopes => '{*}')"
