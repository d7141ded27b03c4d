// recoverAttempts, alone and in races.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { drizzle } from 'drizzle-orm/node-postgres';
import { attempt, once, Result } from 'pg-idempotency';
import { fromDrizzle } from 'pg-idempotency/drizzle';
import { NOT_YET, recoverAttempts, RUN_AGAIN } from 'pg-idempotency/http';
import { admin, count, insert, name, newPool, select } from '../support/database.js';
import { configure, created, cut, gate, intercepting, pool, route } from './support.js';

const NONE = { recovered: 0, runAgain: 0, notYet: 0, abandoned: 0, raced: 0, failed: 0, tooRecent: 0 };
const PAID = { status: 201, body: 'paid' };
const lost = () => new Response('', { status: 502 });
const HOUR = 3_600_000;
const age = (scope, interval = '2 days') =>
  admin.query(`SET LOCAL session_replication_role = replica; -- The history's trigger rejects changes.
    UPDATE idempotency.idempotency_attempt_history SET happened_at = happened_at - interval '${interval}' WHERE scope = '${scope}'`);

/** A route with a new operation, whose first run for the key "k" has been `first`. */
async function incident({ first = lost, later = created, ...contract } = {}) {
  const operation = `op-${randomUUID()}:v1`;
  await configure(operation, contract);
  const key = route((attempt) => (attempt.number === 1 ? first : later)(attempt), { operation });
  await key.send();
  async function recover(decide, database = pool) {
    await sleep(5); // The runs must be older than the limit.
    return recoverAttempts(database, operation, decide, 2, { attemptTimeoutMs: 1, log: key.options.log });
  }
  const paid = {
    response: PAID,
    record: (tx) => (tx.execute ? tx.execute(insert(key.scope)) : tx.query(insert(key.scope))),
  };
  return { ...key, operation, recover, paid };
}

for (const [kind, database] of Object.entries({
  'a pool': newPool({ max: 1 }),
  Drizzle: fromDrizzle(drizzle({ client: pool })),
})) {
  test(`${kind}: a response is stored with its rows, and decide runs outside a transaction`, async () => {
    const { recover, send, scope, paid, attempts, find } = await incident();
    let seen;
    const open = `SELECT count(*)::int FROM pg_stat_activity WHERE usename = $1 AND state = 'idle in transaction'`;
    const decide = async (attempt) => ((seen = { ...attempt, open: await select(open, name) }), paid);
    const createdAt = await select('SELECT created_at FROM idempotency.idempotency_keys WHERE scope = $1', scope);
    assert.deepEqual(await recover(decide, database), { ...NONE, recovered: 1 });
    const { providerKey } = attempts[0];
    const { lastRunAt } = seen;
    assert.deepEqual(seen, {
      scope,
      key: 'k',
      providerKey,
      method: 'POST',
      path: '/pay',
      createdAt,
      lastRunAt,
      open: 0,
    });
    assert(lastRunAt >= createdAt);
    assert.deepEqual([(await send()).body, await count(scope), (await find('state')).state], ['paid', 1, 'completed']);
    assert.deepEqual(await recover(assert.fail, database), NONE);
  });
}

test('RUN_AGAIN lets a retry run, and a young key is left alone', async () => {
  const { recover, send, attempts, operation } = await incident();
  assert.deepEqual(await recoverAttempts(pool, operation, assert.fail, HOUR), { ...NONE, tooRecent: 1 });
  assert.deepEqual(await recover(() => RUN_AGAIN), { ...NONE, runAgain: 1 });
  assert.deepEqual([(await send()).body, attempts[1].mayHaveActed], ['done', false]);
});

test('only RUN_AGAIN waits for attemptTimeoutMs', async () => {
  const { send, scope, operation, paid, state } = await incident();
  const decide = ({ key }) => (key === 'paid' ? paid : RUN_AGAIN);
  const recover = () => recoverAttempts(pool, operation, decide, HOUR, { attemptTimeoutMs: 3 * HOUR });
  await send({ 'idempotency-key': 'paid' });
  await age(scope, '2 hours');
  await send({ 'idempotency-key': 'new' });
  assert.deepEqual([await recover(), await state()], [{ ...NONE, recovered: 1, notYet: 1, tooRecent: 1 }, 'unknown']);
  await age(scope, '2 hours');
  assert.deepEqual([await recover(), await state()], [{ ...NONE, runAgain: 1, notYet: 1 }, 'released']);
});

test('a key that a retry has taken since the listing is not decided', async () => {
  const { recover, send, scope, operation } = await incident({ repeatable: true });
  const begin = (key, lease) =>
    pool.query("SELECT idempotency.begin_attempt($1, $2, $3, '0', $4)", [scope, operation, key, lease]);
  await Promise.all([begin('a', '1 us'), begin('running', '1 us')]);
  const decide = async ({ key }) => (assert.equal(key, 'a'), await send(), await begin('running', '1 hour'), NOT_YET);
  assert.deepEqual(await recover(decide), { ...NONE, notYet: 1, raced: 2 });
});

