-- A database whose encoding is not UTF8 is refused with an error that says what to do.
\i tests/regress/helpers/bare.psql
\set encoding tests/regress/helpers/foreign_encoding.psql
SELECT current_database() AS here \gset
CREATE DATABASE idempotency_latin1 TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C';
CREATE DATABASE idempotency_ascii TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C';

-- The error may come from CREATE EXTENSION or from the first call.
\c idempotency_latin1
\i tests/regress/helpers/bare.psql
\i :encoding
SELECT * FROM t.first_error();
\c idempotency_ascii
\i tests/regress/helpers/bare.psql
\i :encoding
SELECT * FROM t.first_error();

\c :here
DROP DATABASE idempotency_latin1;
DROP DATABASE idempotency_ascii;
