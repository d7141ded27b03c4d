#!/usr/bin/env bash
# 'make generate' derives the update script, and rejects each difference that it cannot derive.
. tests/harness/checks/helpers.sh

# A copy of the project's SQL has the version 9.10.0, and one more file, sql/part.sql. In the previous release, 9.9.0,
# that file had the content of released.sql. Each check edits this content, and runs the generator.
cd "$WORK" || exit
mkdir -p src/error tests/upgrade/9.9.0
cp -r "$ROOT"/{Cargo.toml,sql} .
sed -i '0,/^version = .*/s//version = "9.10.0"/' Cargo.toml
echo sql/part.sql >>sql/install_order.txt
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
xargs cat <sql/install_order.txt >tests/upgrade/9.9.0/idempotency--9.9.0.sql
cp sql/hosted/idempotency.sql tests/upgrade/9.9.0/hosted.sql
SCRIPT=sql/idempotency--9.9.0--9.10.0.sql

generate() { python3 -B "$ROOT/scripts/generate" --root . "$@"; }
# Each of these three starts again from released.sql.
edit() { sed "$1" released.sql >sql/part.sql; }
add() { cat released.sql - <<<"$1" >sql/part.sql; }
add_call() { add "CREATE VIEW @extschema@.w AS SELECT $1;"; }
# manual_steps LINE...: writes the part of the update that is not derived.
manual_steps() { lines '-- Steps of the update from 9.9.0 that' "$@" '-- Derived definitions run here.' >sql/update/steps.sql; }
# Runs the generator, and prints the command and object of each derived statement, joined by '|'. A statement that runs
# inside a DO block, quoted with $command$, is marked "guarded". The LOCK TABLE ONLY of the table checks is omitted.
derived() {
    generate
    matching -oE '^ *(.command.)?(CREATE|COMMENT|ALTER VIEW|LOCK)[A-Z ]* @extschema@[.a-z_]+' "$SCRIPT" |
        sed -e '/TABLE ONLY/d' -e 's/^ *//' -e 's/@extschema@\.//' -e 's/.command./guarded /' | paste -sd '|'
}
rejection() { fails generate | tail -n 1; }
count_in_script() { matching -cF "$1" "$SCRIPT"; }

check_match 'the steps of an earlier update are rejected' 'must begin with' "$(rejection)"
manual_steps
check 'unchanged SQL needs no statement' '' "$(derived)"
check '--check accepts current files' '' "$(generate --check 2>&1)"
edit "s/a + 1/a\n -- why\n + 1/; s/'A function'/'A '\n'function'/"
check 'a change of layout needs no statement' '' "$(derived)"

# Changes that the generator derives.
edit 's/a + 1/a + 2/'
check 'a new body replaces the function' 'CREATE OR REPLACE FUNCTION f' "$(derived)"
cp released.sql sql/part.sql
check '--check rejects a stale file' "error: $SCRIPT is out of date: run 'make generate'" "$(fails generate --check)"

edit 's/this comment/this text/'
check 'a new comment in a stored body replaces the function' 'CREATE OR REPLACE FUNCTION g' "$(derived)"
check 'the script has the new comment' 1 "$(count_in_script 'stores this text')"
check 'unchanged views are not redistributed on Citus' 0 "$(count_in_script 'idempotency_distribute_views()')"

edit 's/1 AS a/1 AS a, 2 AS b/'
check 'a changed view is locked and replaced' 'guarded ALTER VIEW v|CREATE OR REPLACE VIEW v' "$(derived)"
check 'a changed view is redistributed on Citus' 1 "$(count_in_script 'idempotency_distribute_views()')"

edit "s/It''s/Its/"
check "a column's comment is updated" 'guarded COMMENT ON COLUMN t.a' "$(derived)"
add 'CREATE FUNCTION @extschema@.g(a int4) RETURNS int4 RETURN 1;'
check 'a new overload replaces nothing' 'CREATE FUNCTION g' "$(derived)"
add "CREATE FUNCTION @extschema@.h() RETURNS void LANGUAGE c AS 'MODULE_PATHNAME', 'h_9_10';"
check 'a new C symbol requires the new library' 'CREATE FUNCTION idempotency_is_loaded|CREATE FUNCTION h' "$(derived)"
add 'CREATE TABLE @extschema@.u ();'
check 'a new table is created' 'CREATE TABLE u' "$(derived)"

# A call must match its function's signature exactly, or a user's overload could capture it.
add_call "@extschema@.f(1, '{a, b}'::text[])"
check 'an exact call is accepted' 'CREATE VIEW w' "$(derived)"
add_call "@extschema@.f(1, '{a, b}')"
check_match 'an uncast literal is rejected' 'argument 2 of f\(\) needs a cast' "$(rejection)"
add_call '@extschema@.f(NULL, ARRAY[1::text])'
check_match 'an uncast NULL is rejected' 'argument 1 of f\(\) needs a cast' "$(rejection)"
add_call '@extschema@.f(1)'
check_match 'an omitted argument is rejected' 'with all its arguments' "$(rejection)"
add_call "format('SELECT %I.idempotency_limit(%L)', 'a', 'b')"
check_match 'an uncast %L is rejected' 'argument 1 of idempotency_limit\(\) needs a cast' "$(rejection)"

