-- A statement that purges unfinished attempts lists their scopes, so a large batch takes them in groups of 1,000.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('sync:v1', '{"retention": "1 day", "reconcile": false}');
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, lease_until)
SELECT n, 'sync:v1', 'k', 'unknown', 1, '2001-01-01' FROM generate_series(1, 2500) AS n;
CREATE TABLE t.statement (deleted int8);
CREATE FUNCTION t.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    INSERT INTO t.statement SELECT count(*) FROM deleted;
    RETURN NULL;
END $$;
CREATE TRIGGER note AFTER DELETE ON idempotency_record REFERENCING OLD TABLE AS deleted EXECUTE FUNCTION t.note();
CALL purge_idempotency(10000);
SELECT deleted FROM t.statement WHERE deleted > 0 ORDER BY 1;
