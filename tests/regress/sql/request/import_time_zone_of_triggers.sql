-- A user's trigger runs in the session's time zone during imports, and when a subscriber is renamed.
\i tests/regress/helpers/start.psql
CREATE FUNCTION t.tell_zone() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% on % in %', TG_OP, TG_TABLE_NAME, current_setting('TimeZone'); RETURN NULL; END $$;
CREATE TRIGGER tell_zone AFTER INSERT ON idempotency_record FOR EACH ROW EXECUTE FUNCTION t.tell_zone();
CREATE TRIGGER tell_zone AFTER INSERT OR UPDATE ON accepted_message FOR EACH ROW EXECUTE FUNCTION t.tell_zone();
CREATE VIEW legacy AS
    SELECT 's' AS scope, current_setting('TimeZone') AS key, '1'::jsonb AS request, '2'::jsonb AS response, 200 AS status,
           '2020-01-01 00:00+00'::timestamptz AS at;

SET TIME ZONE 'Asia/Tokyo';
SELECT import_requests('order:v1', 'TABLE legacy');
SELECT import_messages('old', 'SELECT key, at FROM legacy');
SELECT rename_subscriber('old', 'new');

-- The times also survive an offset that the server cannot read back.
SET TIME ZONE 'FAR-159';
SELECT import_requests('order:v1', 'TABLE legacy');
SELECT request_key, completed_at AT TIME ZONE 'UTC' AS utc FROM idempotency_record ORDER BY 1;
