#!/usr/bin/env bash
# 'make generate' derives the update script, and rejects each difference that it cannot derive.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
cd "$WORK"
mkdir -p src/error tests
cp -r "$ROOT"/{Cargo.toml,sql} .
sed -i '0,/^version = .*/s//version = "9.10.0"/' Cargo.toml
{ cat "$ROOT/src/sql.rs" && echo '"../sql/part.sql"'; } >src/sql.rs
cat >released.sql <<'SQL'
CREATE TABLE @extschema@.t (a int4);
COMMENT ON COLUMN @extschema@.t.a IS 'It''s a column';
CREATE FUNCTION @extschema@.f(a int4 DEFAULT abs(1), b text[] DEFAULT '{a,b}') RETURNS int4
LANGUAGE sql
BEGIN ATOMIC
    SELECT a + 1;
END;
COMMENT ON FUNCTION @extschema@.f(int4, text[]) IS 'A function';
CREATE FUNCTION @extschema@.g() RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    -- The catalog stores this comment.
END $$;
CREATE VIEW @extschema@.v AS SELECT 1 AS a;
SQL
cp released.sql sql/part.sql
mkdir -p tests/upgrade/9.9.0
sed -n 's/.*"\.\.\/\(sql\/.*\.sql\)".*/\1/p' src/sql.rs | xargs cat >tests/upgrade/9.9.0/idempotency--9.9.0.sql
cp sql/hosted/idempotency.sql tests/upgrade/9.9.0/hosted.sql
SCRIPT=sql/idempotency--9.9.0--9.10.0.sql

generate() { python3 -B "$ROOT/scripts/generate" --root . "$@" 2>&1; }
steps() { printf '%s\n' '-- Steps of the update from 9.9.0 that' "$@" '-- Derived definitions run here.' >sql/update/steps.sql; }
# after SED_SCRIPT: edits the released SQL, and prints the error's last line or the start of each derived statement.
after() {
    sed -e "$1" released.sql >sql/part.sql
    if generate >errors; then
        grep -oE '^ *(.command.)?(CREATE|COMMENT|ALTER VIEW|LOCK)[A-Z ]* @extschema@[.a-z_]+' "$SCRIPT" |
            sed -E '/TABLE ONLY/d; s/^ *|@extschema@\.//g; s/.command./guarded /' | paste -sd '|'
    else
        tail -n 1 errors
    fi
}

check_match 'the steps of an earlier update are rejected' 'must begin with' "$(after '')"
steps
check 'no change' '' "$(after '')"
check 'the files are current' '' "$(generate --check)"
check 'layout is no change' '' "$(after "s/a + 1/a\n -- why\n + 1/; s/'A function'/'A '\n'function'/")"
check 'a function body' 'CREATE OR REPLACE FUNCTION f' "$(after 's/a + 1/a + 2/')"
cp released.sql sql/part.sql
check 'a stale file names the command' "error: $SCRIPT is out of date: run 'make generate'" "$(generate --check)"
check 'a comment in a stored body' 'CREATE OR REPLACE FUNCTION g' "$(after 's/this comment/this text/')"
check '  is part of the script' 1 "$(grep -c 'stores this text' "$SCRIPT")"
check '  which leaves the views of Citus alone' 0 "$(grep -c 'idempotency_distribute_views()' "$SCRIPT")"
check 'a view is locked first' 'guarded ALTER VIEW v|CREATE OR REPLACE VIEW v' "$(after 's/1 AS a/1 AS a, 2 AS b/')"
check '  and distributed again' 1 "$(grep -c 'idempotency_distribute_views()' "$SCRIPT")"
check "a released table's comment" 'guarded COMMENT ON COLUMN t.a' "$(after "s/It''s/Its/")"
check 'a new overload replaces nothing' 'CREATE FUNCTION g' "$(after '$ a CREATE FUNCTION @extschema@.g(a int4) RETURNS int4 RETURN 1;')"
check 'a new C symbol requires the new library' 'CREATE FUNCTION idempotency_is_loaded|CREATE FUNCTION h' \
    "$(after "\$ a CREATE FUNCTION @extschema@.h() RETURNS void LANGUAGE c AS 'MODULE_PATHNAME', 'h_9_10';")"
