# wait_timeout comes from the argument, or else the contract, or else the session. Built-in operations follow it too.

setup
{
    INSERT INTO account VALUES (1, 1000), (2, 1000);
    DO $$ BEGIN
        PERFORM configure_operation(o, jsonb_build_object('wait_timeout', '0'))
           FROM unnest(ARRAY['debit:v1', 'consume:v1', 'accept:v1', 'impatient:v1']) AS o;
        PERFORM configure_operation('patient:v1', jsonb_build_object('wait_timeout', '1 hour'));
    END $$;
}

teardown
{
    TRUNCATE account, request_result, processed_message, accepted_message, accepted_position, idempotency_record;
}

session holder
setup
{
    BEGIN;
    DO $$ BEGIN
        PERFORM debit_once(1, 'k', 100), consume_once('s', md5('k')::uuid, 1, 5), accept_message('s', 'k');
        PERFORM accept_position('s', 'log', 1);
        PERFORM run_sql_once('s', o, 'k', '1', 'SELECT 1') FROM unnest(ARRAY['impatient:v1', 'patient:v1', 'plain:v1']) AS o;
    END $$;
}
step commit { COMMIT; }

session dba
step patient_debits { SELECT FROM configure_operation('debit:v1', jsonb_build_object('wait_timeout', '1 hour')); }
step patient_credits { SELECT FROM configure_operation('consume:v1', jsonb_build_object('wait_timeout', '1 hour')); }
step patient_messages { SELECT FROM configure_operation('accept:v1', jsonb_build_object('wait_timeout', '1 hour')); }

# The marker (*) gives the same output whether or not a call blocks for a moment before it fails.
session retry
setup { SET idempotency.wait_timeout = -1; }
step debit { SELECT debit_once(1, 'k', 100); }
step debit_outcome { SELECT replayed FROM debit_request(1, 'k', 100); }
step consume { SELECT consume_once('s', md5('k')::uuid, 1, 5); }
step message { SELECT accept_message('s', 'k'); }
step batch { SELECT verdict FROM accept_messages('s', ARRAY['k']); }
step position { SELECT accept_position('s', 'log', 1); }
step positions { SELECT verdict FROM accept_positions('s', 'log', ARRAY[1, 2]); }
step run { SELECT state FROM run_sql_once('s', 'impatient:v1', 'k', '1', 'SELECT 1'); }
step reserve { SELECT state FROM reserve_request('s', 'impatient:v1', 'k', '1'); }
step abandon { SELECT state FROM abandon_request('s', 'impatient:v1', 'k'); }
step attempt { SELECT state FROM begin_attempt('s', 'impatient:v1', 'k', '1'); }
step neighbors
{
    SELECT consume_once('t', md5('k')::uuid, 2, 5), accept_message('t', 'k');
    SELECT accept_position('t', 'log', 1), debit_once(2, 'k', 5),
           (run_sql_once('t', 'impatient:v1', 'k', '1', 'SELECT 1')).state AS scope,
           (run_sql_once('s', 'other:v1', 'k', '1', 'SELECT 1', wait_timeout => '0')).state AS operation;
}
step argument_wins { SELECT state FROM reserve_request('s', 'impatient:v1', 'k', '1', '1 hour'); }
step session_zero { SET idempotency.wait_timeout = 0; }
step session_applies { SELECT state FROM reserve_request('s', 'plain:v1', 'k', '1'); }
step contract_wins { SELECT state FROM reserve_request('s', 'patient:v1', 'k', '1'); }

permutation debit(*) consume(*) message(*) batch(*) position(*) positions(*) run(*) reserve(*) abandon(*) attempt(*) argument_wins commit
permutation session_zero session_applies(*) contract_wins commit
# Only one built-in operation waits, so a call fails if it follows another operation's contract, or the session.
permutation session_zero patient_debits debit commit
permutation session_zero patient_debits debit_outcome commit
permutation session_zero patient_credits consume commit
permutation session_zero patient_messages message commit
permutation session_zero patient_messages batch commit
permutation session_zero patient_messages position commit
permutation session_zero patient_messages positions commit
# Nobody holds the same key in another scope or operation, so these calls do not time out.
permutation neighbors commit
