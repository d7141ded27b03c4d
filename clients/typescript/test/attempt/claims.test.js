// The rules of attempt mode that all adapters share, through the Fetch API adapter without a server.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import pg from 'pg';
import { NotPerformedError, transactionalPool, UNPROTECTED } from 'pg-idempotency';
import { resolveAttempt, RUN_AGAIN } from 'pg-idempotency/http';
import { admin, connection, name, newPool, until } from '../support/database.js';
import { configure, created, cut, gate, intercepting, pool, route } from './support.js';

const onExtension = { skip: process.env.EDITION !== 'extension' && 'the SQL edition has no grants for one scope' };

for (const scopeSetting of [undefined, 'app.tenant']) {
  test(`a first request takes two round trips and a replay one${scopeSetting ? ', with scopeSetting' : ''}`, async () => {
    let trips = 0;
    const counting = newPool().on('connect', (client) => client.connection.on('readyForQuery', () => trips++));
    const { send } = route(created, { pool: counting, scopeSetting });
    await send({ 'idempotency-key': 'opens the connection' });
    for (const expected of [2, 1]) {
      trips = 0;
      assert.deepEqual([(await send()).body, trips], ['done', expected]);
    }
    assert.equal(counting.totalCount, 0);
  });
}

test("scopeSetting satisfies a grant, on a role that the pool's connect listener sets", onExtension, async (t) => {
  const role = `${name}_web`;
  await admin.query(`CREATE ROLE ${role} ROLE ${name}; GRANT USAGE ON SCHEMA idempotency TO ${role}`);
  t.after(async () => {
    await pool.query('SELECT idempotency.revoke_idempotency($1)', [role]);
    await admin.query(`DROP OWNED BY ${role}; DROP ROLE ${role}`);
  });
  await pool.query("SELECT idempotency.grant_idempotency($1, 'use', scope_setting => 'app.tenant')", [role]);
  const limited = newPool({ max: 1 }).on('connect', (client) => client.query(`SET ROLE ${role}`));
  const { send, state } = route(created, { pool: limited, scopeSetting: 'app.tenant' });
  assert.deepEqual([(await send()).status, await state()], [201, 'completed']);
  assert.equal((await route(created, { pool: limited }).send()).reason, 'scope');
});

test('routes share one copy of a pool, with its hidden settings and its Client, which ends with the pool', async () => {
  const clients = [];
  class Client extends pg.Client {
    constructor(options) {
      super({ ...options, ssl: false });
      clients.push({ client: this, password: options.password, key: options.ssl.key });
    }
  }
  class ApplicationPool extends pg.Pool {
    constructor(password) {
      super({ ...connection, Client, password: password.trim(), ssl: { key: 'secret' }, max: 1, idleTimeoutMillis: 0 });
    }
  }
  const own = new ApplicationPool(name);
  // The handler holds the application's only connection until the response has been stored.
  const held = await own.connect();
  for (const each of [own, transactionalPool(own)])
    assert.equal((await route(created, { pool: each }).send()).status, 201);
  assert.deepEqual(
    clients.map(({ password, key }) => [password, key]),
    Array(2).fill([name, 'secret']),
  );
  held.release();
  const closed = new Promise((resolve) => clients[1].client.once('end', resolve));
  await own.end();
  await closed;
});

test('the copy keeps no process alive', async () => {
  const program = `
    const pool = new (require('pg').Pool)({ ...JSON.parse(process.argv[1]), idleTimeoutMillis: 0, min: 5 });
    const route = require('pg-idempotency/fetch').idempotency({ pool, scope: () => 'exit', mode: 'attempt' });
    const request = new Request('http://127.0.0.1/', { method: 'POST', headers: { 'idempotency-key': 'k' } });
    route(() => new Response('done'))(request).then((response) => console.log(response.status));`;
  const args = ['--input-type=commonjs', '-e', program, JSON.stringify(connection)];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: import.meta.dirname, timeout: 120_000 });
  assert.equal(stdout, '200\n');
});

