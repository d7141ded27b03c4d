"""The table in docs/monitoring.md defines the alerts. Prometheus, Grafana and the page's query each have a copy."""

import json
import re
import socket
import subprocess
import time
from contextlib import ExitStack
from urllib.request import ProxyHandler, build_opener

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.docs

PROMETHEUS = ROOT / "examples/prometheus"
GRAFANA = json.loads((ROOT / "examples/grafana/grafana-alerts.json").read_text())["groups"][0]
PANELS = json.loads((ROOT / "examples/grafana/grafana-dashboard.json").read_text())["panels"]
CHECKLIST = re.findall(r"```(?:pg)?sql\n([^`]*'Idempotency[^`]*)```", (ROOT / "docs/monitoring.md").read_text())
MANUAL = re.findall(r"^\| `(Idempotency\w+)` \| (\w+) \| (.*?) \|", (ROOT / "docs/monitoring.md").read_text(), re.M)
SEVERITY = {name: severity for name, severity, _ in MANUAL}
RECOVERY_JOBS = "public.recovery_jobs (operation text PRIMARY KEY, succeeded_at timestamptz NOT NULL DEFAULT now())"
FAILED = "IdempotencyMonitoringFailed"
EDITIONS = {
    "extension": "CREATE EXTENSION idempotency SCHEMA idempotency",
    "sql_edition": "\\i sql/hosted/idempotency.sql",
}


@pytest.fixture
def tools(sh):
    # Since Debian 13, promtool has its own package.
    code = """need_unpacked prometheus; need_unpacked promtool; need_unpacked prometheus-sql-exporter
              declare -p PATH"""
    sh.export(sh.once("prometheus", code))


def grafana_threshold(rule):
    evaluator = rule["data"][1]["model"]["conditions"][0]["evaluator"]
    assert evaluator["type"] == "gt"
    return evaluator["params"][0]


def test_alerts_agree():
    def number(condition):
        amount, unit = re.search(r"(\d[\d,]*) ?(minutes|days|%|)", condition).groups()
        return int(amount.replace(",", "")) * {"minutes": 60, "days": 86400, "%": 0.01, "": 1}[unit]

    def last_comparison(text):
        return float(re.findall(r"> ([\d.]+)", text)[-1])

    text = (PROMETHEUS / "rules.yml").read_text()
    prometheus = re.findall(r"- alert: (\w+)(.*?)severity: (\w+).*?summary: ([^\n]*)", text, re.S)
    grafana = {rule["title"]: rule for rule in GRAFANA["rules"]}
    assert MANUAL
    assert MANUAL == [(name, severity, summary) for name, _, severity, summary in prometheus]
    assert MANUAL == [(name, it["labels"]["severity"], it["annotations"]["summary"]) for name, it in grafana.items()]

    # This alert has a duration instead of a threshold. test_alerts_timing checks it for Prometheus.
    thresholds = {name: number(condition) for name, _, condition in MANUAL}
    minutes = thresholds.pop(FAILED) // 60
    failed = grafana.pop(FAILED)
    assert (failed["for"], failed["execErrState"]) == (f"{minutes}m", "Alerting")
    assert f"if the query has failed for {minutes} minutes" in (ROOT / "docs/monitoring.md").read_text()

    assert thresholds == {name: last_comparison(rule) for name, rule, _, _ in prometheus if name != FAILED}
    assert thresholds == {name: grafana_threshold(rule) for name, rule in grafana.items()}
    assert {rule["for"] for rule in grafana.values()} == {"0s"} and GRAFANA["interval"] == "30s"
    assert f"'{FAILED}', '{SEVERITY[FAILED]}'" in CHECKLIST[0]
    queries = "".join(CHECKLIST).replace(FAILED, "")
    checklist = re.findall(r"'(Idempotency\w+)'.*?'(\w+)'.*?> ([\d.]+)", queries, re.S)
    assert {name: (severity, float(value)) for name, severity, value in checklist} == {
        name: (SEVERITY[name], value) for name, value in thresholds.items()
    }
    for panel in PANELS:
        if panel["type"] == "stat":
            name = re.search(r"Alert: (\w+)", panel["description"])[1]
            assert panel["fieldConfig"]["defaults"]["thresholds"]["steps"][-1]["value"] == thresholds[name]


