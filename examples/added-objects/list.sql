-- Lists the objects that you have added to the extension's tables,
-- which pg_dump omits. Any role can run this query.
SELECT t.relname AS table_name, o.kind, o.name
  FROM pg_extension AS e
  JOIN pg_class AS t ON t.oid = ANY (e.extconfig), LATERAL (
       SELECT 'row-level security', '' WHERE t.relrowsecurity
       UNION ALL
       SELECT 'policy', polname FROM pg_policy WHERE polrelid = t.oid
       UNION ALL
       SELECT 'trigger', tgname FROM pg_trigger
        WHERE tgrelid = t.oid AND NOT tgisinternal AND tgfoid NOT IN
              (SELECT objid FROM pg_depend WHERE refobjid = e.oid)
       UNION ALL
       SELECT 'rule', rulename FROM pg_rewrite WHERE ev_class = t.oid
       UNION ALL
       SELECT 'constraint', conname FROM pg_constraint
        WHERE conrelid = t.oid AND contype IN ('c', 'f')
       UNION ALL
       SELECT 'index', relname
         FROM pg_index JOIN pg_class ON oid = indexrelid
        WHERE indrelid = t.oid AND NOT indisprimary
       ) AS o (kind, name)
 WHERE e.extname = 'idempotency' AND t.relname <> 'idempotency_grant'
   AND o.name <> ALL ('{account_balance_check, operation_contract_check,
       idempotency_record_state_check, request_result_account_id_fkey,
       idempotency_record_unfinished_idx,
       idempotency_provider_secret_only_one_check,
       processed_message_account_id_fkey}')
 ORDER BY 1, 2, 3;
