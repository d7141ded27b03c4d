-- After a call with a valid token, current_request() returns that attempt for the rest of the transaction. A trigger
-- uses it to label rows.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/effects.psql
CREATE TABLE parcel (label text, request_key text, attempt int);
CREATE FUNCTION sign() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    SELECT c.request_key, c.attempt INTO NEW.request_key, NEW.attempt FROM current_request() AS c;
    RETURN NEW;
END $$;
CREATE TRIGGER sign BEFORE INSERT ON parcel FOR EACH ROW EXECUTE FUNCTION sign();

BEGIN;
SELECT state FROM begin_attempt('s', 'sync:v1', 'k', '{}', :now, :a);
INSERT INTO parcel VALUES ('begun');
COMMIT;
SELECT count(*) FROM current_request();
BEGIN;
SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '{}', token => :b);
COMMIT;
BEGIN;
SELECT state FROM renew_attempt('s', 'sync:v1', 'k', :b);
INSERT INTO parcel VALUES ('renewed');
SELECT * FROM current_request();
-- Inside a nested run_sql_once(), it returns that request. Afterward, it returns the attempt again.
SELECT response FROM run_sql_once('s', 'pay:v1', 'p', '{}', 'INSERT INTO parcel VALUES (''within'') RETURNING request_key');
SELECT state FROM checkpoint_attempt('s', 'sync:v1', 'k', :b, 'labelled');
INSERT INTO parcel VALUES ('checked');
-- With several attempts, it returns the latest. Rolling back to a savepoint restores the previous one.
SAVEPOINT a;
SELECT state FROM begin_attempt('s', 'sync:v1', 'other', '{}', token => :a);
INSERT INTO parcel VALUES ('another');
SELECT request_key, attempt FROM current_request();
ROLLBACK TO a;
SELECT request_key, attempt FROM current_request();
SAVEPOINT b;
SELECT state FROM complete_attempt('s', 'sync:v1', 'k', :b, '1');
RELEASE b;
INSERT INTO parcel VALUES ('completed');
COMMIT;
TABLE parcel;
-- Calls that return in_progress, because another worker has the attempt, do not set the current request.
SELECT state FROM begin_attempt('s', 'sync:v1', 'live', '{}', token => :c);
BEGIN;
SELECT state FROM begin_attempt('s', 'sync:v1', 'live', '{}', token => :d);
SELECT state FROM renew_attempt('s', 'sync:v1', 'live', :d);
SELECT count(*) FROM current_request();
COMMIT;
