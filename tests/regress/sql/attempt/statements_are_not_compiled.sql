-- No statement of a call is JIT-compiled, not even those that read all grants and the provider secret. A session loads
-- LLVM when it first compiles, so the test looks for it in the process's memory map.
\i tests/regress/helpers/start.psql
CREATE ROLE shop;
SELECT grant_idempotency('shop', 'use', scopes => '{*}');
CREATE VIEW llvm AS SELECT pg_read_file('/proc/self/maps') ~ 'llvmjit' AS is_loaded;
\c
SET jit = on;
SET ROLE shop;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '1');
RESET ROLE;
TABLE llvm;
-- As a control, pg_jit_available() loads LLVM if the server has it, and the memory map then shows it.
SELECT pg_jit_available() AS has_jit \gset
SELECT is_loaded = :'has_jit' AS is_seen FROM llvm;
