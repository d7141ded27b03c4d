# Two sessions alter the same contract concurrently, and both changes are kept. If the first drops the
# contract, the second fails, and can be retried.

setup { SELECT configure_operation('pay:v1', jsonb_build_object('retention', '90 days', 'max_key_bytes', 10, 'lease', '1 hour')); }
teardown { DELETE FROM operation_contract; }

session one
step a_begin { BEGIN; }
step a_alter { SELECT configure_operation('pay:v1', jsonb_build_object('max_key_bytes', 20, 'lease', NULL)); }
step a_drop { SELECT drop_operation('pay:v1'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
step b_alter { SELECT configure_operation('pay:v1', jsonb_build_object('max_request_bytes', 30, 'retention', NULL)); }
step b_bad { SELECT configure_operation('pay:v1', jsonb_build_object('keep_request', 'redacted')); }
step b_look { SELECT retention, max_key_bytes, max_request_bytes, lease FROM operation_contract; }

permutation a_begin a_alter b_alter a_commit b_look
permutation a_begin a_alter b_alter a_rollback b_look
permutation a_begin a_alter b_bad a_commit b_look
permutation a_begin a_drop b_alter a_commit b_look
