# The functions of a worker or an operator have no wait_timeout argument. While another transaction changes the attempt,
# they wait as long as the wait_timeout of its contract says. No other interval, and not the session, limits the wait.

setup
{
    DO $$ BEGIN
        PERFORM configure_operation('pay:v1', jsonb_build_object('wait_timeout', '0', 'lease', '1 hour', 'repeatable', true));
        PERFORM begin_attempt('s', 'pay:v1', 'k', '1', token => md5('')::uuid);
    END $$;
}

teardown { TRUNCATE idempotency_record, idempotency_attempt_history; }

session holder
setup { BEGIN; DO $$ BEGIN PERFORM checkpoint_attempt('s', 'pay:v1', 'k', md5('')::uuid, 'sent'); END $$; }
step commit { COMMIT; }

# The marker (*) gives the same output whether or not a call blocks for a moment before it fails.
session worker
setup { SET idempotency.wait_timeout = -1; }
step renew { SELECT state FROM renew_attempt('s', 'pay:v1', 'k', md5('')::uuid); }
step checkpoint { SELECT state FROM checkpoint_attempt('s', 'pay:v1', 'k', md5('')::uuid, 'paid'); }
step release { SELECT state FROM release_attempt('s', 'pay:v1', 'k', md5('')::uuid); }
step unknown { SELECT state FROM mark_attempt_unknown('s', 'pay:v1', 'k', md5('')::uuid); }
step complete { SELECT state FROM complete_attempt('s', 'pay:v1', 'k', md5('')::uuid, '1'); }
step fail { SELECT fail_attempt('s', 'pay:v1', 'k', md5('')::uuid); }
step reconcile { SELECT state FROM reconcile_attempt('s', 'pay:v1', 'k', 'refused', 'checked'); }
step unchanged { SELECT state, recovery_point FROM find_attempt('s', 'pay:v1', 'k'); }

permutation renew(*) checkpoint(*) release(*) unknown(*) complete(*) fail(*) reconcile(*) unchanged commit
