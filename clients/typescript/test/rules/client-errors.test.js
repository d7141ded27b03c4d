// A 4xx after writes, and failed statements. test/comparison has further cases.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import Cursor from 'pg-cursor';
import {
  afterCommit,
  configureOperation,
  InProgressError,
  ResponseNotStoredError,
  transactionOf,
} from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';
import { httpError, inTransaction } from '../comparison/queries.js';
import { insert, items, select } from '../support/database.js';
import { testsSharedCode } from '../support/random.js';
import { FRAMEWORKS } from '../support/servers.js';
import { gate, ignore, pool, route, wrapper } from './support.js';

await configureOperation(pool, 'busy:v1', { transient_statuses: [429] });

const key = 'k';
const post = () => new Request('http://127.0.0.1/', { method: 'POST', headers: { 'idempotency-key': key } });
const violate = (db) => db.query("SELECT fail('23505')").catch(ignore);
const ENDINGS = {
  sent: ({ respond }, status) => void respond(status),
  thrown: (_, status) => Promise.reject(httpError(status)),
};

const KEPT = {
  'required, sent': [{ pool: wrapper, required: true }, ENDINGS.sent],
  'required, thrown': [{ pool: wrapper, required: true }, ENDINGS.thrown],
  'a plain pool, sent': [{}, ENDINGS.sent],
  'a failed statement, sent': [{ pool: wrapper }, ENDINGS.sent, violate],
  'a failed statement, thrown': [{ pool: wrapper }, ENDINGS.thrown, violate],
};

for (const framework of FRAMEWORKS) {
  for (const [name, [options, end, work = ignore]] of Object.entries(KEPT)) {
    async function limit(context) {
      await context.write('count');
      await work(context.db);
      return end(context, 429);
    }

    describe(`${framework}, ${name}`, () => {
      test('keeps the write', async () => {
        const { send, rows } = await route(framework, limit, options);
        const { status, reason } = await send({ key });
        // The adapter cannot see the response to an Error.
        if (framework === 'fetch' && end === ENDINGS.thrown) return assert.equal(reason, 'configuration');
        assert.equal(status, 429);
        assert.ok((await send({ key })).replayed);
        assert.deepEqual(await rows(), ['count']);
      });

      test('rolls back without an error if the status is transient', async () => {
        const { send, rows, logged } = await route(framework, limit, { ...options, operation: 'busy:v1' });
        assert.equal((await send({ key })).status, 429);
        assert.deepEqual(await rows(), []);
        assert.deepEqual(logged, []);
      });

      if (!testsSharedCode(framework)) return;
      test('rolls back without an error with rollbackClientErrors: true', async () => {
        const { send, rows, logged } = await route(framework, limit, { ...options, rollbackClientErrors: true });
        assert.equal((await send({ key })).status, 429);
        assert.deepEqual(await rows(), []);
        assert.deepEqual(logged, []);
      });
    });
  }
}

const limit = ({ write, respond }) => write('count').then(() => void respond(429));

test('on a plain pool, a transient status also needs no option without a key', async () => {
  const { send, rows } = await route('express', limit, { operation: 'busy:v1' });
  assert.equal((await send()).status, 429);
  assert.deepEqual(await rows(), []);
});

for (const request of [{ key }, {}]) {
  for (const [ending, options, kept] of [
    ['sent', {}, ['count']],
    ['thrown', {}, []],
    ['thrown', { rollbackClientErrors: false }, ['count']],
  ]) {
    test(`a plain pool, a ${ending} 4xx, ${JSON.stringify({ ...request, ...options })}`, async () => {
      const handler = (context) => context.write('count').then(() => ENDINGS[ending](context, 403));
      const { send, rows } = await route('express', handler, options);
      assert.equal((await send(request)).status, 403);
      assert.deepEqual(await rows(), kept);
    });
  }
}

test('a transient status undoes a committed write', async () => {
  const { send, rows } = await route('express', limit, { pool: wrapper, operation: 'busy:v1' });
  assert.equal((await send({ key })).status, 429);
  assert.deepEqual(await rows(), []);
});

