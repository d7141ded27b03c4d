# A call waits for the transaction that is releasing an attempt, while REINDEX queues for a table. The call then locks
# the tables before their indexes, as REINDEX does, so the two do not deadlock.

setup { SELECT state FROM begin_attempt('s', 'charge:v1', 'k', jsonb_build_object('amount', 5), token => '00000000-0000-0000-0000-00000000000a'); }
teardown { DELETE FROM idempotency_record; DELETE FROM idempotency_attempt_history; }

session holder
step h_begin { BEGIN; }
step h_release { SELECT state FROM release_attempt('s', 'charge:v1', 'k', '00000000-0000-0000-0000-00000000000a'); }
step h_commit { COMMIT; }

session client
setup { SET deadlock_timeout = '10 ms'; }
step c_abandon { SELECT state FROM abandon_request('s', 'charge:v1', 'k'); }
step c_begin { SELECT state FROM begin_attempt('s', 'charge:v1', 'k', jsonb_build_object('amount', 5), token => '00000000-0000-0000-0000-00000000000b'); }

session owner
step o_reindex { REINDEX TABLE idempotency_record; }
step o_history { REINDEX TABLE idempotency_attempt_history; }

permutation h_begin h_release c_abandon(o_reindex) o_reindex h_commit
permutation h_begin h_release c_abandon(o_history) o_history h_commit
permutation h_begin h_release c_begin(o_history) o_history h_commit
