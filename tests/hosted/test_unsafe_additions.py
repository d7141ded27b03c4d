"""The SQL edition runs as the owner, so it rejects a call that would ignore a policy or queue an unsafe trigger."""

import pytest
from docs.procedures import query
from harness.editions import SQL_EDITION, install_edition

pytestmark = pytest.mark.hosted

CONTENTS = """
    INSERT INTO account VALUES (1, 100), (2, 100);
    SELECT debit_once(2, 'old', 1), consume_once('s', md5('old')::uuid, 2, 1), grant_idempotency('app', 'use', '{*}');
    CREATE FUNCTION public.audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE FUNCTION public.answer(text[], text[], jsonb[]) RETURNS TABLE (n int8, r jsonb)
    LANGUAGE sql AS 'SELECT 1, $3[1]';
    CREATE TABLE public.other ();
    GRANT SELECT ON public.other TO app"""
ENABLE = "ALTER TABLE account ENABLE ROW LEVEL SECURITY;"
FORCE = f"{ENABLE} ALTER TABLE account FORCE ROW LEVEL SECURITY;"
OWN = "CREATE POLICY own ON account USING (account_id = 1);"
DEBIT = "debit_once(2, 'new', 1)"
WRITES = [
    DEBIT,
    "debit_request(2, 'old', 1)",
    "consume_once('s', md5('new')::uuid, 2, 1)",
    "consume_once('s', md5('old')::uuid, 2, 1)",
    "abandon_request('2', 'debit:v1', 'old')",
    "abandon_request('2', 'debit:v1', 'new')",
]
LOOKUPS = ["find_request('2', 'debit:v1', 'old')", "find_request('s', 'consume:v1', md5('old')::uuid::text)"]
# A first call for each place that writes a record.
FIRST_CALLS = [
    ("account", DEBIT),
    ("account", "consume_once('s', md5('new')::uuid, 2, 1)"),
    ("request_result", DEBIT),
    ("account", "debit_batch('{2}', '{new}', '{1}')"),
    ("request_result", "debit_batch('{2}', '{new}', '{1}')"),
    ("idempotency_record", "run_batch('{s}', 'a:v1', '{k}', '{1}', 'public.answer(text[], text[], jsonb[])')"),
    ("processed_message", "consume_once('s', md5('new')::uuid, 2, 1)"),
    ("accepted_message", "accept_message('s', 'm')"),
    ("accepted_message", "accept_messages('s', '{m}')"),
    ("accepted_position", "accept_position('s', 'log', 1)"),
    ("idempotency_record", "reserve_request('s', 'a:v1', 'k', '1')"),
    ("idempotency_record", "reserve_request('s', 'a:v1', 'k', '1', '0')"),
    ("idempotency_attempt_history", "begin_attempt('s', 'a:v1', 'k', '1')"),
]


@pytest.fixture(autouse=True)
def _installed(sh, tenant):
    query(sh, "CREATE ROLE app LOGIN; CREATE ROLE guest LOGIN", PGUSER="postgres")
    query(sh, f"ALTER DATABASE {sh.env['PGDATABASE']} SET search_path = idempotency")
    install_edition(sh, SQL_EDITION, CONTENTS)


def attempt(call):
    """Returns psql commands that print the call's SQLSTATE and number of rows, and roll the call back."""
    return f"BEGIN; SELECT FROM {call};\n\\echo :SQLSTATE :ROW_COUNT\nROLLBACK;\n"


def results(sh, script, role="app"):
    return sh.run('sql -v ON_ERROR_STOP=0 <<<"$1" 2>/dev/null', script, PGUSER=role).splitlines()


def trigger_on(table, event="INSERT OR UPDATE"):
    action = "FOR EACH ROW EXECUTE FUNCTION public.audit()"
    return f"CREATE CONSTRAINT TRIGGER late AFTER {event} ON {table} DEFERRABLE {action};"


