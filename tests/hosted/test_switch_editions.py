"""The procedures of docs/switch-editions.md, run from the page by tenant, the ordinary owner of the database."""

import re
import shlex

import pytest
from docs.procedures import follow, prose, query, steps
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

[INSTALL] = steps("hosted", "Install")
[SWITCH] = steps("switch-editions", "Move to the extension")
LIST_ADDITIONS = (ROOT / "examples/added-objects/list.sql").read_text()
[MOVE_BACK] = steps("switch-editions", "Move from the extension")
REMOVE, REINSTALL = steps("switch-editions", "Remove the extension")
RELEASES = sorted(path.parent.name for path in ROOT.glob("tests/upgrade/*/hosted.sql"))

APPLICATION = r"\i tests/hosted/lib/application.sql"
CALLS = r"\i tests/hosted/lib/calls.sql"
RUNNING = "'s', 'charge:v1', 'running'"
TOKEN = "md5('t')::uuid"
NEWER_RECORDS = f"""
    SELECT configure_operation('sell:v1', '{{"retention": "30 days", "wait_timeout": "2 seconds"}}');
    SELECT configure_operation('mail:v1', '{{"reconcile": false, "retention": "1 day"}}');
    SELECT accept_position('s', 'topic', 5), begin_attempt('s', 'charge:v1', 'expired', '1', '1 microsecond');
    SELECT begin_attempt({RUNNING}, '1', '1 hour', {TOKEN});
    SELECT checkpoint_attempt({RUNNING}, {TOKEN}, 'authorized', '2', '1 hour');
    CALL purge_idempotency()"""
DATA = rf"""
    SELECT format('SELECT md5(string_agg(t::text, '','' ORDER BY t::text)) FROM %s AS t', name)
      FROM unnest('{{account, request_result, processed_message, idempotency_record, accepted_message, public.sale,
          accepted_position, operation_contract, idempotency_attempt_history, idempotency_provider_secret}}'::text[])
        AS name \gexec
    BEGIN;
    SELECT provider_key FROM begin_attempt('é', 'charge:v1', repeat('k', 255), '1');
    SELECT provider_key FROM reconcile_attempt('s', 'charge:v1', 'expired', 'retry', 'seen', new_provider_key => true);
    SELECT state, replayed FROM complete_attempt({RUNNING}, {TOKEN}, '3');
    SELECT purge_idempotency_batch(1);
    ROLLBACK"""
INTERFACE = """
    TABLE idempotency_operations;
    SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
     WHERE pronamespace = 'idempotency'::regnamespace AND proname !~ '^idempotency_'"""
HAS_EXTENSION = "SELECT count(*) = 1 FROM pg_extension WHERE extname = 'idempotency'"
GRANT = "SELECT grant_idempotency('app', 'use', '{*}')"
LAST_STEP = "tg_tag = 'GRANT' AND to_regnamespace('idempotency_switch') IS NULL"
# The first version whose pg_dump has --exclude-extension, and whose server has transaction_timeout.
DUMP_VERSION = 17


@pytest.fixture
def owner(sh, start_server):
    """An empty database on a dedicated server, because tests crash it, or add a tablespace or a subscription."""
    start_server("wal_level = logical", "allow_in_place_tablespaces = on")
    administer(sh, "CREATE ROLE tenant LOGIN; CREATE ROLE app LOGIN; CREATE DATABASE shop OWNER tenant")
    administer(sh, "ALTER ROLE ALL SET search_path = idempotency")
    sh.env |= {"PGUSER": "tenant", "PGDATABASE": "shop", "DATABASE_URL": "dbname=shop"}


@pytest.fixture
def shop(sh, owner):
    """An application that uses the SQL edition."""
    follow(sh, INSTALL)
    query(sh, f"{APPLICATION}\n{NEWER_RECORDS}")


def administer(sh, script):
    return query(sh, script, PGUSER="postgres")


def state(sh):
    """Returns what the application's retries get, the stored data, and the results of using the open attempts."""
    return query(sh, CALLS, PGUSER="app"), query(sh, DATA)


def dump(sh):
    return re.sub(r"(?m)^\\(un)?restrict .*", "", follow(sh, "pg_dump -U postgres"))


def switch(sh, command=SWITCH):
    output = follow(sh, f"cd sql/hosted; {command}")
    assert query(sh, HAS_EXTENSION) == "t"
    return output


