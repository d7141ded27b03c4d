# A call waits for its key, and executes after the holder rolls back. Its record has the time from before the wait, so
# its transaction is recorded as late, and retention counts from the commit.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION echo(jsonb) RETURNS jsonb RETURN $1;
    SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '[]', '1 hour', 'aaaaaaaa-0000-4000-8000-000000000000');
}
teardown
{
    DROP FUNCTION echo;
    DELETE FROM request_result;
    DELETE FROM accepted_message;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM idempotency_late_transaction;
    DELETE FROM account;
}

session holder
step h_begin { BEGIN; }
step h_debit { SELECT debit_once(1, 'k', 100); }
step h_accept { SELECT count(*) FROM unnest(ARRAY['message', 'messages', 'batch']) AS s, accept_messages(s, ARRAY['m']); }
step h_renew { SELECT state FROM renew_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step h_later { SELECT FROM pg_sleep(1.1); }
step h_rollback { ROLLBACK; }

# Each call has a separate session, so that all of them share one wait.
session debit
step w_debit { SELECT debit_once(1, 'k', 100); }
session message
step w_accept { SELECT accept_message('message', 'm'); }
session messages
step w_accept_many { SELECT verdict FROM accept_messages('messages', ARRAY['l', 'm']); }
session batch
step w_consume_batch { SELECT verdict FROM consume_batch('batch', ARRAY['m', 'n'], NULL, 'echo(jsonb)'); }
session attempt
step w_complete { SELECT state FROM complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1'); }

session oracle
step look
{
    SELECT r.name, bool_and((l.seen_at > r.made_at) IS TRUE) AS noted
      FROM (SELECT 'debit' AS name, xmin, created_at AS made_at FROM request_result
             UNION ALL SELECT subscriber, xmin, accepted_at FROM accepted_message
             UNION ALL SELECT 'attempt', xmin, completed_at FROM idempotency_record WHERE completed_at IS NOT NULL) AS r
      LEFT JOIN idempotency_late_transaction AS l ON l.transaction_id = r.xmin
     GROUP BY r.name ORDER BY r.name;
}

permutation h_begin h_debit h_accept h_renew w_debit w_accept w_accept_many w_consume_batch w_complete h_later h_rollback look
