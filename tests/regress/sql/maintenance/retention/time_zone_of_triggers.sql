-- A user's trigger on the extension's tables runs in the session's time zone, during erasure and the purge too.
-- See also request/import_time_zone_of_triggers.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('mail:v1', '{"retention": "1 day", "reconcile": false}');
SELECT FROM run_sql_once('s', 'order:v1', 'erased', '1', 'SELECT 1');
SELECT FROM run_sql_once('erased scope', 'order:v1', 'erased with its scope', '1', 'SELECT 1');
SELECT FROM begin_attempt('s', 'mail:v1', 'crashed', '1');
UPDATE idempotency_record SET lease_until = now() - interval '2 days' WHERE request_key = 'crashed';

CREATE FUNCTION t.tell_zone() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% of % in %', TG_OP, OLD.request_key, current_setting('TimeZone'); RETURN NULL; END $$;
CREATE TRIGGER tell_zone AFTER UPDATE OR DELETE ON idempotency_record FOR EACH ROW EXECUTE FUNCTION t.tell_zone();
SET TIME ZONE 'Asia/Tokyo';
SELECT forget_request('s', 'order:v1', 'erased');
SELECT forget_scope('erased scope');
SELECT purge_idempotency_batch(10);