def rejection(sh, command=SWITCH, **env):
    """Returns the error of a switch, which must fail and change nothing."""
    before = dump(sh)
    output = follow(sh, f"cd sql/hosted; ! {command}", **env)
    assert dump(sh) == before and "now contains" not in output
    return output


def intervene_while_switch_waits(sh, action):
    follow(sh, f". tests/hosted/lib/waiting_switch.sh {action}", SWITCH=SWITCH)


def check_new_call_uses_direct_access(sh):
    new_call = "SELECT FROM debit_once(1, 'new', 1); SELECT idempotency_last_table_access()"
    assert query(sh, new_call, PGUSER="app") == "direct"


@pytest.mark.oldest_version
def test_switch_keeps_the_data(sh, shop):
    before, interface = state(sh), query(sh, INTERFACE)
    assert switch(sh) == "Schema idempotency now contains the extension."
    assert state(sh) == before
    assert set(interface.splitlines()) <= set(query(sh, INTERFACE).splitlines())
    assert query(sh, "TABLE idempotency_purge_state; SELECT verify_idempotency()") == ""
    check_new_call_uses_direct_access(sh)
    assert "nothing to switch" in rejection(sh)


@pytest.mark.parametrize(
    "release", [it if it == "0.2.0" else pytest.param(it, marks=pytest.mark.exhaustive) for it in RELEASES]
)
def test_switch_from_an_earlier_release(sh, owner, release):
    query(sh, "CREATE SCHEMA idempotency; GRANT USAGE ON SCHEMA idempotency TO app")
    sh.run('sql -1 -f "tests/upgrade/$1/hosted.sql"', release)
    query(sh, APPLICATION)
    replays = query(sh, CALLS)
    assert f"the SQL edition has version {release}, but" in rejection(sh)
    follow(sh, INSTALL)
    query(sh, NEWER_RECORDS)
    data = query(sh, DATA)
    switch(sh)
    assert state(sh) == (replays, data)
    assert query(sh, "SELECT verify_idempotency()") == ""


@pytest.mark.oldest_version
def test_switch_keeps_privileges_and_storage(sh, shop):
    administer(sh, """CREATE ROLE "o'; x"; CREATE ROLE backup LOGIN; CREATE ROLE blanket; CREATE ROLE suspended;
                      CREATE TABLESPACE "fast disk" OWNER tenant LOCATION ''""")
    query(sh, r"\i tests/hosted/lib/custom_settings.sql")
    settings = r"\i tests/hosted/lib/show_settings.sql"
    before = query(sh, settings)
    switch(sh)
    assert query(sh, settings) == before
    assert "COPY idempotency.idempotency_grant" in follow(sh, "pg_dump -U backup")
    blanket = """SELECT has_table_privilege('blanket', 'idempotency_grant', 'SELECT, INSERT, UPDATE'),
                        has_function_privilege('blanket', 'forget_scope'::regproc, 'EXECUTE')"""
    assert query(sh, blanket) == "f|f"


@pytest.mark.parametrize("schema", ["public", "Keys; %s"])
def test_switch_in_a_shared_schema(sh, owner, schema):
    administer(sh, f'ALTER ROLE ALL SET search_path = "{schema}"')
    follow(sh, INSTALL.replace("= idempotency", f'= "{schema}"'))
    query(sh, f"{APPLICATION}\n{NEWER_RECORDS}; CREATE TABLE mine AS SELECT 7 AS n")
    mine = "SELECT n, relnamespace FROM mine JOIN pg_class ON oid = mine.tableoid"
    before = state(sh), query(sh, mine)
    assert "-v schema=NAME" in rejection(sh)
    switch(sh, SWITCH.replace("=idempotency", f"={shlex.quote(schema)}"))
    assert (state(sh), query(sh, mine)) == before


