#!/usr/bin/env bash
# distribute_idempotency() creates the provider secret, and a dump that is loaded later replaces it.
. tests/cluster/nodes.sh
create_cluster
secrets() { on_every_node -c 'SELECT secret FROM idempotency_provider_secret' | tally; }

# Dumps an undistributed installation that has one attempt in progress.
provider_key="SELECT provider_key FROM begin_attempt('s', 'call:v1', 'k', '1', '1 hour', md5('')::uuid)"
dumped_key=$(run -c "$provider_key")
dumped_secret=$(run -c 'SELECT secret FROM idempotency_provider_secret')
"$CLUSTER_BIN/pg_dump" --data-only --schema idempotency --extension idempotency --file "$WORK/dump"

setup -c 'DROP EXTENSION idempotency'
create_extension
distribute
before=$(secrets)
check_match 'all 4 nodes have the same new secret' '^4 [0-9a-f-]+$' "$before"
distribute
check 'create_provider_secret() creates no second secret' f "$(as_keeper -c 'SELECT create_provider_secret()')"
check 'a second distribution keeps the secret' "$before" "$(secrets)"

# Creating the secret during the first attempt would write to every node.
down=$(worker_without idempotency_record t)
stop_node "$down"
check 'the first attempt does not need every node' acquired "$(run -c "SELECT state FROM begin_attempt('t', 'call:v1', 'k', '1')")"
start_node "$down"

setup -f "$WORK/dump"
check "all 4 nodes have the loaded dump's secret" "4 $dumped_secret" "$(secrets)"
check 'the dumped attempt keeps its provider key' "$dumped_key" "$(run -c "$provider_key")"
