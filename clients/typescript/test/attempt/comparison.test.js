// Attempt mode changes nothing about a first request: the handlers of the comparison suites run on their own pool.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { wrapHandler } from 'pg-idempotency/fastify';
import { captureResponse } from 'pg-idempotency/hono';
import { generateSteps, toHandler } from '../comparison/generated.js';
import { QUERY_STYLES, CLIENT_ERROR_STYLES } from '../comparison/queries.js';
import { RESPONSE_STYLES } from '../comparison/responses.js';
import { insert, items, select, until } from '../support/database.js';
import { cases, generator, testsSharedCode } from '../support/random.js';
import { FRAMEWORKS, serve } from '../support/servers.js';
import { pool } from './support.js';

const TRANSPORT = ['date', 'connection', 'keep-alive', 'content-length', 'transfer-encoding', 'idempotent-replayed'];
const STATE = "SELECT state FROM idempotency.find_attempt($1, 'http:v1', 'k')";
const onRoute = Object.assign(async (app) => app.addHook('onRoute', wrapHandler), {
  [Symbol.for('skip-override')]: true,
});
const random = generator();

function visible({ status, headers, body }, ...hidden) {
  const kept = Object.entries(headers).filter(([header]) => ![...TRANSPORT, ...hidden].includes(header));
  return { status, headers: Object.fromEntries(kept), body };
}

async function comparison(framework, extras = {}) {
  let current;
  function handler(context) {
    const seen = current;
    const sql = (item) => insert(seen.customer, item);
    const write = (item, client = pool) => client.query(sql(item));
    seen.runs++;
    const running = (async () => seen.style({ ...context, db: pool, customer: seen.customer, sql, write }))();
    seen.finished = running.catch((error) => (seen.error = error));
    return running;
  }
  const options = { pool, scope: () => current.customer, mode: 'attempt' };
  const before = [...(framework === 'hono' ? [captureResponse] : []), ...(extras.before ?? [])];
  const send = await serve(framework, handler, options, {
    ...extras,
    before,
    plugins: [onRoute, ...(extras.plugins ?? [])],
  });
  async function observe(style, request, customer = randomUUID()) {
    const seen = (current = { style, customer, runs: 0 });
    seen.response = await send(request);
    await seen.finished;
    await until(() => pool.idleCount === pool.totalCount);
    return Object.assign(seen, { rows: await items(customer) });
  }

  return async (style, { request = {} } = {}) => {
    const expected = await observe(style, request);
    const first = await observe(style, { ...request, key: 'k' });
    assert.deepEqual(visible(first.response), visible(expected.response));
    assert.deepEqual([first.rows, first.runs], [expected.rows, 1]);
    assert.deepEqual([first.response.message, first.response.replayed], [expected.response.message, false]);

    await until(async () => (await select(STATE, first.customer)) !== 'in_progress');
    const retry = await observe(style, { ...request, key: 'k' }, first.customer);
    assert.deepEqual([retry.rows, retry.runs], [expected.rows, 0]);
    // The Fetch API adapter never sees the framework's response to a thrown error.
    const { status } = first.response;
    if (status >= 500 || status === 408 || (framework === 'fetch' && first.error instanceof Error)) {
      return assert.equal(retry.response.reason, 'outcome_unknown');
    }
    assert.deepEqual(visible(retry.response, 'set-cookie'), visible(first.response, 'set-cookie'));
    assert.equal(retry.response.replayed, true);
  };
}

for (const framework of FRAMEWORKS) {
  describe(framework, () => {
    let shared;
    const compare = async (...args) => (await (shared ??= comparison(framework)))(...args);
    for (const [name, style] of Object.entries({
      ...(testsSharedCode(framework) && QUERY_STYLES),
      ...CLIENT_ERROR_STYLES,
    }))
      test(name, () => compare(style));

    for (const [name, entry] of Object.entries(RESPONSE_STYLES[framework] ?? {})) {
      const [style, settings] = [entry].flat();
      test(name, async () => (settings ? await comparison(framework, settings) : compare)(style, settings));
    }

    for (let index = 0; index < cases(5); index++) {
      const { steps } = generateSteps(random);
      test(`generated: ${steps.map((step) => step.join(' ')).join(', ')}`, () => compare(toHandler(steps)));
    }
  });
}