for (const [name, options, end] of [
  ['a sent 4xx', { pool: wrapper }, ENDINGS.sent],
  ['a thrown 4xx', { pool: wrapper }, ENDINGS.thrown],
  ['a sent 4xx with rollbackClientErrors: false', { rollbackClientErrors: false }, ENDINGS.sent],
]) {
  test(`a write that follows ${name} stays`, async () => {
    const received = gate();
    let counting;
    const handler = (context) => ((counting = received.then(() => context.write('count'))), end(context, 403));
    const { send, rows } = await route('express', handler, options);
    assert.equal((await send({ key })).status, 403);
    received.open();
    await counting;
    assert.deepEqual(await rows(), ['count']);
  });
}

for (const [name, fail] of Object.entries({
  'a transient status': () => httpError(429),
  "the package's own 409": () => new InProgressError('busy'),
  'a 4xx that becomes 502': () => Object.assign(httpError(404), { mappedStatus: 502 }),
})) {
  test(`a write that follows ${name} is rejected, because the retry would repeat it`, async () => {
    const received = gate();
    let late;
    const handler = ({ write }) => ((late = received.then(() => write('order'))), Promise.reject(fail()));
    const { send, rows } = await route('express', handler, { pool: wrapper, operation: 'busy:v1', onOutcome: ignore });
    await send({ key });
    await sleep(20); // The response's close event reports the status again.
    received.open();
    await assert.rejects(late, ResponseNotStoredError);
    assert.deepEqual(await rows(), []);
  });
}

test('a write that follows a 4xx that becomes a redirect stays', async () => {
  const received = gate();
  let late;
  const error = Object.assign(httpError(401), { mappedStatus: 302 });
  const handler = ({ write }) => ((late = received.then(() => write('count'))), Promise.reject(error));
  const { send, rows } = await route('express', handler, { pool: wrapper });
  assert.equal((await send({ key })).status, 302);
  received.open();
  await late;
  assert.deepEqual(await rows(), ['count']);
});

test("a 4xx keeps a trigger's write for a statement that reports no rows", async () => {
  await pool.query(`CREATE TABLE routed (customer text);
    CREATE FUNCTION reroute() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM place(NEW.customer, 'count'); RETURN NULL; END $$;
    CREATE TRIGGER reroute BEFORE INSERT ON routed FOR EACH ROW EXECUTE FUNCTION reroute()`);
  const handler = ({ db, customer, respond }) =>
    db.query('INSERT INTO routed SELECT $1', [customer]).then(() => void respond(403));
  const { send, rows } = await route('express', handler, { pool: wrapper });
  assert.equal((await send({ key })).status, 403);
  assert.deepEqual(await rows(), ['count']);
});

test('a row lock and a write that finds no row need no option on a plain pool', async () => {
  async function handler({ db, respond }) {
    await db.query('SELECT FROM orders WHERE customer = $1 FOR UPDATE', [customer]);
    await db.query('DELETE FROM orders WHERE (false)');
    respond(409);
  }
  const { send, customer } = await route('express', handler);
  await pool.query(insert(customer, 'locked'));
  assert.equal((await send({ key })).status, 409);
});

test('without a key, a transient status keeps a write with rollbackClientErrors: false', async () => {
  const handler = ({ write }) => write('count').then(() => Promise.reject(httpError(429)));
  const onError = () => wrapper.query("SELECT place('nobody', 'audit')");
  const { send, rows } = await route(
    'express',
    handler,
    { rollbackClientErrors: false, operation: 'busy:v1' },
    { onError },
  );
  assert.equal((await send()).status, 429);
  assert.deepEqual(await rows(), ['count']);
});

for (const [ending, end] of Object.entries(ENDINGS)) {
  test(`a callback runs once after a ${ending} 4xx without writes, as it does without a key`, async () => {
    let calls = 0;
    const handler = (context) => (afterCommit(context.request, () => calls++), end(context, 403));
    const { send } = await route('express', handler, { pool: wrapper });
    assert.deepEqual([(await send({ key })).status, (await send({ key })).replayed, calls], [403, true, 1]);
  });

  test(`a ${ending} 4xx keeps the write of a statement that reports no rows`, async () => {
    const query = `WITH added AS (INSERT INTO orders (customer, item) VALUES ($1, 'count'))
                   DELETE FROM orders WHERE false`;
    const handler = (context) => context.db.query(query, [context.customer]).then(() => end(context, 403));
    const { send, rows } = await route('express', handler, { pool: wrapper });
    assert.equal((await send({ key })).status, 403);
    assert.deepEqual(await rows(), ['count']);
  });

  test(`a ${ending} 4xx is not stored after a statement that has found no row`, async () => {
    const handler = (context) => context.db.query('DELETE FROM orders WHERE (false)').then(() => end(context, 404));
    const { send } = await route('express', handler, { pool: wrapper, required: true });
    assert.deepEqual([(await send({ key })).status, (await send({ key })).replayed], [404, false]);
  });
}

