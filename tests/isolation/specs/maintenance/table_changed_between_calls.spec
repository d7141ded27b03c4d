# An open session notices another session's change to a table at its next call. It uses SPI while the change exists, and
# direct access again after it is undone.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE SEQUENCE key;
    CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE FUNCTION ways(OUT debit text, OUT consume text, OUT run text) LANGUAGE plpgsql AS $$
    DECLARE
        n bigint := nextval('key');
    BEGIN
        PERFORM debit_once(1, 'k' || n, 1);
        debit := idempotency_last_table_access();
        PERFORM consume_once('s', md5(n::text)::uuid, 1, 1);
        consume := idempotency_last_table_access();
        PERFORM FROM run_sql_once('s', 'test:v1', 'k' || n, '1', 'SELECT 7');
        run := idempotency_last_table_access();
    END $$;
}
teardown
{
    DROP FUNCTION ways, nothing;
    DROP SEQUENCE key;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session caller
setup { SET idempotency.table_access = 'auto'; }
step ways { SELECT * FROM ways(); }
step c_begin { BEGIN; SELECT 1 AS begun; }
step c_commit { COMMIT; }

session dba
step begin { BEGIN; }
step rollback { ROLLBACK; }
step trigger { CREATE TRIGGER extra AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION nothing(); }
step trigger_off { DROP TRIGGER extra ON account; }
step column { ALTER TABLE request_result ADD COLUMN extra text; }
step column_off { ALTER TABLE request_result DROP COLUMN extra; }
step default { ALTER TABLE idempotency_record ADD COLUMN extra text DEFAULT 'x'; }
step default_off { ALTER TABLE idempotency_record DROP COLUMN extra; }
step check { ALTER TABLE processed_message ADD CONSTRAINT extra CHECK (amount > 0); }
step check_off { ALTER TABLE processed_message DROP CONSTRAINT extra; }
step index { CREATE INDEX extra ON account (balance); }
step index_concurrently { CREATE INDEX CONCURRENTLY extra ON account (balance); }
step unique { CREATE UNIQUE INDEX extra ON request_result (lower(request_key)); }
step index_off { DROP INDEX extra; }
step policy { ALTER TABLE account ENABLE ROW LEVEL SECURITY; CREATE POLICY extra ON account USING (true); }
step policy_off { ALTER TABLE account DISABLE ROW LEVEL SECURITY; DROP POLICY extra ON account; }
step rule { CREATE RULE extra AS ON DELETE TO idempotency_record DO ALSO NOTHING; }
step rule_off { DROP RULE extra ON idempotency_record; }
step child { CREATE TABLE child () INHERITS (account); }
# Dropping a child table sends no cache invalidation for the parent, but the next ANALYZE does.
step child_off { DROP TABLE child; ANALYZE account; }
step generated { ALTER TABLE request_result ADD COLUMN extra text GENERATED ALWAYS AS (md5(request_key)) STORED; }
step identity { ALTER TABLE account REPLICA IDENTITY FULL; }
step identity_off { ALTER TABLE account REPLICA IDENTITY DEFAULT; }
step rebuild { REINDEX TABLE account; CLUSTER idempotency_record USING idempotency_record_pkey; }
step vacuum { VACUUM FULL request_result; }
step rebuild_2 { REINDEX TABLE CONCURRENTLY processed_message; }
step setting { ALTER TABLE account SET (fillfactor = 90); }
step setting_off { ALTER TABLE account RESET (fillfactor); }

permutation ways trigger ways trigger_off ways
permutation ways column ways column_off ways
permutation ways default ways default_off ways
permutation ways check ways check_off ways
permutation ways index ways index_off ways
permutation ways index_concurrently ways index_off ways
permutation ways unique ways index_off ways
permutation ways policy ways policy_off ways
permutation ways rule ways rule_off ways
permutation ways child ways child_off ways
permutation ways generated ways column_off ways
permutation ways identity ways identity_off ways
permutation ways setting ways setting_off ways
permutation ways rebuild ways vacuum ways rebuild_2 ways
# A transaction that is already open notices the change too.
permutation c_begin trigger ways c_commit trigger_off c_begin ways c_commit
# A rolled-back change has no effect.
permutation ways begin trigger rollback ways
# The change is also noticed if it precedes the permutation's first call.
permutation trigger ways trigger_off ways
