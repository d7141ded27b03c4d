-- No statement of a call is JIT-compiled, not even those that read all grants and the provider secret. A session
-- loads LLVM when it first compiles, so its memory map tells.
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
-- It would be seen: this function loads it, where the server has it.
SELECT pg_jit_available() AS has_jit \gset
SELECT is_loaded = :'has_jit' AS is_seen FROM llvm;