test('a backlog is listed in pages of 10,000 keys', async () => {
  const { scope, operation } = await incident();
  const begin = `SELECT idempotency.begin_attempt($1, $2, 'a' || n, '0', '1 us') FROM generate_series(1, 250) AS n`;
  await pool.query(begin, [scope, operation]);
  const pages = [];
  // Creating 10,000 keys is slow, so the first page is filled with copies of a row that is too recent.
  const padding = intercepting(async (text, run) => {
    const result = await run();
    if (!String(text).includes('find_recoverable_attempts')) return result;
    pages.push(result.rows.length);
    if (pages.length === 1) result.rows = Array(10_000).fill(result.rows[0]);
    return result;
  });
  assert.deepEqual(await recoverAttempts(padding, operation, assert.fail, HOUR), { ...NONE, tooRecent: 10_250 });
  assert.deepEqual(pages, [251, 250]);
});

for (const [verdict, result] of [
  ['paid', 'recovered'],
  [RUN_AGAIN, 'runAgain'],
]) {
  test(`of two workers that have both decided, one has ${result} and one has raced`, async () => {
    const { recover, scope, paid } = await incident();
    const decided = [gate(), gate()];
    const worker = (own) =>
      recover(() => (own.open(), Promise.all(decided).then(() => (verdict === 'paid' ? paid : verdict))));
    const counts = (await Promise.all(decided.map(worker))).sort((a, b) => a.raced - b.raced);
    assert.deepEqual(counts, [
      { ...NONE, [result]: 1 },
      { ...NONE, raced: 1 },
    ]);
    assert.equal(await count(scope), Number(verdict === 'paid'));
  });
}

test('a verdict does not apply after a retry has begun, whether that runs, fails or succeeds', async () => {
  for (const final of ['in_progress', 'released', 'completed']) {
    const [started, end] = [gate(), gate()];
    const later = () => (
      started.open(),
      { in_progress: () => end.then(created), released: lost, completed: created }[final]()
    );
    const { recover, send, scope, paid, state } = await incident({ repeatable: true, later });
    let retry;
    const decide = () => ((retry = send()), (final === 'in_progress' ? started : retry).then(() => paid));
    assert.deepEqual([await recover(decide), await state(), await count(scope)], [{ ...NONE, raced: 1 }, final, 0]);
    end.open();
    await retry;
  }
});

test('failing and undecided keys are visited once, stay unchanged, and do not starve later keys', async () => {
  const { recover, scope, operation, paid, logged } = await incident({ transient_statuses: [423] });
  const verdicts = {
    'a "throws"': () => Promise.reject(new Error('line\nbreak')),
    'b nothing': () => undefined,
    'c symbol': () => Symbol(),
    'd invalid': () => ({ response: { status: 99 } }),
    'e transient': () => ({ response: { status: 423 } }),
    'f record': () => ({
      response: PAID,
      record: (tx) => paid.record(tx).then(() => tx.query("SELECT fail('40001')")),
    }),
    'g caught': () => ({ response: PAID, record: (tx) => tx.query('SELECT 1 / 0').catch(() => {}) }),
  };
  const keys = [...Object.keys(verdicts), ...Array.from({ length: 3 }, (_, index) => `h${index}`)];
  const begin = `SELECT count(idempotency.begin_attempt($1, $2, key, '{}', '1 ms')) FROM unnest($3::text[]) AS key`;
  await pool.query(begin, [scope, operation, keys]);
  logged.length = 0;
  const visited = [];
  const decide = ({ key }) => (visited.push(key), key === 'k' ? paid : key in verdicts ? verdicts[key]() : NOT_YET);
  assert.deepEqual(await recover(decide), { ...NONE, recovered: 1, failed: 7, notYet: 3 });
  assert.deepEqual([visited.sort(), await count(scope), logged.length], [[...keys, 'k'].sort(), 1, 7]);
  assert.match(logged[0].message, /key="a \\"throws\\"" step="decide" error="line\\nbreak"$/);
  assert.deepEqual(await recover(() => NOT_YET), { ...NONE, notYet: 10 });
});

test('a released attempt is abandoned after the retention, without decide only if it was never unknown', async () => {
  const freed = await incident({ first: (attempt) => (attempt.notPerformed(), lost()), retention: '1 day' });
  assert.deepEqual(await freed.recover(assert.fail), NONE);
  await age(freed.scope);
  const counts = await recoverAttempts(pool, freed.operation, assert.fail, 0, { attemptTimeoutMs: 100 * HOUR });
  assert.deepEqual(counts, { ...NONE, abandoned: 1 });
  assert.deepEqual([(await freed.send()).reason, freed.outcomes()], ['abandoned', ['freed', 'gone']]);

  const { recover, scope } = await incident({ retention: '1 day' });
  await recover(() => RUN_AGAIN);
  await age(scope);
  assert.deepEqual(await recover(() => NOT_YET), { ...NONE, notYet: 1 });
  assert.deepEqual(await recover(() => RUN_AGAIN), { ...NONE, abandoned: 1 });
});