test('attemptPool replaces the copy', async () => {
  const attemptPool = newPool();
  const unusable = newPool({ database: 'missing' });
  assert.equal((await route(created, { pool: unusable, attemptPool }).send()).status, 201);
  const { send, attempts } = route(created, { pool: unusable });
  assert.deepEqual([(await send()).reason, attempts], ['unavailable', []]);
});

for (const call of ['begin_attempt', 'complete_attempt']) {
  test(`a lost result of ${call} is retried on a new connection`, async () => {
    let losses = 1;
    const lossy = intercepting((text, run, client) =>
      text.includes(call) && losses-- > 0 ? run().then(() => cut(client)) : run(),
    );
    const { send, state, attempts, logged } = route(created, { pool: lossy });
    assert.deepEqual([(await send()).body, await state(), attempts.length, logged], ['done', 'completed', 1, []]);
  });
}

test('a response that cannot be stored is sent, and stored when the database returns', async () => {
  let isDown = false;
  const failing = intercepting((text, run, client) => (isDown && text.includes('complete') ? cut(client) : run()));
  const logged = [];
  const log = (error) => assert(!logged.push(error)); // A log that throws changes nothing.
  const { send, reaches, renews } = route(() => ((isDown = true), created()), { pool: failing, leaseMs: 300, log });
  assert.equal((await send()).body, 'done');
  assert.match(logged[0].message, /could not be recorded/);
  await renews();
  isDown = false;
  await reaches('completed');
  assert.equal((await send()).body, 'done');
});

test('the lease is renewed until it is lost', async () => {
  const end = gate();
  const { send, renews, find, attempts, logged } = route(() => end.then(created), {
    operation: 'charge:v1',
    leaseMs: 300,
  });
  const first = send();
  await until(() => attempts.length);
  await renews();
  await until(() => !attempts[0].leaseLost);
  await find('idempotency.retry_attempt(scope, operation, request_key, token)');
  await until(() => attempts[0].leaseLost);
  end.open();
  assert.deepEqual([(await first).body, logged[0].cause.name], ['done', 'StaleAttemptError']);
});

for (const [status, final] of [
  [201, 'completed'],
  [500, 'unknown'],
]) {
  test(`after attemptTimeoutMs even a repeatable key is unknown, and a late ${status} leaves it ${final}`, async () => {
    const end = gate();
    const options = { operation: 'charge:v1', attemptTimeoutMs: 20 };
    const { send, reaches, state, attempts } = route(() => end.then(() => new Response('', { status })), options);
    const first = send();
    await reaches('unknown');
    assert.deepEqual([(await send()).reason, attempts[0].leaseLost], ['outcome_unknown', true]);
    end.open();
    assert.deepEqual([(await first).status, await state(), attempts.length], [status, final, 1]);
  });
}

test('a retry polls for waitTimeoutMs', async () => {
  const end = gate();
  let claims = 0;
  const counting = intercepting((text, run) => run().finally(() => (claims += text.includes('begin_attempt'))));
  const { send, options, attempts } = route(() => end.then(created), { pool: counting, waitTimeoutMs: 120_000 });
  const both = Promise.all([send(), send()]);
  await until(() => claims > 3);
  for (const waitTimeoutMs of [20, null]) {
    assert.equal((await route(created, { ...options, waitTimeoutMs }).send()).reason, 'in_progress');
  }
  end.open();
  assert.deepEqual([(await both).map(({ body }) => body), attempts.length], [['done', 'done'], 1]);
});

test("the contract's limits apply, also to a response whose body is not stored", async () => {
  await configure('strict:v1', { transient_statuses: [423], max_response_bytes: 2000 });
  for (const [status, size, storeBody, reason] of [
    [423, 1, true, 'outcome_unknown'],
    [423, 1, false, 'outcome_unknown'],
    [423, 3000, true, 'outcome_unknown'],
    [402, 1, false, 'gone'],
    [201, 3000, true, 'gone'],
  ]) {
    const { send } = route(() => new Response('x'.repeat(size), { status }), { operation: 'strict:v1', storeBody });
    const first = await send();
    assert.deepEqual([first.status, first.body.length, (await send()).reason], [status, size, reason]);
  }
});

