"""The calls whose every place is made to fail, each in a database of its own with the extension in `public`.

An entry of ONCE gives up to three: the first call, its retry, and another request under its key.
"""

from typing import NamedTuple

TOKEN = "'11111111-1111-4111-8111-111111111111'"
KEY = "'s', 'o:v1', 'k'"
OWNED = f"{KEY}, {TOKEN}"

TEMPLATE = """
CREATE TABLE effect (what jsonb);
CREATE INDEX ON effect (what);
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO effect VALUES (request);
    IF request ? 'refuse' THEN
        RAISE 'no' USING ERRCODE = 'P0001';
    END IF;
    RETURN request;
END $$;
CREATE FUNCTION pay_all(ids text[], messages jsonb[]) RETURNS void LANGUAGE sql AS
    'INSERT INTO effect SELECT unnest(messages)';
CREATE FUNCTION answer_all(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (n bigint, response jsonb)
LANGUAGE sql AS 'SELECT n, pay(r) FROM unnest(requests) WITH ORDINALITY AS u (r, n)';
INSERT INTO account VALUES (1, 100);
INSERT INTO idempotency_provider_secret DEFAULT VALUES;
CREATE ROLE injected_caller;
"""


class Call(NamedTuple):
    name: str
    query: str
    # Statements that are committed first.
    before: str = ""
    # The SQLSTATE of the errors.
    code: str = "58F01"
    # What another transaction has called and keeps open, so that the call waits for it.
    holder: str = ""
    setting: str = ""
    # So many places at most: after each the server forgets what it has looked up.
    most: int = 100_000


BATCH = "'{a,b,c}', ARRAY['{\"n\": 1}', '{\"n\": 2}', '{\"n\": 3}']::jsonb[]"
# An error of the server ends a batch; any other is a message's own, and the others stand.
MESSAGES_OWN = "P0F01"

ONCE = {
    "debit_once": ("debit_once(1, 'k', 10)", "debit_once(1, 'k', 11)"),
    "debit_request": ("debit_request(1, 'k', 10)", "debit_request(1, 'k', 11)"),
    "debit_batch": ("debit_batch('{1,1,1,1,9}', '{k,b,k,c,d}', '{10,1000,10,5,1}')", None),
    "run_batch": (f"run_batch('{{s,s,t}}', 'o:v1', {BATCH}, 'answer_all(text[], text[], jsonb[])')", None),
    "consume_once": (
        f"consume_once('s', {TOKEN}, 1, 5, '{{\"n\": 1}}')",
        f"consume_once('s', {TOKEN}, 1, 5, '{{\"n\": 2}}')",
    ),
    "accept_message": ("accept_message('s', 'k', '{\"n\": 1}')", "accept_message('s', 'k', '{\"n\": 2}')"),
    "accept_messages": (f"accept_messages('s', {BATCH})", None),
    "accept_position": ("accept_position('s', 'log', 7)", None),
    "accept_positions": ("accept_positions('s', 'log', '{7,8}')", None),
    "consume_batch": (f"consume_batch('s', {BATCH}, 'pay(jsonb)')", None),
    "consume_batch, whole": (f"consume_batch('s', {BATCH}, 'pay_all(text[], jsonb[])')", None),
    "run_once": (f"run_once({KEY}, '{{\"n\": 1}}', 'pay(jsonb)')", f"run_once({KEY}, '{{\"n\": 2}}', 'pay(jsonb)')"),
    "run_sql_once": (
        f"run_sql_once({KEY}, '{{\"n\": 1}}', 'INSERT INTO effect VALUES ($1) RETURNING what')",
        f"run_sql_once({KEY}, '{{\"n\": 2}}', 'INSERT INTO effect VALUES ($1) RETURNING what')",
    ),
    "reserve_request, complete_request": (
        f"reserve_request({KEY}, '{{}}'), complete_request({KEY}, '1')",
        f"reserve_request({KEY}, '1')",
    ),
    "reserve_request, refuse_request": (f"reserve_request({KEY}, '{{}}'), refuse_request({KEY}, '1')", None),
    "abandon_request": (f"abandon_request({KEY})", f"run_once({KEY}, '{{}}', 'pay(jsonb)')"),
    "begin_attempt": (
        f"begin_attempt({KEY}, '{{}}', token => {TOKEN})",
        f"begin_attempt({KEY}, '1', token => {TOKEN})",
    ),
}