test('a key of attempt() has no method or path, and replays a recovered Result', async () => {
  const { recover, scope, operation } = await incident({ first: created });
  for (const [state, httpStatus] of [
    ['completed', 200],
    ['refused', 402],
  ]) {
    const call = () => attempt(pool, scope, operation, state, { cents: 5 }, assert.fail);
    await assert.rejects(call());
    const response = new Result({ id: 7 }, { httpStatus, refused: state === 'refused' });
    const decide = ({ method, path }) => (assert.deepEqual([method, path], [null, null]), { response });
    assert.deepEqual(await recover(decide), { ...NONE, recovered: 1 });
    assert.deepEqual(await call(), { state, replayed: true, response: { id: 7 }, httpStatus });
  }
});

test('an HTTP response for a key of attempt() is stored, with a warning that names Result', async () => {
  const { recover, scope, operation, logged } = await incident();
  for (const key of ['plain', 'wrapped']) await assert.rejects(attempt(pool, scope, operation, key, {}, assert.fail));
  const decide = ({ key }) => ({ response: key === 'wrapped' ? new Result(PAID) : PAID });
  assert.deepEqual(await recover(decide), { ...NONE, recovered: 3 });
  const keysInWarnings = logged.flatMap(({ message }) => /new Result\(.* key="(.*)"/.exec(message)?.[1] ?? []);
  assert.deepEqual(keysInWarnings, ['plain']);
});

test("a worker that hangs in record blocks only its key, and record has the session's lock_timeout", async () => {
  const { recover, send } = await incident();
  await send({ 'idempotency-key': 'later' });
  const [started, end] = [gate(), gate()];
  const record = async (tx) => (started.open((await tx.query('SHOW lock_timeout')).rows[0].lock_timeout), end);
  const hanging = recover(() => ({ response: PAID, record }), newPool({ lock_timeout: 3_600_000 }));
  assert.equal(await started, '1h');
  assert.deepEqual(await recover(() => ({ response: PAID })), { ...NONE, raced: 1, recovered: 1 });
  end.open();
  assert.deepEqual(await hanging, { ...NONE, raced: 1, recovered: 1 });
});

test('it needs operate access, and no other', async (t) => {
  const { recover, state } = await incident();
  const role = `${name}_job`;
  await admin.query(`CREATE ROLE ${role} ROLE ${name}; GRANT USAGE ON SCHEMA idempotency TO ${role}`);
  t.after(async () => {
    await pool.query('SELECT idempotency.revoke_idempotency($1)', [role]);
    await admin.query(`DROP OWNED BY ${role}; DROP ROLE ${role}`);
  });
  const limited = newPool({ options: `-c role=${role}` });
  await pool.query("SELECT idempotency.grant_idempotency($1, 'use', '{*}')", [role]);
  await assert.rejects(recover(assert.fail, limited), (error) => (error.cause ?? error).code === '42501');
  await pool.query("SELECT idempotency.revoke_idempotency($1), idempotency.grant_idempotency($1, 'operate', '{*}')", [
    role,
  ]);
  assert.deepEqual([await recover(() => RUN_AGAIN, limited), await state()], [{ ...NONE, runAgain: 1 }, 'released']);
});

test('a lost connection ends the call', async () => {
  const failing = intercepting((text, run, client) => (String(text).includes('reconcile') ? cut(client) : run()));
  await assert.rejects(
    (await incident()).recover(() => RUN_AGAIN, failing),
    /Connection terminated/,
  );
});

test('invalid arguments and an open transaction are rejected', async () => {
  for (const olderThanMs of [undefined, '1 hour', NaN, Infinity, -1]) {
    await assert.rejects(recoverAttempts(pool, 'charge:v1', assert.fail, olderThanMs), /olderThanMs/);
  }
  await assert.rejects(recoverAttempts(pool, 'charge:v1', assert.fail, 0, { attemptTimeoutMs: 0 }), /attemptTimeoutMs/);
  await assert.rejects(recoverAttempts(pool, 'charge:v1', undefined, 900_001), /decide/);
  await assert.rejects(recoverAttempts(pool, 'charge', assert.fail, 900_001), { name: 'InvalidArgumentError' });
  const inside = (tx) => recoverAttempts(tx, 'charge:v1', assert.fail, 900_001);
  await assert.rejects(once(pool, randomUUID(), 'work:v1', 'k', {}, inside), { name: 'InTransactionError' });
});