test("the package's own 409 rolls back, so that the retry can finish", async () => {
  const errors = [new InProgressError('busy')];
  const handler = ({ write, respond }) =>
    write('order').then(() => (errors.length ? Promise.reject(errors.pop()) : void respond(201)));
  const { send, rows } = await route('express', handler, { pool: wrapper });
  assert.deepEqual([(await send({ key })).status, (await send({ key })).status], [409, 201]);
  assert.deepEqual(await rows(), ['order']);
});

test('a thrown 4xx does not commit a transaction whose BEGIN was still queued', async () => {
  let transfer;
  function handler({ db, write }) {
    const slow = db.query('SELECT pg_sleep(1.3)');
    transfer = inTransaction(db, (client) => write('debit', client), 'BEGIN', 'ROLLBACK').catch(ignore);
    return Promise.all([slow, sleep(50).then(() => Promise.reject(httpError(403)))]);
  }
  const { send, rows } = await route('express', handler, { pool: wrapper });
  await send({ key });
  await transfer;
  assert.deepEqual(await rows(), []);
});

describe('a failed statement after a write that no command tag shows', () => {
  const WRITES = {
    'a function': (customer) => ["SELECT place($1, 'count')", [customer]],
    'a WITH query': (customer) => [
      "WITH added AS (INSERT INTO orders (customer, item) VALUES ($1, 'count')) SELECT 1",
      [customer],
    ],
  };
  const send = async (work, end) => {
    const handler = (context) =>
      work(context)
        .then(() => violate(context.db))
        .then(() => end(context, 409));
    const { send, rows } = await route('express', handler, { pool: wrapper });
    return { ...(await send({ key })), rows: await rows() };
  };

  for (const [ending, end] of Object.entries(ENDINGS)) {
    for (const [name, query] of Object.entries(WRITES)) {
      test(`a ${ending} 4xx keeps ${name}'s write`, async () => {
        const response = await send(({ db, customer }) => db.query(...query(customer)), end);
        assert.deepEqual([response.status, response.rows], [409, ['count']]);
      });
    }

    test(`a ${ending} 4xx stands if the handler has only read`, async () => {
      assert.equal((await send(({ db }) => db.query('SELECT count(*), random() FROM orders'), end)).status, 409);
    });

    test(`a ${ending} 4xx stands if the handler's write has found no row`, async () => {
      assert.equal((await send(({ db }) => db.query('DELETE FROM orders WHERE (false)'), end)).status, 409);
    });

    test(`a ${ending} 4xx stands if the handler has rolled the write back`, async () => {
      async function undo({ db, customer }) {
        const client = await db.connect();
        for (const query of [['BEGIN'], WRITES['a function'](customer), ['ROLLBACK']]) await client.query(...query);
        client.release();
      }
      assert.equal((await send(undo, end)).status, 409);
    });
  }
});

