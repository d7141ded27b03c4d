# A rewriting ALTER TABLE, like REPACK (CONCURRENTLY), makes a table appear empty to an older snapshot. An erasure with
# such a snapshot must fail instead of reporting that there was nothing to erase.

setup
{
    INSERT INTO account VALUES (1, 1000);
    SELECT debit_once(1, 'k', 1), accept_message('1', 'k', '"secret"'),
           consume_once('1', '00000000-0000-0000-0000-000000000001', 1, 1, '"secret"');
    SELECT state FROM begin_attempt('1', 'charge:v1', 'k', '"secret"', '1 hour', 'aaaaaaaa-0000-4000-8000-000000000000');
}
setup
{
    SELECT state FROM complete_attempt('1', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1');
}
teardown
{
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM accepted_message;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM account;
}

session eraser
step e_repeatable { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM account; }
step e_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM account; }
step e_scope { SELECT forget_scope('1'); }
step e_request { SELECT forget_request('1', 'charge:v1', 'k'); }
step e_commit { COMMIT; }

# Adding a column with a volatile default rewrites the table.
session dba
step d_begin { BEGIN; }
step d_records { ALTER TABLE idempotency_record ADD x float8 DEFAULT random(); ALTER TABLE idempotency_record DROP x; }
step d_history { ALTER TABLE idempotency_attempt_history ADD x float8 DEFAULT random(); ALTER TABLE idempotency_attempt_history DROP x; }
step d_debits { ALTER TABLE request_result ADD x float8 DEFAULT random(); ALTER TABLE request_result DROP x; }
step d_credits { ALTER TABLE processed_message ADD x float8 DEFAULT random(); ALTER TABLE processed_message DROP x; }
step d_messages { ALTER TABLE accepted_message ADD x float8 DEFAULT random(); ALTER TABLE accepted_message DROP x; }
step d_settings { ALTER TABLE idempotency_record RESET (fillfactor); REINDEX TABLE idempotency_record; }
step d_commit { COMMIT; }

# The erasure fails, and its retry succeeds.
permutation e_repeatable d_records e_request e_commit e_repeatable e_request e_commit
permutation e_serializable d_records e_scope e_commit e_scope
permutation e_repeatable d_history e_request e_commit
permutation e_repeatable d_debits e_scope e_commit
permutation e_repeatable d_credits e_scope e_commit
permutation e_repeatable d_messages e_scope e_commit
# The erasure waits for the rewrite. At READ COMMITTED, it then sees the new rows.
permutation e_repeatable d_begin d_records e_request d_commit e_commit
permutation d_begin d_records e_scope d_commit
# Other changes, and a rewrite of a table that the erasure does not use, do not affect it.
permutation e_repeatable d_settings d_debits e_request e_commit