@pytest.mark.oldest_version
def test_switch_names_what_it_would_lose(sh, shop):
    additions = {
        "view public.rich": "CREATE VIEW public.rich AS TABLE account",
        "view public.keys": "CREATE MATERIALIZED VIEW public.keys AS SELECT scope FROM idempotency_keys",
        "holder_id_fkey": "CREATE TABLE public.holder (id bigint REFERENCES account)",
        "sale.outcome": "ALTER TABLE public.sale ADD outcome idempotency_outcome",
        "sale.words": "ALTER TABLE public.sale ADD words text[] GENERATED ALWAYS AS (idempotency_words('a')) STORED",
        "function public.pay()": "CREATE FUNCTION public.pay() RETURNS jsonb RETURN debit_once(1, 'k', 1)",
        "account.nickname": "ALTER TABLE account ADD nickname text",
        "account.balance bigint NOT NULL DEFAULT 0": "ALTER TABLE account ALTER balance SET DEFAULT 0",
        "AS IDENTITY": "ALTER TABLE account ALTER account_id ADD GENERATED BY DEFAULT AS IDENTITY",
        "balance >= 5": """ALTER TABLE account DROP CONSTRAINT account_balance_check,
                               ADD CONSTRAINT account_balance_check CHECK (balance >= 5)""",
        "index idempotency.by_balance": "CREATE INDEX by_balance ON account (balance)",
        "trigger quiet": """CREATE TRIGGER quiet BEFORE UPDATE ON account
                                FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()""",
        "policy own": "CREATE POLICY own ON account USING (account_id = 1)",
        "row-level security on request_result": "ALTER TABLE request_result ENABLE ROW LEVEL SECURITY",
        "on account that role app granted": "GRANT SELECT ON account TO app WITH GRANT OPTION",
    }
    query(sh, ";".join(additions.values()))
    query(sh, "GRANT SELECT ON account TO PUBLIC", PGUSER="app")
    error = rejection(sh)
    assert [name for name in additions if name not in error] == []


@pytest.mark.oldest_version
def test_switch_rejects_an_unreadable_timeout(sh, shop):
    def set_timeouts(*values):
        targets = "ROLE app", "ROLE app IN DATABASE shop", "DATABASE shop", "ROLE ALL", "FUNCTION public.sell"
        pairs = zip(targets, values, strict=True)
        administer(sh, "".join(f"ALTER {target} SET idempotency.wait_timeout = $${it}$$;" for target, it in pairs))

    administer(sh, "ALTER DATABASE postgres SET idempotency.wait_timeout = 'in another database'")
    assert '"9sec" for the server' in rejection(sh, f"PGOPTIONS=--idempotency.wait_timeout=9sec {SWITCH}")
    set_timeouts("1 second", "1m", "00:00:02", "30d", "'); --")
    assert re.findall(r'"(.*)" for (.*)', rejection(sh).partition("ERROR")[2]) == [
        ("30d", "all roles"),
        ("00:00:02", "database shop"),
        ("'); --", "function public.sell(jsonb)"),
        ("1 second", "role app"),
        ("1m", "role app in database shop"),
    ]
    set_timeouts("-1", "1.5 s", "2min", "0", "500ms")
    switch(sh)
    assert query(sh, "SELECT FROM current_request(); SHOW idempotency.wait_timeout", PGUSER="app") == "1500ms"


def test_switch_rejects_new_row_security(sh, shop):
    administer(sh, """
        CREATE FUNCTION public.secure() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            EXECUTE format('ALTER TABLE IF EXISTS %s ENABLE ROW LEVEL SECURITY', current_setting('test.name'));
        END $$;
        CREATE EVENT TRIGGER secure_tables ON ddl_command_end WHEN TAG IN ('CREATE TABLE')
            EXECUTE FUNCTION public.secure()""")
    # The second is a table only in the extension.
    for table in "account", "idempotency_grant":
        error = rejection(sh, f"PGOPTIONS=--test.name=idempotency.{table} {SWITCH}")
        assert f"row-level security on {table}," in error and "secure_tables" in error
    administer(sh, "ALTER EVENT TRIGGER secure_tables DISABLE")
    switch(sh)
    assert query(sh, "SELECT debit_once(1, 'new', 1) IS NOT NULL", PGUSER="app") == "t"


def check_only_the_installing_role_may_switch(sh):
    for role in "postgres", "app":
        assert "Connect as tenant." in rejection(sh, PGUSER=role)


def check_switch_needs_create_on_the_database(sh):
    administer(sh, "ALTER DATABASE shop OWNER TO postgres")
    administer(sh, re.search(r"GRANT CREATE[^.]*", rejection(sh))[0])
    switch(sh)


def test_switch_rejects_other_roles(sh, shop):
    check_only_the_installing_role_may_switch(sh)
    check_switch_needs_create_on_the_database(sh)


def test_switch_rejects_an_untrusted_schema(sh, owner):
    sh.env["PGUSER"] = "postgres"
    follow(sh, INSTALL)
    query(sh, "GRANT CREATE ON SCHEMA idempotency TO app")
    assert "other roles can create objects" in rejection(sh)
    query(sh, "REVOKE CREATE ON SCHEMA idempotency FROM app; ALTER SCHEMA idempotency OWNER TO tenant")
    query(sh, re.search(r"ALTER SCHEMA[^.]*", rejection(sh))[0])
    switch(sh)


