-- Without Citus, distribute_idempotency() says what is missing.
\i tests/regress/helpers/start.psql
\set VERBOSITY terse
CALL distribute_idempotency();
\echo :LAST_ERROR_SQLSTATE
