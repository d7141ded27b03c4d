# A call waits for a key with a wait_timeout that does not expire. If the holder commits, the call does not repeat the
# work. If the holder rolls back, the call does the work, and stores its whole request.

setup
{
    INSERT INTO account VALUES (1, 1000);
    DO $$ BEGIN
        PERFORM configure_operation(o, jsonb_build_object('wait_timeout', '1 hour'))
           FROM unnest(ARRAY['debit:v1', 'consume:v1', 'accept:v1', 'test:v1']) AS o;
        -- Creates the provider secret, for which a second attempt would otherwise wait instead of the key.
        PERFORM begin_attempt('s', 'test:v1', 'earlier', '1');
    END $$;
}

teardown
{
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
    DELETE FROM accepted_message;
    DELETE FROM accepted_position;
    DELETE FROM idempotency_record;
}

session holder
setup
{
    BEGIN;
    DO $$ BEGIN
        PERFORM debit_once(1, 'k', 100), consume_once('s', md5('k')::uuid, 1, 5, '1'), accept_message('s', 'k', '1');
        PERFORM accept_position('s', 'log', 1), run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 1'),
                begin_attempt('s', 'test:v1', 'attempt', '1', '1 hour');
    END $$;
}
step commit { COMMIT; }
step rollback { ROLLBACK; }

session retry
step debit { SELECT debit_once(1, 'k', 100); }
step credit { SELECT consume_once('s', md5('k')::uuid, 1, 5, '1'); }
step message { SELECT accept_message('s', 'k', '1'); }
step messages { SELECT verdict FROM accept_messages('s', ARRAY['k', 'new'], ARRAY['1', '2']::jsonb[]); }
step position { SELECT accept_position('s', 'log', 1); }
step positions { SELECT verdict FROM accept_positions('s', 'log', ARRAY[1, 2]); }
step run { SELECT replayed, response FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 2'); }
step reserve { SELECT replayed, response FROM reserve_request('s', 'test:v1', 'k', '1'); }
step abandon { SELECT state FROM abandon_request('s', 'test:v1', 'k'); }
step attempt { SELECT state FROM begin_attempt('s', 'test:v1', 'attempt', '1', '1 hour'); }
step stored { SELECT balance, amount, message FROM account NATURAL JOIN processed_message; }

permutation debit commit stored
permutation credit commit stored
permutation message commit
permutation messages commit
permutation position commit
permutation positions commit
permutation run commit
permutation reserve commit
permutation abandon commit
permutation attempt commit

permutation debit rollback debit
permutation credit rollback stored
permutation message rollback message
permutation messages rollback messages
permutation position rollback position
permutation positions rollback positions
permutation attempt rollback attempt