def test_switch_rejects_replicated_tables(sh, shop):
    administer(sh, """
        CREATE PUBLICATION of_all FOR ALL TABLES;
        CREATE PUBLICATION of_one FOR TABLE account;
        CREATE PUBLICATION of_schema FOR TABLES IN SCHEMA idempotency;
        CREATE PUBLICATION unrelated FOR TABLE public.sale;
        SELECT format('host=%s dbname=shop user=postgres', :'HOST') AS source \\gset
        CREATE SUBSCRIPTION incoming CONNECTION :'source' PUBLICATION of_one
            WITH (enabled = false, create_slot = false, slot_name = NONE)""")
    assert "by publication of_all, publication of_one, publication of_schema, subscription incoming\n" in rejection(sh)
    administer(sh, "DROP SUBSCRIPTION incoming; DROP PUBLICATION of_all, of_one, of_schema")
    switch(sh)


def test_switch_copies_a_key_that_commits_while_it_waits(sh, shop):
    query(sh, "BEGIN; SELECT accept_message('mailer', 'late'); PREPARE TRANSACTION 'late'")
    query(sh, "ALTER ROLE tenant SET default_transaction_isolation = 'repeatable read'")
    intervene_while_switch_waits(sh, "commit_transaction late")
    assert query(sh, HAS_EXTENSION) == "t"
    assert query(sh, "SELECT accept_message('mailer', 'late')") == "f"


@pytest.mark.exhaustive
def test_switch_gives_up_on_a_busy_table(sh, shop):
    query(sh, "BEGIN; SELECT accept_message('mailer', 'late'); PREPARE TRANSACTION 'late'")
    assert "finish any prepared transactions" in rejection(sh)


def interrupt(sh, condition, action):
    administer(sh, f"""
        CREATE OR REPLACE FUNCTION public.interrupt() RETURNS event_trigger LANGUAGE plpgsql
            AS $$ BEGIN IF {condition} THEN PERFORM {action}; END IF; END $$;
        DROP EVENT TRIGGER IF EXISTS interrupt;
        CREATE EVENT TRIGGER interrupt ON ddl_command_start EXECUTE FUNCTION public.interrupt()""")


def check_errors_change_nothing(sh):
    """The switch fails while the edition is partly dropped, gone, and already replaced."""
    for condition in "tg_tag = 'DROP VIEW'", "tg_tag = 'CREATE EXTENSION'", LAST_STEP:
        interrupt(sh, condition, "1 / 0")
        assert "division by zero" in rejection(sh)
    interrupt(sh, LAST_STEP, "pg_terminate_backend(pg_backend_pid())")
    assert "terminating connection" in rejection(sh)


def check_crash_changes_nothing(sh, before):
    interrupt(sh, LAST_STEP, "pg_advisory_xact_lock(1)")
    query(sh, "BEGIN; SELECT pg_advisory_xact_lock(1); PREPARE TRANSACTION 'pause'")
    intervene_while_switch_waits(sh, "crash_server")
    assert (query(sh, HAS_EXTENSION), state(sh)) == ("f", before)
    query(sh, "ROLLBACK PREPARED 'pause'")


def test_switch_is_interrupted(sh, shop):
    before = state(sh)
    check_errors_change_nothing(sh)
    check_crash_changes_nothing(sh, before)
    switch(sh)
    assert state(sh) == before


def move_back(major):
    """Returns the commands that copy the database shop to the database moved."""
    move = f'cd "$OUT"; OLD=shop NEW=moved\n{MOVE_BACK}'
    if major >= DUMP_VERSION:
        return move
    [line] = re.findall(r"delete the line `(.*?)` from both files", prose("switch-editions"))
    load = "psql -X -1"
    move = move.replace(load, f"sed -i '/^{line}$/d' keys.sql rest.sql && {load}")
    return f"use_conda postgresql={DUMP_VERSION}; {move}"


def check_retries_of_digests_are_rejected(sh):
    for call in (
        "reserve_request('s', 'digest:v1', 'k', '1')",
        "begin_attempt('s', 'digest:v1', 'k', '1')",
        "accept_message('s', 'digest', '1')",
        "accept_messages('s', '{digest}', '{1}')",
    ):
        assert sh.run('! sql -v VERBOSITY=sqlstate -c "SELECT $1"', call) == "ERROR:  0A000"