test('an escaping NotPerformedError does not release the attempt', async () => {
  const { send, state } = route(() => Promise.reject(new NotPerformedError()));
  await assert.rejects(send(), NotPerformedError);
  assert.equal(await state(), 'unknown');
});

test('a thrown Response is stored', async () => {
  const { send } = route(() => Promise.reject(Response.redirect('http://127.0.0.1/paid', 303)));
  await assert.rejects(send(), { status: 303 });
  assert.equal((await send()).headers.get('location'), 'http://127.0.0.1/paid');
});

test('UNPROTECTED ignores the key', async () => {
  const { send, attempts } = route(created, { scope: () => UNPROTECTED });
  assert.deepEqual([(await send()).status, (await send()).status, attempts], [201, 201, [undefined, undefined]]);
});

test('the default operation is never repeated', async (t) => {
  await configure('http:v1', { repeatable: true });
  t.after(() => configure('http:v1', { repeatable: false }));
  const { send, attempts, logged } = route(() => new Response('', { status: 500 }));
  await send();
  assert.deepEqual(
    [(await send()).reason, (await send()).reason, attempts.length],
    ['configuration', 'configuration', 1],
  );
  assert.match(logged.join(), /remove repeatable.*move its keys/);
  await configure('http:v1', { repeatable: false });
  assert.deepEqual([(await send()).reason, attempts.length], ['outcome_unknown', 1]);
});

test('an operator reconciles an unknown attempt', async () => {
  const { send, scope, state, attempts } = route(() => new Response('', { status: 500 }));
  const resolve = (response) => resolveAttempt(pool, scope, 'k', response, { note: 'asked the provider' });
  await send();
  await resolve(RUN_AGAIN);
  assert.deepEqual([(await send()).status, attempts.length], [500, 2]);
  for (const invalid of [
    { status: 100 },
    { status: '201' },
    { status: 201, body: { id: 7 } },
    { status: 204, body: 'x' },
    { status: 201, headers: { 'a: b': 'c' } },
    { status: 201, headers: { a: 'b\r\nc: d' } },
    { status: 201, headers: { a: '€' } },
  ]) {
    await assert.rejects(resolve(invalid), { name: 'InvalidArgumentError', message: /^response\./ });
  }
  assert.equal(await state(), 'unknown');
  await resolve({ status: 201, headers: new Headers({ Location: '/payments/7' }), body: 'é' });
  const { status, headers, body } = await send();
  assert.deepEqual([status, headers.get('location'), body, attempts.length], [201, '/payments/7', 'é', 2]);
  await assert.rejects(resolve(RUN_AGAIN), { name: 'WrongStateError' });
  await assert.rejects(resolveAttempt(pool, scope, 'mistyped', RUN_AGAIN, { note: 'asked the provider' }), {
    name: 'WrongStateError',
    message: /call\. The key has no attempt\. Check scope, operation and request_key\.$/,
  });
});

test('invalid options are rejected when the route is created', () => {
  const invalid = {
    leaseMs: 0,
    attemptTimeoutMs: Infinity,
    attemptPool: {},
    keyHeader: 'a b',
    keyFrom: 'id',
    isFailure: 1,
  };
  for (const [option, value] of Object.entries(invalid)) {
    assert.throws(() => route(created, { [option]: value }), {
      name: 'ConfigurationError',
      message: new RegExp(option),
    });
  }
});

test('a release of node-postgres whose connections would keep the process alive is rejected', () => {
  const old = newPool({ Client: class {} });
  assert.throws(() => route(created, { pool: old }), { name: 'ConfigurationError', message: /node-postgres 8/ });
  route(created, { pool: old, attemptPool: old });
});
