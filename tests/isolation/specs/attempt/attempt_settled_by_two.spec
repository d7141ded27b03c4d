# Two operators, or an operator and the late worker, settle the same attempt concurrently. The first to commit wins, and
# a conflicting second call fails.

setup
{
    SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '[]', '1 microsecond', 'aaaaaaaa-0000-4000-8000-000000000000');
    SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '[]');
    CREATE VIEW total AS SELECT state, response, token IS NOT NULL AS token FROM idempotency_record;
}
teardown
{
    DROP VIEW total;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
}

session first
step f_begin { BEGIN; }
step f_retry { SELECT state FROM reconcile_attempt('s', 'charge:v1', 'k', 'retry', 'not there'); }
step f_completed { SELECT state FROM reconcile_attempt('s', 'charge:v1', 'k', 'completed', 'there', '1'); }
step f_commit { COMMIT; }
step f_rollback { ROLLBACK; }

session second
step s_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step s_completed { SELECT state FROM reconcile_attempt('s', 'charge:v1', 'k', 'completed', 'there', '1'); }
step s_refused { SELECT state FROM reconcile_attempt('s', 'charge:v1', 'k', 'refused', 'not there', '0'); }
step s_rollback { ROLLBACK; }

session owner
step o_begin { BEGIN; }
step o_phase { SELECT state FROM checkpoint_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', 'sent', '[7]'); }
step o_commit { COMMIT; }
step o_complete { SELECT state FROM complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '2'); }

session oracle
step total { TABLE total; }
step point { SELECT recovery_point, recovery_data FROM idempotency_record; }

permutation f_begin f_retry s_completed f_commit total
permutation f_begin f_retry s_completed f_rollback total
permutation f_begin f_completed s_refused f_commit total
permutation f_begin f_completed s_completed f_commit total
permutation f_begin f_completed s_rr s_refused f_commit s_rollback s_refused total
permutation f_begin f_completed o_complete f_commit total
permutation f_begin f_retry o_complete f_commit total
permutation f_begin f_retry o_complete f_rollback total
# A checkpoint that the late worker commits during a 'retry' verdict is kept for the next attempt.
permutation o_begin o_phase f_retry o_commit total point