def unresolved(failures, phase):
    """The count at each time, if the job runs at `phase` in each minute and resolves the keys that are a minute old."""
    return lambda now: sum(now - (now - phase) % 60 - 60 < failure <= now for failure in failures)


def test_alerts_timing(sh, tools):
    """Runs promtool's unit tests on simulated series, with the intervals of the shipped files."""
    interval = int(re.search(r"interval: (\d+)s", (PROMETHEUS / "sql_exporter.yml").read_text())[1])
    scrape = int(re.search(r"scrape_interval: (\d+)s", (PROMETHEUS / "prometheus.yml").read_text())[1])
    start, end = 300, 1500
    target = 'job="idempotency",instance="exporter"'
    unknown = f'sql_idempotency_metrics{{{target},operation="charge",metric="unknown_attempts"}}'
    oldest = f'sql_idempotency_attention{{{target},operation="charge",kind="unknown",metric="age_seconds"}}'
    job = f'sql_idempotency_recovery{{{target},operation="charge",metric="age_seconds"}}'
    up = f"up{{{target}}}"
    clocks = [f'sql_idempotency_{it}{{{target},metric="scraped_at"}}' for it in ("metrics", "attention", "recovery")]
    healthy = {up: lambda now: 1} | dict.fromkeys(clocks, lambda now: now)
    tests = []

    def scenario(name, series, *periods):
        """Each period is the first and last second after `start`, and the alerts that fire throughout."""
        # The exporter repeats its last result between two queries.
        times = [now - now % interval for now in range(0, end + 1, scrape)]
        inputs = [{"series": it, "values": " ".join(map(str, map(f, times)))} for it, f in (healthy | series).items()]
        checks = [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": f"{start + second}s",
                "exp_samples": [{"labels": f'{{alertname="Idempotency{it}"}}', "value": 1} for it in alerts],
            }
            for first, last, *alerts in periods
            for second in {*range(first, last, 60), last}
        ]
        tests.append({"name": name, "interval": f"{scrape}s", "input_series": inputs, "promql_expr_test": checks})

    page, ticket = "AttemptsAccumulate", "AttemptOverdue"
    for phase in 1, 31:
        burst = unresolved([start + 1] * 300, phase)
        scenario("300 failures at once", {unknown: burst}, (0, 0), (60, 300, page), (600, 600))
        steady = unresolved(range(start, start + 1800, 6), phase)
        scenario("300 failures in half an hour", {unknown: steady}, (180, 1200, page))
    scenario("the job resolves nothing", {unknown: lambda now: 300 * (now > start)}, (60, 1200, page))
    scenario("a crash", {unknown: unresolved([start] * 8, 59)}, (0, 600))
    scenario(
        "an old key, and then an incident",
        {unknown: lambda now: 1 + 300 * (now > start + 600), oldest: lambda now: 86400 + now},
        (0, 600, ticket),
        (660, 900, ticket, page),
    )
    scenario("each pass takes ten minutes", {job: lambda now: now % 660}, (0, 1200))
    scenario("the job stops", {job: lambda now: max(0, now - start)}, (0, 900), (960, 1200, "RecoveryStopped"))

    failure = (0, 240), (330, 1200, "MonitoringFailed")
    for clock in clocks:
        scenario(f"{clock} is cached", {clock: lambda now: min(now, start)}, *failure)
        scenario(f"{clock} never succeeds", {clock: lambda now: "_"}, (0, 600, "MonitoringFailed"))
    down = dict.fromkeys(clocks, lambda now: now if now <= start else "_") | {up: lambda now: int(now <= start)}
    scenario("the exporter stops", down, *failure)
    scenario("no target", dict.fromkeys(healthy, lambda now: "_"), (0, 600, "MonitoringFailed"))
    scenario("a failover", dict.fromkeys(clocks, lambda now: start if start < now < start + 180 else now), (0, 600))

    server = 'sql_idempotency_server{{job="idempotency",instance="{}",database="shop",system_identifier="{}"}}'.format
    standby = {server("exporter", 1): lambda now: 1}
    scenario("only a standby is watched", standby, (0, 600, "MonitoringFailed"))
    scenario("its primary is watched too", standby | {server("second", 1): lambda now: 0}, (0, 600))
    scenario("another primary is watched", standby | {server("second", 2): lambda now: 0}, (0, 600, "MonitoringFailed"))
    scenario("a switchover", {server("exporter", 1): lambda now: int(start < now < start + 120)}, (0, 600))

    sh.run("promtool check config examples/prometheus/prometheus.yml", expect=f"{len(MANUAL)} rules found")
    suite = {"rule_files": [str(PROMETHEUS / "rules.yml")], "evaluation_interval": "15s", "tests": tests}
    (sh.folder / "rules_test.json").write_text(json.dumps(suite))
    sh.run('promtool test rules "$OUT/rules_test.json"')


