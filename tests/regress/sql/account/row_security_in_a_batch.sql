-- In a batch, an account that row security hides looks missing, also for a retry. One that the caller may not update
-- fails the call.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 100), (2, 100), (3, 100);
SELECT debit_once(2, 'old', 1);
BEGIN;
CREATE ROLE regress_batch_tenant;
SELECT FROM grant_idempotency('regress_batch_tenant', 'use', '{1,2,3}');
GRANT USAGE ON SCHEMA t TO regress_batch_tenant;
GRANT SELECT, UPDATE ON account TO regress_batch_tenant;
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
CREATE POLICY reads ON account FOR SELECT USING (account_id IN (1, 3));
CREATE POLICY updates ON account FOR UPDATE USING (account_id = 1);
SET LOCAL ROLE regress_batch_tenant;
SELECT verdict, response, sqlstate FROM debit_batch('{2,2,2,1}', '{old,old,new,new}', '{1,2,1,1}');
SELECT code, message FROM t.attempt($$SELECT debit_batch('{3}', '{new}', '{1}')$$);
-- One account without a grant fails the call too.
SELECT code, reason FROM t.attempt($$SELECT debit_batch('{1,4}', '{k,k}', '{1,1}')$$);
RESET ROLE;
SELECT * FROM t.store();
ROLLBACK;
