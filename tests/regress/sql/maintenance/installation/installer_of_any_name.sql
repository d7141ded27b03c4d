-- A role whose name contains quotes and other special characters can install the extension, own it and grant access.
\i tests/regress/helpers/bare.psql
CREATE ROLE "idempotency_test O'Brien ""DBA"" \ $1";
CREATE ROLE "idempotency_test app's";
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO "idempotency_test O'Brien ""DBA"" \ $1";
SET ROLE "idempotency_test O'Brien ""DBA"" \ $1";
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
SELECT tableowner, count(*) FROM pg_tables WHERE schemaname = 'bank' GROUP BY tableowner;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency($$"idempotency_test app's"$$, 'use', scopes => '{1}');
SELECT * FROM bank.verify_idempotency();
SET ROLE "idempotency_test app's";
SELECT bank.debit_once(1, 'k', 100);
RESET ROLE;
DROP EXTENSION idempotency;
DROP OWNED BY "idempotency_test O'Brien ""DBA"" \ $1", "idempotency_test app's" CASCADE;
DROP ROLE "idempotency_test O'Brien ""DBA"" \ $1", "idempotency_test app's";