def lowered(text):
    """A test can neither store a million records quickly, nor backdate a prepared transaction."""
    return re.sub(r"\b300\b", "0", text.replace("1000000", "50"))


@pytest.fixture
def prometheus(sh, tools, database):
    """Starts the exporter and Prometheus with shorter timers. Returns a function that evaluates an expression."""
    with socket.socket() as first, socket.socket() as second:
        first.bind(("127.0.0.1", 0))
        second.bind(("127.0.0.1", 0))
        exporter, server = (f"127.0.0.1:{it.getsockname()[1]}" for it in (first, second))
    for path in PROMETHEUS.glob("*.yml"):
        text = lowered(path.read_text()).replace("127.0.0.1:9237", exporter).replace("[2m]", "[2s]")
        text = re.sub(r"interval: \w+", "interval: 400ms", re.sub(r"for: \d+m", "for: 0s", text))
        (sh.folder / path.name).write_text(text)
    url = f"postgres://monitor@/{sh.env['PGDATABASE']}?host={sh.env['PGHOST']}&sslmode=disable"
    commands = [
        f"prometheus-sql-exporter -config.file sql_exporter.yml -web.listen-address {exporter}",
        f"prometheus --config.file prometheus.yml --storage.tsdb.path data --web.listen-address {server}",
    ]
    env = {"PATH": sh.env["PATH"], "DATABASE_URL": url}

    def evaluate(expression):
        opener = build_opener(ProxyHandler({}))
        try:
            with opener.open(f"http://{server}/api/v1/query", f"query={expression}".encode()) as response:
                return [sample["metric"] for sample in json.load(response)["data"]["result"]]
        except OSError:
            assert [process.poll() for process in processes] == [None, None], f"see the logs in {sh.folder}"
            return []

    processes = []
    with ExitStack() as stack:
        for command in map(str.split, commands):
            log = stack.enter_context(open(sh.folder / f"{command[0]}.log", "w"))
            process = stack.enter_context(subprocess.Popen(command, cwd=sh.folder, env=env, stdout=log, stderr=log))
            stack.callback(process.kill)
            processes.append(process)
        yield evaluate