def require_version_18(sh):
    if int(sh.env["MAJOR"]) < 18:
        pytest.skip("before PostgreSQL 18, a deferred trigger runs as the caller")


@pytest.mark.parametrize(
    "policies",
    [
        ENABLE + OWN,
        f"{ENABLE} CREATE POLICY minimum ON account FOR UPDATE TO app USING (true) WITH CHECK (balance > 100)",
        f"{FORCE} {OWN} CREATE POLICY all_rows ON account TO tenant USING (true)",
        f"{FORCE} {OWN} CREATE POLICY more_rows ON account TO tenant USING (account_id > 0)",
        f"{FORCE} {OWN} CREATE POLICY reads ON account FOR SELECT TO tenant USING (true)",
        f"{FORCE} {OWN} CREATE POLICY reads ON account FOR SELECT USING (current_user = 'tenant')",
        f"""{FORCE} CREATE POLICY own ON account FOR UPDATE USING (account_id = 1);
            CREATE POLICY reads ON account FOR SELECT TO tenant USING (account_id > 0)""",
        f"{FORCE} {OWN} CREATE POLICY closed ON account AS RESTRICTIVE FOR SELECT TO app USING (false)",
        f"{FORCE} CREATE POLICY own ON account USING (current_user = 'tenant' OR account_id = 1)",
        f"""{ENABLE} CREATE POLICY all_rows ON account USING (true);
            CREATE POLICY own ON account AS RESTRICTIVE USING (account_id = 1)""",
    ],
    ids=[
        "plain",
        "check",
        "owner_exempt",
        "owner_has_more",
        "owner_reads_all",
        "reader_tested",
        "caller_reads_nothing",
        "caller_is_denied",
        "current_user",
        "restrictive",
    ],
)
def test_policy_that_would_be_ignored_rejects_every_call(sh, policies):
    query(sh, policies)
    assert set(results(sh, "".join(map(attempt, WRITES + LOOKUPS)))) == {"42501 0"}
    assert results(sh, attempt("debit_once(1, 'new', 1)"), role="tenant") == ["00000 1"]


def test_forced_policy_hides_the_account_from_retries_and_lookups(sh):
    query(sh, FORCE + OWN)
    assert set(results(sh, "".join(map(attempt, WRITES)))) == {"23503 0"}
    assert set(results(sh, "".join(map(attempt, LOOKUPS)))) == {"00000 0"}
    assert results(sh, attempt("debit_once(1, 'new', 1)")) == ["00000 1"]


@pytest.mark.parametrize(
    "policies",
    [
        OWN,
        ENABLE,
        f"{ENABLE} CREATE POLICY reads ON account FOR SELECT USING (account_id = 1)",
        f"{ENABLE} CREATE POLICY closed ON account USING (false)",
        f"{ENABLE} CREATE POLICY guests ON account TO guest USING (account_id = 1)",
        f"{ENABLE} {OWN} CREATE POLICY all_rows ON account TO app USING (true)",
        f"{ENABLE} {OWN} ALTER ROLE app BYPASSRLS",
        f"{FORCE} CREATE POLICY kind ON account USING (current_setting('app.kind', true) IS DISTINCT FROM 'USER')",
        f"""{FORCE} CREATE POLICY own ON account USING (account_id = 2);
            CREATE POLICY reads ON account FOR SELECT TO app USING (true)""",
    ],
    ids=[
        "not_enabled",
        "none",
        "select",
        "constant",
        "other_role",
        "overridden",
        "bypassed",
        "literal",
        "caller_reads_all",
    ],
)
def test_policy_that_does_not_limit_the_caller_is_allowed(sh, policies):
    query(sh, policies, PGUSER="postgres")
    assert results(sh, attempt(DEBIT)) == ["00000 1"]


