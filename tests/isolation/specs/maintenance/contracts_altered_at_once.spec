# Two sessions alter the same contract concurrently, and both changes are kept. If the first drops the
# contract, the second fails.

setup { SELECT define_operation('pay:v1', retention => '90 days', max_key_bytes => 10, lease => '1 hour'); }
teardown { DELETE FROM operation_contract; }

session one
step a_begin { BEGIN; }
step a_alter { SELECT alter_operation('pay:v1', max_key_bytes => 20, reset => ARRAY['lease']); }
step a_drop { SELECT drop_operation('pay:v1'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
step b_alter { SELECT alter_operation('pay:v1', max_request_bytes => 30, reset => ARRAY['retention']); }
step b_bad { SELECT alter_operation('pay:v1', keep_request => 'redacted'); }
step b_look { SELECT retention, max_key_bytes, max_request_bytes, lease FROM operation_contract; }

permutation a_begin a_alter b_alter a_commit b_look
permutation a_begin a_alter b_alter a_rollback b_look
permutation a_begin a_alter b_bad a_commit b_look
permutation a_begin a_drop b_alter a_commit b_look