@pytest.mark.parametrize("name", [f"alerts_fire/{edition}" for edition in EDITIONS])
def test_alerts_fire(sh, prometheus, name):
    """Every copy reports the same alerts for a real database, through a role that has only read access."""

    def owner(*statements):
        return sh.run('sql "${@/#/--command=}"', "SET search_path = idempotency", *statements)

    def read(query, search_path="idempotency"):
        """Returns the rows, or None if the query fails."""
        statement = f"SELECT COALESCE(json_agg(q), '[]') FROM ({lowered(query).strip().rstrip(';')}) AS q"
        command = [sh.env["PSQL"], "-XAt", "-U", "monitor", "-c", statement]
        env = sh.env | {"PGOPTIONS": f"-c search_path={search_path}"}
        result = subprocess.run(command, env=env, stdout=subprocess.PIPE)
        return None if result.returncode else json.loads(result.stdout)

    def in_grafana():
        for rule in GRAFANA["rules"]:
            rows = read(rule["data"][0]["model"]["rawSql"])
            if rows is None and rule["execErrState"] == "Alerting":
                yield rule["title"], ""
            for row in rows or []:
                # Grafana takes a row's only number as its value, and its texts as labels.
                operation, (value,) = row.pop("operation", ""), row.values()
                if value > float(lowered(str(grafana_threshold(rule)))):
                    yield rule["title"], operation

    def in_prometheus():
        return {(it["alertname"], it.get("operation", "")) for it in prometheus('ALERTS{alertstate="firing"}')}

    def wait_for(function, expected):
        deadline = time.monotonic() + int(sh.env.get("TEST_TIMEOUT", 300))
        while (actual := function()) != expected and time.monotonic() < deadline:
            time.sleep(0.1)
        assert actual == expected

    def expect(alerts, checklist=CHECKLIST):
        assert set(in_grafana()) == alerts
        if (FAILED, "") not in alerts:
            rows = [list(row.values()) for query in checklist for row in read(query, "public")]
            assert {(alert, operation or "") for alert, _, operation in rows} == alerts
            assert None not in [read(target["rawSql"]) for panel in PANELS for target in panel.get("targets", [])]
        wait_for(in_prometheus, alerts)

    if "libxml" not in sh.run('"$PG_CONFIG" --configure'):
        pytest.skip("this server was built without XML support")
    edition = name.partition("/")[2]
    owner("CREATE SCHEMA idempotency", EDITIONS[edition], "REVOKE ALL ON SCHEMA public FROM PUBLIC")
    owner("CREATE ROLE monitor LOGIN")

    # With access to only some scopes, the metrics are empty, and no query fails. The SQL edition has no such grants.
    if edition == "extension":
        owner("SELECT grant_idempotency('monitor', 'read', scopes => '{shop}')")
        wait_for(lambda: bool(prometheus("sql_idempotency_attention")), True)
        assert not prometheus("sql_idempotency_metrics")
    expect({(FAILED, "")})

    # A new database also has no metrics, but is healthy.
    owner("SELECT grant_idempotency('monitor', 'read', scopes => '{*}')")
    assert read("TABLE idempotency_metrics") == []
    expect(set(), CHECKLIST[:1])
    wait_for(lambda: len(prometheus('sql_idempotency_server{database!="",system_identifier!=""} == 0')), 1)

    # An application without a recovery job.
    owner("""SELECT configure_operation('charge:v1', '{"retention": "10 days"}')""")
    expect(set(), CHECKLIST[:1])

    # The role cannot read the job's table. The exporter still serves the query's previous result.
    owner(f"CREATE TABLE {RECOVERY_JOBS}", "GRANT USAGE ON SCHEMA public TO monitor")
    expect({(FAILED, "")})

    owner("GRANT SELECT ON public.recovery_jobs TO monitor", "\\i tests/docs/alerts.sql")
    alerts = {
        ("IdempotencyAttemptsAccumulate", "eleven:v1"),
        ("IdempotencyRecoveryStopped", "stopped:v1"),
        ("IdempotencyAttemptOverdue", "charge:v1"),
        ("IdempotencyAttemptOverdue", "crashed:v1"),
        ("IdempotencyAttemptOverdue", "released:v1"),
        ("IdempotencyTransactionPrepared", ""),
        ("IdempotencyPurgeSlow", "unpurged:v1"),
        ("IdempotencyRetentionMissing", "unlimited:v1"),
    }
    if owner("SELECT bool_and(not_counted_because IS NULL) FROM idempotency_metrics") == "t":
        alerts.add(("IdempotencyRetryLate", "late:v1"))
    expect(alerts)

    # A bad deployment pages, although the operation already has a ticket.
    owner(
        """CREATE TEMP TABLE charges AS SELECT i::text AS key, token
             FROM generate_series(1, 300) AS i, begin_attempt('shop', 'charge:v1', i::text, '{}')""",
        "SELECT count(fail_attempt('shop', 'charge:v1', key, token)) FROM charges",
    )
    expect(alerts | {("IdempotencyAttemptsAccumulate", "charge:v1")})