@pytest.mark.one_version
def test_switch_back(sh, shop, major):
    switch(sh)
    # The application starts to use two features that the SQL edition lacks.
    query(sh, """
        SELECT grant_idempotency('app', 'read', '{s}');
        SELECT configure_operation(o, '{"keep_request": "digest"}') FROM unnest('{digest:v1, accept:v1}'::text[]) AS o;
        SELECT run_sql_once('s', 'digest:v1', 'k', '1', 'SELECT 1'), accept_message('s', 'digest', '1');
        CREATE TABLE public.holder (id bigint REFERENCES account);
        INSERT INTO public.holder VALUES (1)""")
    administer(sh, "CREATE DATABASE moved OWNER tenant")
    follow(sh, INSTALL, PGDATABASE="moved")
    move = move_back(major)
    assert "keep_request" in follow(sh, f"{move} || true").partition("ERROR")[2]

    query(sh, "SELECT drop_operation('digest:v1'), drop_operation('accept:v1')")
    before = state(sh)
    follow(sh, move)
    sh.env["PGDATABASE"] = "moved"
    query(sh, GRANT)
    assert (query(sh, HAS_EXTENSION), state(sh), query(sh, "TABLE public.holder")) == ("f", before, "1")
    check_retries_of_digests_are_rejected(sh)


@pytest.mark.one_version
@pytest.mark.parametrize("schema", ["idempotency", "public"])
def test_switch_back_lists_additions(sh, owner, major, schema):
    administer(sh, f"ALTER ROLE ALL SET search_path = {schema}; CREATE DATABASE moved OWNER tenant")
    query(sh, f"CREATE SCHEMA idempotency; CREATE EXTENSION idempotency;\n{APPLICATION}\n{NEWER_RECORDS}")
    assert query(sh, LIST_ADDITIONS) == ""
    # The dump must bring this function, although it is in the extension's schema.
    query(sh, "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'")
    additions = {
        "account|constraint|account_balance_check1": "ALTER TABLE account ADD CHECK (balance < 1e9)",
        "account|index|account_balance_idx": "CREATE INDEX ON account (balance)",
        "account|policy|own": "CREATE POLICY own ON account FOR SELECT USING (account_id = 1)",
        "account|row-level security|": "ALTER TABLE account ENABLE ROW LEVEL SECURITY",
        "account|rule|keep": "CREATE RULE keep AS ON DELETE TO account DO INSTEAD NOTHING",
        "account|trigger|audit": "CREATE TRIGGER audit AFTER DELETE ON account EXECUTE FUNCTION audit()",
        "idempotency_record|index|idempotency_record_state_idx": "CREATE INDEX ON idempotency_record (state)",
    }
    before = state(sh)
    query(sh, ";".join([*additions.values(), f"GRANT CREATE ON SCHEMA {schema} TO app"]))
    listed = query(sh, LIST_ADDITIONS).splitlines()
    assert listed == list(additions)

    sh.env["PGDATABASE"] = "moved"
    follow(sh, INSTALL.replace("= idempotency", f"= {schema}"))
    follow(sh, move_back(major))
    query(sh, ";".join([*map(additions.get, listed), GRANT, "GRANT SELECT ON account TO app"]))
    assert "REVOKE CREATE" in query(sh, "SELECT * FROM verify_idempotency()")
    query(sh, f"REVOKE CREATE ON SCHEMA {schema} FROM app")
    assert (query(sh, HAS_EXTENSION), state(sh)) == ("f", before)
    assert query(sh, "SELECT account_id FROM account", PGUSER="app") == "1"


def check_removal_fails_if_a_policy_hides_rows(sh):
    query(sh, "ALTER TABLE account ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    lenient_psql = 'sql -v ON_ERROR_STOP=0 -v ON_ERROR_ROLLBACK=on <<<"$1" 2>&1'
    assert "would be affected by row-level security" in sh.run(lenient_psql, REMOVE)
    query(sh, "ALTER TABLE account NO FORCE ROW LEVEL SECURITY")


def test_switch_off_and_reinstall(sh, shop):
    switch(sh)
    before = state(sh)
    check_removal_fails_if_a_policy_hides_rows(sh)
    assert query(sh, f"{REMOVE}\n{HAS_EXTENSION};\n{REINSTALL}\n{GRANT}") == "f"
    assert state(sh) == before
