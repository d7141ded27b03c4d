-- The same calls give the same results, in the same order, in databases with different collations.
\i tests/regress/helpers/bare.psql
\set calls tests/regress/helpers/collation_calls.psql
SELECT current_database() AS here,
       EXISTS (SELECT FROM pg_collation WHERE collname = 'de-DE-x-icu') AS icu,
       EXISTS (SELECT FROM pg_collation WHERE collname = 'de_DE.utf8') AS german \gset
\i :calls
\set expected :digest

CREATE DATABASE idempotency_other TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C.UTF-8';
\c idempotency_other
\i :calls
SELECT :'digest' = :'expected' AS equal;
\c :here
DROP DATABASE idempotency_other;

-- Repeat the calls with the German collations of ICU and libc, if they are available. The expected file that matches
-- shows which were tested: _1 for ICU, _2 for libc, and _3 for both.
\set german_by_icu :expected
\set german_by_libc :expected
\o /dev/null
\if :icu
CREATE DATABASE idempotency_other TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'
    LOCALE_PROVIDER icu ICU_LOCALE 'de-DE';
\c idempotency_other
\i :calls
\set german_by_icu :digest
\c :here
DROP DATABASE idempotency_other;
\endif
\if :german
CREATE DATABASE idempotency_other TEMPLATE template0 ENCODING 'UTF8' LOCALE 'de_DE.utf8';
\c idempotency_other
\i :calls
\set german_by_libc :digest
\c :here
DROP DATABASE idempotency_other;
\endif
\o
SELECT :'german_by_icu' = :'expected' AS icu_equal, :'german_by_libc' = :'expected' AS libc_equal;