@pytest.mark.parametrize("name", [f"alerts_by_role/{edition}" for edition in EDITIONS])
def test_alerts_by_role(sh, database, name):
    """The page's query reports a healthy database only to a role that can see every scope."""

    def run(*statements):
        return sh.run('sql "${@/#/--command=}"', "SET search_path = idempotency", *statements)

    def alerts():
        """Returns each role's alerts or error."""
        code = """for role in "${@:2}"; do echo "$role:" $(sql -U "$role" -c "$1" 2>&1 | cut -d '|' -f 1); done"""
        return dict(re.findall(r"^(\w+): ?(.*)", sh.run(code, CHECKLIST[0], *roles), re.M))

    edition = name.partition("/")[2]
    full = {"reader": "'read', '{*}'", "jobs": "'operate', '{*}'"}
    partial = {"tenant": "'read', '{ada}'", "by_setting": "'read', scope_setting => 'app.tenant_id'"}
    if edition == "sql_edition":
        partial = {}
    grants = full | partial | {"webapp": "'use', '{*}'"}
    roles = ["shop_owner", "stranger", *grants]
    run(*(f"CREATE ROLE {role} LOGIN" for role in roles))
    run(f'GRANT CREATE ON DATABASE "{sh.env["PGDATABASE"]}" TO shop_owner')
    calls = (f"SELECT grant_idempotency('{role}', {arguments})" for role, arguments in grants.items())
    run("SET ROLE shop_owner", "CREATE SCHEMA idempotency", EDITIONS[edition], *calls)

    def expect(alert):
        actual = alerts()
        assert "permission denied" in actual.pop("stranger") and "permission denied" in actual.pop("webapp")
        assert actual == dict.fromkeys(["shop_owner", *full], alert) | dict.fromkeys(partial, FAILED)

    assert run("SELECT count(*) FROM idempotency_metrics") == "0"
    expect("")
    run(
        "SELECT begin_attempt('ada', 'charge:v1', i::text, '{}') FROM generate_series(1, 12) AS i",
        "UPDATE idempotency_record SET lease_until = now()",
    )
    expect("IdempotencyAttemptsAccumulate")


def test_alerts_on_a_standby(sh, start_server):
    """Each copy's query recognizes a standby, until its promotion."""
    start_server()
    script = """. tests/harness/scenario.sh; . tests/harness/standby.sh
                sql -c "$1" >/dev/null
                create_standby; standby_ctl start
                PGOPTIONS='-c search_path=idempotency' sql -h "$STANDBY" -c "$2" >"$OUT/standby"
                standby_ctl promote
                PGOPTIONS='-c search_path=idempotency' sql -h "$STANDBY" -c "$2" >"$OUT/promoted" """
    (grafana,) = (rule["data"][0]["model"]["rawSql"] for rule in GRAFANA["rules"] if rule["title"] == FAILED)
    exporter = (PROMETHEUS / "sql_exporter.yml").read_text().rpartition("query: |")[2]
    queries = f"""{CHECKLIST[0]} SELECT 'grafana', failed FROM ({grafana}) AS q;
                  SELECT metric, value FROM ({exporter}) AS q"""
    sh.run(script, f"CREATE SCHEMA idempotency; {EDITIONS['extension']}", queries)
    assert (sh.folder / "standby").read_text().split() == [f"{FAILED}|page|", "grafana|1", "in_recovery|1"]
    assert (sh.folder / "promoted").read_text().split() == ["grafana|0", "in_recovery|0"]