describe('a failed statement undoes only itself', () => {
  /** Returns the rows that stay after `work` and a success. */
  async function rowsAfter(work) {
    const handler = (context) => work(context).then(() => void context.respond(201));
    const { send, rows } = await route('express', handler, { pool: wrapper });
    assert.equal((await send({ key })).status, 201);
    return rows();
  }

  test('between reads and writes', async () => {
    const rows = await rowsAfter(async ({ db, write }) => {
      for (const item of ['a', 'b']) {
        await violate(db);
        await write(item);
        await db.query('SELECT count(*) FROM orders');
        await violate(db);
      }
    });
    assert.deepEqual(rows, ['a', 'b']);
  });

  test('among parallel queries', async () => {
    const rows = await rowsAfter(({ db, write }) => Promise.all([write('a'), violate(db), write('b')]));
    assert.deepEqual(rows, ['a', 'b']);
  });

  test('if the response has not waited for it', async () => {
    const rows = await rowsAfter(({ db, write }) => write('a').then(() => void violate(db)));
    assert.deepEqual(rows, ['a']);
  });

  test('if it is a cursor', async () => {
    const rows = await rowsAfter(async ({ db, write }) => {
      await write('a');
      const client = await db.connect();
      await assert.rejects(client.query(new Cursor("SELECT fail('23505')")).read(1), { code: '23505' });
      await write('b', client);
      client.release();
    });
    assert.deepEqual(rows, ['a', 'b']);
  });

  test('and keeps an earlier setting', async () => {
    await rowsAfter(async ({ db }) => {
      const client = await db.connect();
      await client.query("SELECT set_config('lock_timeout', '7s', false) FROM (VALUES (1)) AS one");
      await violate(client);
      assert.deepEqual((await client.query('SHOW lock_timeout')).rows, [{ lock_timeout: '7s' }]);
      await client.query('RESET lock_timeout');
      client.release();
    });
  });

  test('and a read on the pool does not prolong a read-only transaction', async () => {
    const read = (db) => inTransaction(db, () => db.query('SELECT 1'), 'BEGIN READ ONLY');
    assert.deepEqual(await rowsAfter(({ db, write }) => read(db).then(() => write('a'))), ['a']);
  });

  test('and its savepoints hold no locks while another client has a transaction', async () => {
    const LOCKS = "SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'transactionid'";
    await rowsAfter(({ db, write }) =>
      inTransaction(db, async (client) => {
        await client.query('SELECT 1');
        for (let n = 0; n < 20; n++) await write('a');
        assert.ok((await db.query(LOCKS)).rowCount < 5);
      }),
    );
  });
});

describe("a handler's ROLLBACK", () => {
  const rollBack = (db, work = (client) => client.query('SELECT 1')) => inTransaction(db, work, 'BEGIN', 'ROLLBACK');

  test('keeps the write of an earlier SELECT from a view', async () => {
    async function handler({ db, respond }) {
      await db.query('SELECT * FROM writing_view');
      await rollBack(db);
      respond(201);
    }
    const { send, rows, customer } = await route('express', handler, { pool: wrapper });
    await pool.query(`CREATE VIEW writing_view AS SELECT place('${customer}', 'a')::text`);
    assert.equal((await send({ key })).status, 201);
    assert.deepEqual(await rows(), ['a']);
  });

  for (const lock of ['SELECT FROM wallets FOR UPDATE', 'SELECT pg_advisory_xact_lock(1)']) {
    test(`keeps the lock of an earlier ${lock}`, async () => {
      const LOCKS = `SELECT FROM pg_locks WHERE pid = pg_backend_pid()
                       AND (relation = 'wallets'::regclass OR (locktype = 'advisory' AND objid = 1))`;
      async function handler({ request, respond }) {
        const db = transactionOf(request);
        await db.query(lock);
        await rollBack(db);
        respond(201, (await db.query(LOCKS)).rowCount);
      }
      const { send } = await route('express', handler, { pool: wrapper });
      assert.equal((await send({ key })).body, '1');
    });
  }

  test('is rejected if it would undo a SELECT on the pool, which may have written', async () => {
    const overlap = (db) => rollBack(db, (client) => client.query('SELECT 1').then(() => db.query('SELECT 2')));
    const handler = ({ db, respond }) => overlap(db).then(() => void respond(201));
    const { send, logged } = await route('express', handler, { pool: wrapper });
    assert.equal((await send({ key })).status, 500);
    assert.match(logged[0].message, /would also undo/);
  });
});

test('on a plain pool, a 4xx that is sent after a failed statement needs no option', async () => {
  const handler = ({ db, write, respond }) =>
    write('order')
      .then(() => violate(db))
      .then(() => void respond(409));
  const { send, rows } = await route('express', handler);
  assert.equal((await send({ key })).status, 409);
  assert.deepEqual(await rows(), []);
});