DEFINE = """SELECT configure_operation('o:v1', '{"save_refusals": true, "repeatable": true}');"""
EXPIRE = """SELECT configure_operation('o:v1', '{"retention": "1 microsecond"}');"""
BEGUN = f"{DEFINE} SELECT begin_attempt({KEY}, '{{}}', token => {TOKEN});"
DONE = f"""{DEFINE} SELECT run_once({KEY}, '{{"n": 1}}', 'pay(jsonb)');
    SELECT debit_once(1, 'k', 10), accept_message('s', 'k', '1');"""
UNRECONCILED = """SELECT configure_operation('o:v1', '{"reconcile": false, "retention": "1 day"}');"""
NO_HISTORY = f"{UNRECONCILED} SELECT begin_attempt({KEY}, '{{}}', '1 microsecond', {TOKEN});"
KNOWN = "$$SELECT 's', 'k', '{}'::jsonb, '1'::jsonb, 201, now()$$"
HEARD = "$$SELECT 'k', now()$$"

SOON = "SET lock_timeout = 2"
SOONER = "SET idempotency.wait_timeout = 2"

OTHERS = [
    *(
        Call(f"{name}, waiting{how}", ONCE[name][0], holder=ONCE[name][0], setting=setting)
        for name in ("debit_once", "debit_batch", "accept_message", "run_once", "begin_attempt")
        for how, setting in (("", SOON), (" for a time", SOONER))
    ),
    Call("consume_batch, failures", f"consume_batch('s', {BATCH}, 'pay(jsonb)')", code=MESSAGES_OWN),
    Call("consume_batch, whole, failures", ONCE["consume_batch, whole"][0], code=MESSAGES_OWN),
    Call("debit_once, too much", "debit_once(1, 'k', 1000)"),
    Call("run_once, refused", f"run_once({KEY}, '{{\"refuse\": 1}}', 'pay(jsonb)')", DEFINE),
    Call("run_once, failed", f"run_once({KEY}, '{{\"refuse\": 1}}', 'pay(jsonb)')"),
    Call("renew_attempt", f"renew_attempt({OWNED})", BEGUN),
    Call("checkpoint_attempt", f"checkpoint_attempt({OWNED}, 'asked', '1')", BEGUN),
    Call("complete_attempt", f"complete_attempt({OWNED}, '1')", BEGUN),
    Call("refuse_attempt", f"refuse_attempt({OWNED}, '1')", BEGUN),
    Call("release_attempt", f"release_attempt({OWNED}, 'not sent')", BEGUN),
    Call("retry_attempt", f"retry_attempt({OWNED}, 'no reply')", BEGUN),
    Call("mark_attempt_unknown", f"mark_attempt_unknown({OWNED}, 'no reply')", BEGUN),
    Call("fail_attempt", f"fail_attempt({OWNED}, 'no reply')", BEGUN),
    Call("attempt_may_have_acted", f"attempt_may_have_acted({OWNED})", BEGUN),
    Call("needs_reconciliation", "needs_reconciliation('o:v1')", UNRECONCILED),
    Call("complete_attempt, no history", f"complete_attempt({OWNED}, '1')", NO_HISTORY),
    Call("fail_attempt, no history", f"fail_attempt({OWNED}, 'no reply')", NO_HISTORY),
    Call("find_attempt", f"find_attempt({KEY})", BEGUN),
    Call("abandon_request, attempt", f"abandon_request({KEY})", f"{BEGUN} SELECT release_attempt({OWNED});"),
    Call("begin_attempt, taken over", f"begin_attempt({KEY}, '{{}}')", f"{BEGUN} SELECT release_attempt({OWNED});"),
    Call("claim_stale_attempts", "claim_stale_attempts(10)", f"{BEGUN} SELECT release_attempt({OWNED});"),
    Call(
        "reconcile_attempt",
        f"reconcile_attempt({KEY}, 'completed', 'seen', '1', 200)",
        f"{BEGUN} SELECT mark_attempt_unknown({OWNED});",
    ),
    Call(
        "reconcile_attempt, abandoned",
        f"reconcile_attempt({KEY}, 'abandoned', 'never returned')",
        f"{BEGUN} SELECT release_attempt({OWNED});",
    ),
    Call("find_recoverable_attempts", "find_recoverable_attempts('o:v1', '1 day')", BEGUN),
    Call("find_request", f"find_request({KEY})", DONE),
    Call("find_request, debit", "find_request('1', 'debit:v1', 'k')", DONE),
    Call("current_request", "current_request()"),
    Call("find_position", "find_position('s', 'log')", "SELECT accept_position('s', 'log', 7);"),
    Call("import_requests", f"import_requests('o:v1', {KNOWN})"),
    Call("find_request_import_conflicts", f"find_request_import_conflicts('o:v1', {KNOWN})", DONE),
    Call("import_messages", f"import_messages('s', {HEARD})"),
    Call("find_import_conflicts", f"find_import_conflicts('s', {HEARD})", DONE),
    Call("rename_subscriber", "rename_subscriber('s', 't')", DONE),
    Call("configure_operation", """configure_operation('o:v1', '{"save_refusals": true, "lease": "2 minutes"}')"""),
    Call("configure_operation, existing", """configure_operation('o:v1', '{"save_refusals": false}')""", DEFINE),
    Call("create_provider_secret", "create_provider_secret()", "DELETE FROM idempotency_provider_secret;"),
    Call("reset_purge_summaries", "reset_purge_summaries()", DONE),
    Call("drop_operation", "drop_operation('o:v1')", DEFINE),
    Call("grant_idempotency", "grant_idempotency('injected_caller', 'use', scopes => '{s}')", most=50),
    Call(
        "revoke_idempotency",
        "revoke_idempotency('injected_caller')",
        "SELECT grant_idempotency('injected_caller', 'use', scopes => '{s}');",
        most=50,
    ),
    Call(
        "idempotency_sync_grants",
        "idempotency_sync_grants()",
        "SELECT grant_idempotency('injected_caller', 'use', scopes => '{s}');",
        most=50,
    ),
    Call("idempotency_set_owner", "idempotency_set_owner('injected_caller')", most=50),
    Call("idempotency_sync_owner", "idempotency_sync_owner()", most=50),
    Call(
        "purge_idempotency_batch",
        "purge_idempotency_batch(10)",
        f"{DONE} {EXPIRE}",
    ),
    Call(
        "purge_idempotency_batch, no history",
        "purge_idempotency_batch(10)",
        f"{NO_HISTORY} {EXPIRE}",
    ),
    Call("idempotency_purge_step", "idempotency_purge_step(10, NULL)", DONE, most=200),
    Call("reset_request", f"reset_request({KEY})", DONE),
    Call("forget_request", f"forget_request({KEY})", DONE),
    Call("forget_scope", "forget_scope('s')", DONE),
    Call("explain_request", f"explain_request({KEY})", DONE),
    Call("verify_idempotency", "verify_idempotency()", DONE),
    Call("idempotency_has_access", "idempotency_has_access('read', 's')"),
    Call("idempotency_table_access", "idempotency_table_access()"),
    Call("idempotency_last_table_access", "idempotency_last_table_access()"),
]


def all_calls() -> list[Call]:
    calls = []
    for name, (query, other) in ONCE.items():
        calls.append(Call(name, query))
        calls.append(Call(f"{name}: retry", query, f"SELECT {query};"))
        if other:
            calls.append(Call(f"{name}: mismatch", other, f"SELECT {query};"))
    return calls + OTHERS
