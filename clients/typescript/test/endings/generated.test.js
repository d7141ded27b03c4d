// However a handler ends, the adapter adds no crash, hang or leak to the application, and a success has its row.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { drainAttempts, transactionalPool, transactionOf } from 'pg-idempotency';
import { count, insert, newPool, until } from '../support/database.js';
import { listen } from '../support/protocols.js';
import { cases, generator } from '../support/random.js';
import { FRAMEWORKS } from '../support/servers.js';
import { APPLICATIONS } from './applications.js';
import { ENDINGS } from './handlers.js';

const ignore = () => {};
const plain = newPool();
const shared = transactionalPool(newPool());
const SET_UPS = {
  'transaction mode': { pool: plain, mode: 'transaction' },
  'transaction mode without a key': { pool: plain, mode: 'transaction', keyHeader: 'Absent' },
  'transaction mode with transactionalPool': { pool: shared, mode: 'transaction' },
  keepCommittedWrites: { pool: shared, keepCommittedWrites: true },
  'attempt mode': { pool: plain, mode: 'attempt' },
};
/** Without the adapter, no ending waits for I/O after its write, so it needs far fewer turns than this to respond. */
const MAX_TURNS = 100;

/** The request in progress. Only one runs at a time, so that a crash has a known cause. */
let current;

const listener = (request, response) => {
  current.response = response;
  current.application(request, response);
};
const servers = { 'HTTP/1.1': await listen(listener), 'HTTP/2': await listen(listener, true) };

function handler(context) {
  const { options, customer, ending, response, pending } = current;
  const database = options?.mode === 'transaction' ? transactionOf(context.request) : (options?.pool ?? plain);
  current.runs++;
  function write() {
    const written = database.query(insert(customer));
    pending.push(written.catch(ignore));
    return written;
  }
  const closed = () => new Promise((resolve) => response.once('close', resolve));
  return ending.handler({ ...context, write, closed });
}

/** Sends a request with a new key. Its response is undefined if it is incomplete. */
function start(server, application, ending, options) {
  current = { application, ending, options, customer: randomUUID(), runs: 0, pending: [], crashes: [] };
  const headers = { 'content-type': 'application/json', 'content-length': 2, 'idempotency-key': current.customer };
  const request = server.open(headers);
  request.stream.end('{}');
  return { ...request, retry: () => server.send(headers, '{}') };
}

async function turns(limit, isDone = () => false) {
  for (let turn = 0; turn < limit && !isDone(); turn++) await nextTurn();
}

/** Returns `{ response }` of the application without the adapter, or nothing if even that crashes or hangs. */
async function observeBare(server, application, ending) {
  const { response, cancel } = start(server, application, ending);
  await until(() => current.runs);
  await Promise.all(current.pending);
  const hasEnded = () => current.response.writableEnded || current.response.destroyed;
  await turns(MAX_TURNS, hasEnded);
  const hangs = !hasEnded();
  if (hangs) cancel();
  const result = { response: await response };
  await turns(10);
  return hangs || current.crashes.length ? undefined : result;
}

/** The body of a server error may be the adapter's, and Express's error pages have stack traces. */
const comparable = (response) => response && [response.status, response.status < 500 && response.body.split('<br>')[0]];

/** Checks one request. If there is an `expected` response, it must be sent, and replayed if it is a success. */
async function compare(server, application, ending, options, expected) {
  const request = start(server, application, ending, options);
  let hasResponded = false;
  void request.response.then(() => (hasResponded = true));
  await until(() => hasResponded || current.crashes.length);
  assert.deepEqual(current.crashes, []);
  const response = await request.response;
  await Promise.all(current.pending);
  await until(() => options.pool.idleCount === options.pool.totalCount);
  const rows = await count(current.customer);
  if (response?.status < 400) assert.equal(rows, 1, 'a success has its row');
  if (response?.status >= 500 && options.mode === 'transaction') assert.equal(rows, 0, 'a server error has no row');
  if (expected) {
    assert.deepEqual(comparable(response), comparable(expected));
    if (response.status < 400 && !options.keyHeader) {
      await drainAttempts(60_000);
      assert.deepEqual([await request.retry(), current.runs], [{ ...response, replayed: true }, 1]);
    }
  }
  await turns(10);
  assert.deepEqual(current.crashes, []);
}

/** Collects crashes instead of the test runner, because some endings also crash without the adapter. */
function collectCrashes(t) {
  const collect = (error) => current.crashes.push(error);
  for (const event of ['uncaughtException', 'unhandledRejection']) {
    const listeners = process.listeners(event);
    process.removeAllListeners(event).on(event, collect);
    t.after(() => listeners.reduce((all, each) => all.on(event, each), process.off(event, collect)));
  }
  t.mock.method(console, 'error', ignore);
}

const random = generator();

function sample(items, size) {
  const rest = [...items];
  return Array.from({ length: Math.min(size, rest.length) }, () => rest.splice(random.below(rest.length), 1)[0]);
}

for (const framework of FRAMEWORKS) {
  const { errorHandlers, build, hasHttp2, racing = [] } = APPLICATIONS[framework];
  describe(framework, () => {
    for (const [variant, errorHandler] of Object.entries(errorHandlers)) {
      const protocols = hasHttp2 ? Object.keys(servers) : ['HTTP/1.1'];
      for (const protocol of sample(protocols, cases(1, Infinity))) {
        const endings = sample(ENDINGS[framework], cases(10, Infinity));
        test(`${variant}, ${protocol}`, async (t) => {
          collectCrashes(t);
          const create = (options) => build(handler, options, errorHandler, protocol === 'HTTP/2');
          const common = { scope: () => 'ada', log: ignore, unusedTransaction: 'ignore' };
          const applications = { bare: await create() };
          for (const [name, options] of Object.entries(SET_UPS))
            applications[name] = await create({ ...common, ...options });
          const failures = [];
          let compared = 0;
          for (const ending of endings) {
            const bare = await observeBare(servers[protocol], applications.bare, ending);
            if (!bare) continue;
            compared++;
            const isAmbiguous = ending.isAmbiguous || (ending.resolvesEarly && racing.includes(variant));
            const expected = isAmbiguous ? undefined : bare.response;
            for (const [name, options] of Object.entries(SET_UPS)) {
              await compare(servers[protocol], applications[name], ending, options, expected).catch((error) =>
                failures.push(`${name}: the handler ${ending.name}: ${error.message}`),
              );
            }
          }
          assert(compared > 0);
          assert.equal(failures.length, 0, failures.join('\n'));
        });
      }
    }
  });
}
