# A new secret for provider keys takes effect at once, also in a transaction whose snapshot still sees the old one.

setup
{
    SELECT state FROM begin_attempt('s', 'test:v1', 'first', '1');
    CREATE TABLE issued (provider_key text);
}
teardown
{
    DROP TABLE issued;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
}

session worker
step w_snapshot { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT; }
step w_begin { INSERT INTO issued SELECT provider_key FROM begin_attempt('s', 'test:v1', 'k', '1'); }
step w_commit { COMMIT; }

session operator
step o_replace { UPDATE idempotency_provider_secret SET secret = gen_random_uuid(); }
step o_erase { DELETE FROM idempotency_record; DELETE FROM idempotency_attempt_history; }
step o_compare { SELECT count(*) AS issued, count(DISTINCT provider_key) AS different FROM issued; }

# The second attempt has a new snapshot, and derives the same provider key.
permutation w_snapshot o_replace w_begin w_commit o_erase w_begin o_compare