def test_policy_is_checked_for_the_possible_owners_of_a_function(sh):
    query(sh, f"{ENABLE} {OWN} CREATE FUNCTION public.debit() RETURNS jsonb SECURITY DEFINER RETURN {DEBIT}")
    assert results(sh, attempt("public.debit()"), role="guest") == ["42501 0"]
    query(sh, "SELECT revoke_idempotency('app')")
    assert results(sh, attempt("public.debit()"), role="guest") == ["00000 1"]


@pytest.mark.parametrize("isolation", ["READ COMMITTED", "REPEATABLE READ"])
@pytest.mark.parametrize("addition", [ENABLE + OWN, trigger_on("account")], ids=["policy", "trigger"])
def test_open_session_notices_an_addition(sh, addition, isolation):
    """The call is planned before the addition, and again with a snapshot that is older than the addition."""
    if "TRIGGER" in addition:
        require_version_18(sh)
    script = f"""{attempt(DEBIT) * 7}
                 BEGIN ISOLATION LEVEL {isolation}; SELECT;
                 \\! psql -qX -U tenant -c '{addition}'
                 TABLE public.other; SELECT FROM {DEBIT}; ROLLBACK;
                 {attempt(DEBIT)}"""
    assert results(sh, script) == ["00000 1"] * 7 + ["42501 0"]


@pytest.mark.parametrize(("table", "call"), FIRST_CALLS)
def test_deferrable_trigger_needs_a_search_path(sh, table, call):
    require_version_18(sh)
    query(sh, trigger_on(table))
    hint = sh.run('sql -c "SELECT FROM $1" 2>&1 | grep ^HINT || true', call, PGUSER="app")
    assert results(sh, attempt(call), role="tenant") == ["00000 1"]
    query(sh, hint[hint.index("ALTER FUNCTION") :])
    assert results(sh, attempt(call)) == ["00000 1"]


def writing_trigger(code):
    """Returns a script after which each debit runs the code. The table public.log has an unsafe trigger."""
    return f"""
        CREATE TABLE public.log (id int); {trigger_on("public.log")}
        CREATE FUNCTION public.on_debit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {code}; RETURN NULL; END $$;
        CREATE TRIGGER on_debit AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION public.on_debit();"""


@pytest.mark.parametrize(
    ("code", "tables"),
    [
        ("INSERT INTO public.log VALUES (1)", ""),
        ("EXECUTE format('INSERT INTO public.%I VALUES (1)', 'log')", ""),
        ("INSERT INTO entries VALUES (1)", "CREATE VIEW entries AS TABLE public.log"),
        (
            "UPDATE parent SET id = 2",
            """CREATE TABLE parent (id int PRIMARY KEY);
               ALTER TABLE public.log ADD FOREIGN KEY (id) REFERENCES parent ON UPDATE CASCADE""",
        ),
    ],
    ids=["statement", "dynamic", "view", "cascade"],
)
def test_deferrable_trigger_on_a_table_that_a_trigger_writes_to(sh, code, tables):
    require_version_18(sh)
    query(sh, writing_trigger(code) + tables)
    assert results(sh, attempt(DEBIT)) == ["42501 0"]
    assert 'trigger "late" on public.log ' in query(sh, "SELECT problem FROM verify_idempotency()")
    query(sh, "ALTER FUNCTION public.audit SET search_path = pg_catalog, pg_temp")
    assert results(sh, attempt(DEBIT)) == ["00000 1"]


def test_open_session_notices_that_such_a_trigger_is_fixed(sh):
    require_version_18(sh)
    query(sh, writing_trigger("INSERT INTO public.log VALUES (1)"))
    fix = "ALTER FUNCTION public.audit SET search_path = pg_catalog"
    script = f"{attempt(DEBIT)} \\! psql -qX -U tenant -c '{fix}'\n{attempt(DEBIT)}"
    assert results(sh, script) == ["42501 0", "00000 1"]