# Changes that need a manual step. The error ends with the line that must declare the step.
edit 's/t (a int4)/t (a int4, b int4)/'
check 'a new column needs a step' '-- Covers: TABLE t' "$(rejection)"
add 'CREATE INDEX i ON @extschema@.t (a);'
check 'an index on a released table needs a step' '-- Covers: INDEX i' "$(rejection)"
edit 's/abs(1)/2/'
check 'a changed default needs a step' '-- Covers: FUNCTION f(int4, text[])' "$(rejection)"
edit '/CREATE VIEW/d'
check 'a removed view needs a step' '-- Covers: VIEW v' "$(rejection)"
add 'GRANT SELECT ON @extschema@.t TO pg_monitor;'
check 'a GRANT needs a step' '-- Covers: GRANT SELECT' "$(rejection)"

manual_steps '-- Covers: TABLE t' '-- Locks: t' 'ALTER TABLE @extschema@.t ADD b int4;'
edit 's/t (a int4)/t (a int4, b int4)/'
check "the script locks a step's table" 'guarded LOCK TABLE t' "$(derived)"
check 'the script runs the step' 1 "$(count_in_script 'ADD b int4')"
check "the script checks the table's columns" 1 "$(count_in_script "('@extschema@.t', true, '{{a,int4}}')")"
cp released.sql sql/part.sql
check_match 'a step without a change is rejected' 'remove TABLE t$' "$(rejection)"

manual_steps
edit '/^CREATE FUNCTION @extschema@.f(/,/^COMMENT/d'
printed=$(fails generate | matching '^-- Covers: ')
check 'a removed function needs a step' \
    "$(lines '-- Covers: COMMENT ON FUNCTION f(int4, text[])' '-- Covers: FUNCTION f(int4, text[])')" "$printed"
manual_steps "$printed" 'DROP FUNCTION @extschema@.f(int4, text[]);'
check 'the printed lines are accepted above a DROP' '' "$(generate 2>&1)"
check 'the script drops the function' 1 "$(count_in_script 'DROP FUNCTION @extschema@.f(')"

manual_steps 'DROP FUNCTION @extschema@.f(int4, text[]);'
edit 's/abs(1)/2/'
check 'a dropped function is created again' 'CREATE FUNCTION f|COMMENT ON FUNCTION f' "$(derived)"

# edition_functions BODY...: gives the SQL edition the functions f1, f2 and so on, with these bodies.
edition_functions() {
    local n=0 body
    for body in "$@"; do
        echo "CREATE FUNCTION @extschema@.f$((++n))() RETURNS text RETURN $body;"
    done >sql/hosted/src/part.sql
}
edition_functions "'a -- b'"
check_match 'a literal with -- is rejected' 'comment marker' "$(fails generate)"
edition_functions "'/items/*'"
check_match 'a literal with /* is rejected' 'comment marker' "$(fails generate)"
cat >sql/hosted/src/part.sql <<'SQL'
CREATE FUNCTION @extschema@.f(a int4, b text[]) RETURNS int4
LANGUAGE plpgsql AS $$ BEGIN RETURN a; END $$;
SQL
check_match 'a public body whose collation cannot be set is rejected' 'collation .* FUNCTION f\(' "$(fails generate)"

# In the previous release of the SQL edition, f1 calls f2, and nothing calls f3.
edition_functions 'f2()' 2 3
generate
cp sql/hosted/idempotency.sql tests/upgrade/9.9.0/hosted.sql
edition_functions 1
check_match 'a function that the previous release calls must stay' 'calls FUNCTION f2\(\): keep it' "$(fails generate)"
edition_functions 1 2
check 'an uncalled function can be removed' '' "$(generate 2>&1)"

# Now f3 calls f2 in the previous release.
edition_functions 1 2 'f2()'
generate
cp sql/hosted/idempotency.sql tests/upgrade/9.9.0/hosted.sql
edition_functions 1
check 'a function can be removed together with its only caller' '' "$(generate 2>&1)"

# The extension's view w is at first its own, then shared with the SQL edition, and then replaced there.
add_view() { add "$1"$'\nCREATE VIEW @extschema@.w AS SELECT 1;'; }
add_view '-- Both editions.'
check_match 'a marker on an object of the extension alone is rejected' 'remove "-- Both editions." .* of w$' "$(rejection)"
edition_functions '(TABLE @extschema@.w)' 2
check 'a shared object with its marker is accepted' '' "$(generate 2>&1)"
add_view ''
check_match 'a shared object needs a marker' 'sql/part.sql: write "-- Both editions."' "$(rejection)"
echo 'CREATE VIEW @extschema@.w AS SELECT 2;' >>sql/hosted/src/part.sql
add_view '-- Both editions.'
check_match 'a replaced object needs the other marker' 'write "-- The SQL edition has its own' "$(rejection)"
add '-- Both editions.'
check_match 'a marker without a definition is rejected' 'must be on the line above' "$(rejection)"