check 'a new table' 'CREATE TABLE u' "$(after '$ a CREATE TABLE @extschema@.u ();')"

calls() { after "\$ a CREATE VIEW @extschema@.w AS SELECT $1;"; }
check 'an exact call' 'CREATE VIEW w' "$(calls "@extschema@.f(1, '{a, b}'::text[])")"
check_match 'an uncast literal' 'argument 2 of f\(\) needs a cast' "$(calls "@extschema@.f(1, '{a, b}')")"
check_match 'an uncast NULL' 'argument 1 of f\(\) needs a cast' "$(calls '@extschema@.f(NULL, ARRAY[1::text])')"
check_match 'an omitted default' 'with all its arguments' "$(calls '@extschema@.f(1)')"
check_match 'a call in dynamic SQL' 'argument 1 of idempotency_limit\(\) needs a cast' \
    "$(calls "format('SELECT %I.idempotency_limit(%L)', 'a', 'b')")"

check 'a new column' '-- Covers: TABLE t' "$(after 's/t (a int4)/t (a int4, b int4)/')"
check 'an index on a released table' '-- Covers: INDEX i' "$(after '$ a CREATE INDEX i ON @extschema@.t (a);')"
check 'another default' '-- Covers: FUNCTION f(int4, text[])' "$(after 's/abs(1)/2/')"
check 'a removed view' '-- Covers: VIEW v' "$(after '/CREATE VIEW/d')"
check 'a statement that defines nothing' '-- Covers: GRANT SELECT' "$(after '$ a GRANT SELECT ON @extschema@.t TO pg_monitor;')"

steps '-- Covers: TABLE t' '-- Locks: t' 'ALTER TABLE @extschema@.t ADD b int4;'
check 'a covered change' 'guarded LOCK TABLE t' "$(after 's/t (a int4)/t (a int4, b int4)/')"
check '  runs its step' 1 "$(grep -c 'ADD b int4' "$SCRIPT")"
check '  after checking the table' 1 "$(grep -cF "('@extschema@.t', true, '{{a,int4}}')" "$SCRIPT")"
check_match 'a step without a change' 'remove TABLE t$' "$(after '')"
steps 'DROP FUNCTION @extschema@.f(int4, text[]);'
check 'a dropped function is created again' 'CREATE FUNCTION f|COMMENT ON FUNCTION f' "$(after 's/abs(1)/2/')"

# edition BODY...: adds the functions f1, f2 and so on to the SQL edition, and prints the generator's error.
edition() {
    local n=0 body
    for body in "$@"; do
        echo "CREATE FUNCTION @extschema@.f$((++n))() RETURNS text RETURN $body;"
    done >sql/hosted/src/part.sql
    generate || true
}
check_match 'a line comment in a literal' 'comment marker' "$(edition "'a -- b'")"
check_match 'a block comment in a literal' 'comment marker' "$(edition "'/items/*'")"
cat >sql/hosted/src/part.sql <<'SQL'
CREATE FUNCTION @extschema@.f(a int4, b text[]) RETURNS int4
LANGUAGE plpgsql AS $$ BEGIN RETURN a; END $$;
SQL
check_match 'a public body whose collation cannot be set is rejected' 'collation .* FUNCTION f\(' "$(generate || true)"
edition 'f2()' 2 3
cp sql/hosted/idempotency.sql tests/upgrade/9.9.0/hosted.sql
check_match 'a function that the previous release calls must stay' 'calls FUNCTION f2\(\): keep it' "$(edition 1)"
check 'any other can be removed' '' "$(edition 1 2)"