@pytest.mark.parametrize(
    ("access", "result"),
    [
        ("GRANT SELECT ON public.log TO tenant", "00000 1"),
        ("GRANT INSERT (id) ON public.log TO tenant", "42501 0"),
        ("GRANT DELETE ON public.log TO PUBLIC", "42501 0"),
        ("CREATE VIEW public.entries AS TABLE public.log; GRANT INSERT ON public.entries TO tenant", "42501 0"),
        (
            """CREATE TABLE public.parent (id int); ALTER TABLE public.log INHERIT public.parent;
               GRANT UPDATE ON public.parent TO tenant""",
            "42501 0",
        ),
        (
            """CREATE TABLE public.parent (id int PRIMARY KEY); GRANT DELETE ON public.parent TO tenant;
               ALTER TABLE public.log ADD FOREIGN KEY (id) REFERENCES public.parent ON DELETE CASCADE""",
            "42501 0",
        ),
        ("GRANT SELECT ON public.log TO tenant; SET ROLE tenant; CREATE VIEW report AS TABLE public.log", "00000 1"),
    ],
    ids=["read_only", "column", "public", "view", "parent", "cascade", "own_view"],
)
def test_trigger_of_another_application_counts_if_the_owner_can_write(sh, access, result):
    require_version_18(sh)
    query(sh, writing_trigger("NULL"))
    query(sh, f"ALTER TABLE public.log OWNER TO guest; {access}", PGUSER="postgres")
    assert results(sh, attempt(DEBIT)) == [result]


@pytest.mark.parametrize(
    "addition",
    [
        "CREATE RULE log AS ON UPDATE TO account DO ALSO INSERT INTO public.other DEFAULT VALUES",
        "ALTER TABLE request_result ADD COLUMN logged bool, ALTER logged SET DEFAULT public.log()",
        "ALTER TABLE account ADD CHECK (public.log()) NOT VALID",
    ],
    ids=["rule", "default", "constraint"],
)
def test_added_code_other_than_a_trigger_counts(sh, addition):
    require_version_18(sh)
    log = """CREATE FUNCTION public.log() RETURNS bool
             BEGIN ATOMIC INSERT INTO public.other DEFAULT VALUES RETURNING true; END"""
    query(sh, f"{trigger_on('public.other')} {log}; {addition}")
    assert results(sh, attempt(DEBIT)) == ["42501 0"]
    assert 'trigger "late" on public.other ' in query(sh, "SELECT problem FROM verify_idempotency()")


@pytest.mark.parametrize(
    "addition",
    [
        "CREATE RULE keep AS ON DELETE TO account DO INSTEAD NOTHING",
        "ALTER TABLE account ADD COLUMN flag bool DEFAULT public.flag()",
        "CREATE POLICY flagged ON account FOR SELECT USING (public.flag())",
        "CREATE TRIGGER keep BEFORE TRUNCATE ON request_result EXECUTE FUNCTION public.audit()",
        "ALTER TABLE request_result ADD COLUMN id uuid DEFAULT gen_random_uuid(), ADD COLUMN n serial",
    ],
    ids=["rule", "default", "policy", "truncate", "built_in"],
)
def test_added_code_that_cannot_write_during_a_call_does_not_count(sh, addition):
    query(sh, f"{trigger_on('public.other')} CREATE FUNCTION public.flag() RETURNS bool RETURN true; {addition}")
    assert results(sh, attempt(DEBIT)) == ["00000 1"]


def test_trigger_on_another_table_is_allowed_without_added_code(sh):
    query(sh, trigger_on("public.other"))
    assert set(results(sh, "".join(attempt(call) for _, call in FIRST_CALLS))) == {"00000 1"}
    assert "trigger" not in query(sh, "SELECT problem FROM verify_idempotency()")


def test_trigger_that_the_call_cannot_queue_is_allowed(sh):
    query(sh, trigger_on("account", "INSERT OR DELETE") + trigger_on("accepted_message"))
    assert results(sh, attempt(DEBIT)) == ["00000 1"]
