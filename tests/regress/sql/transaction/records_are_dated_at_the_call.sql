-- Retention counts from a record's timestamp, so that is the time of the call, and not of the transaction's start.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
BEGIN;
SELECT clock_timestamp() AS called_at \gset
SELECT created_at AS reported FROM debit_request(1, 'debit', 1) \gset
SELECT consume_once('s', md5('credit')::uuid, 1, 1), accept_message('s', 'message');
SELECT verdict FROM accept_messages('s', '{batch 1,batch 2}');
SELECT state FROM run_sql_once('s', 'test:v1', 'request', '1', 'SELECT 1');
SELECT state FROM abandon_request('s', 'test:v1', 'abandoned');
SELECT name, dated BETWEEN :'called_at' AND clock_timestamp() AS is_dated_at_the_call
  FROM (SELECT request_key, created_at FROM request_result
        UNION ALL SELECT 'credit', processed_at FROM processed_message
        UNION ALL SELECT message_id, accepted_at FROM accepted_message
        UNION ALL SELECT request_key, created_at FROM idempotency_record) AS record (name, dated)
 ORDER BY name;
COMMIT;

-- The first call reports the stored time.
SELECT created_at = :'reported' AS is_reported FROM request_result;