test('with required, a 4xx without a write needs no option', async () => {
  const lookUp = ({ db }) => db.query('SELECT count(*) FROM orders').then(() => Promise.reject(httpError(404)));
  const { send } = await route('express', lookUp, { pool: wrapper, required: true });
  assert.equal((await send({ key })).status, 404);
});

describe('a deferred constraint that the application reports as 409', () => {
  const conflict = (error, req, res, next) => next(Object.assign(error, { status: 409 }));
  const serve = (...written) => {
    const handler = ({ write, respond }) => Promise.all(written.map((item) => write(item))).then(() => respond(201));
    return route('express', handler, { pool: wrapper }, { after: [conflict] });
  };

  test('reaches the client if only that write is lost', async () => {
    const { send } = await serve('commit fails');
    assert.equal((await send({ key })).status, 409);
  });

  test('does not hide the loss of an earlier write', async () => {
    const { send } = await serve('count', 'commit fails');
    const { reason, body } = await send({ key });
    assert.equal(reason, 'configuration');
    assert.doesNotMatch(body, /retry/);
  });
});

test("a 4xx does not commit the rest of a parallel transaction that the handler's error has interrupted", async () => {
  const [halfway, resumed] = [gate(), gate()];
  let parallel;
  async function handler({ db, write }) {
    await write('count');
    parallel = inTransaction(db, async (client) => {
      await write('debit', client);
      halfway.open();
      await resumed;
      await write('credit', client);
    }).catch(ignore);
    await halfway;
    throw httpError(403);
  }
  const onError = () => (resumed.open(), parallel);
  const { send, rows } = await route('express', handler, { pool: wrapper }, { onError });
  assert.equal((await send({ key })).status, 403);
  assert.deepEqual(await rows(), ['count']);
});

for (const [name, thrown] of Object.entries({
  'a Response': new Response(null, { status: 404 }),
  "Next.js's notFound()": Object.assign(new Error(), { digest: 'NEXT_HTTP_ERROR_FALLBACK;404' }),
  "SvelteKit's error()": { status: 404, body: { message: 'Not Found' } },
})) {
  test(`Fetch API: ${name} keeps a write, and reaches the framework`, async () => {
    const customer = randomUUID();
    const handler = () => wrapper.query(insert(customer, 'count')).then(() => Promise.reject(thrown));
    const send = idempotency({ pool: wrapper, mode: 'transaction', scope: () => customer })(handler);
    await assert.rejects(send(post()), (error) => error === thrown);
    assert.equal((await send(post())).status, 404);
    assert.deepEqual(await items(customer), ['count']);
  });
}

test("an inner adapter's rollbackClientErrors is not ignored", async () => {
  const idempotent = idempotency({ pool: wrapper, mode: 'transaction', scope: randomUUID, log: ignore });
  const response = await idempotent(idempotent(assert.fail, { rollbackClientErrors: false }))(post());
  assert.equal((await response.json()).error.code, 'idempotency_configuration');
});

for (const mode of ['transaction', 'attempt']) {
  describe(`${mode} mode with fingerprintSecret`, () => {
    const options = { pool: wrapper, mode, fingerprintSecret: 'x'.repeat(32) };
    const echo =
      (status) =>
      ({ write, respond }) =>
        write('count').then(() => void respond(status, { input: 'hunter2' }));
    const STORED = 'SELECT (SELECT response FROM idempotency.idempotency_keys WHERE scope = $1)';

    for (const status of [400, 422]) {
      test(`the body of a ${status} is sent, but not stored`, async () => {
        const { send, customer } = await route('fetch', echo(status), options);
        assert.match((await send({ key })).body, /hunter2/);
        assert.doesNotMatch(atob((await select(STORED, customer)).body), /hunter2/);
        assert.equal((await send({ key })).reason, 'gone');
      });
    }

    test('another 4xx is replayed', async () => {
      const { send } = await route('fetch', echo(401), options);
      await send({ key });
      assert.equal((await send({ key })).status, 401);
    });

    test('a transient 422 stores no marker', async () => {
      await configureOperation(pool, 'unsure:v1', { transient_statuses: [422] });
      const { send, customer } = await route('fetch', echo(422), { ...options, operation: 'unsure:v1' });
      assert.equal((await send({ key })).status, 422);
      assert.equal(await select(STORED, customer), null);
    });
  });
}
