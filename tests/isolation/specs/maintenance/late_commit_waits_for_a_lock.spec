# A late COMMIT waits for a lock on idempotency_late_transaction, as during VACUUM FULL. Retention counts from the end of
# that wait.

teardown
{
    DELETE FROM accepted_message;
    DELETE FROM idempotency_late_transaction;
}

session caller
step c_call { BEGIN; SELECT accept_message('s', 'm'); SELECT FROM pg_sleep(1.1); }
step c_commit { COMMIT; }

session maintainer
step m_lock { BEGIN; LOCK idempotency_late_transaction; }
step m_commit { SELECT FROM set_config('t.unlocked_at', clock_timestamp()::text, false); COMMIT; }
step m_look { SELECT seen_at >= current_setting('t.unlocked_at')::timestamptz AS includes_wait FROM idempotency_late_transaction; }

permutation c_call m_lock c_commit m_commit m_look
