// The options that both modes share.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { transactionOf } from 'pg-idempotency';
import { count, insert, select } from '../support/database.js';
import { start } from './servers.js';
import { configure, newScope } from './support.js';

await configure('strict:v1', { transient_statuses: [423] });

for (const mode of ['transaction', 'attempt']) {
  describe(mode, () => {
    /** The retry of a failed request runs again after a rollback, and is otherwise unknown. */
    const afterFailure = mode === 'attempt' ? ['outcome_unknown', 1] : [undefined, 0];
    async function route(framework, overrides, response = {}) {
      const key = newScope({ mode, ...overrides });
      const handler = ({ request }) =>
        transactionOf(request)
          .query(insert(key.scope))
          .then(() => response);
      return { ...key, rows: () => count(key.scope), send: await start(framework, handler, key.options) };
    }

    for (const framework of ['express', 'fastify', 'hono']) {
      test(`${framework}: keyHeader`, async () => {
        const keyHeader = `X-${framework}-${mode}`;
        const { send, rows } = await route(framework, { keyHeader, required: true });
        const keyed = (key, body) => send({ key: null, headers: { [keyHeader]: key }, body });
        assert.deepEqual([(await keyed('k')).status, (await keyed('"k"')).replayed], [201, true]);
        assert.equal((await keyed('k', '[]')).reason, 'request_mismatch');
        assert.deepEqual([(await send()).problem.detail, await rows()], [`the ${keyHeader} header is required`, 1]);
      });
    }

    for (const framework of ['express', 'fastify']) {
      test(`${framework}: keyFrom can read the parsed body`, async () => {
        const { send, rows } = await route(framework, { keyFrom: async ({ body }) => body.id });
        const keyed = (id, key = null) => send({ key, body: JSON.stringify({ id }) });
        assert.deepEqual([(await keyed('é, "1"')).status, (await keyed('é, "1"', 'other')).replayed], [201, true]);
        for (const id of ['', '\0', '\ud800', 7]) assert.equal((await keyed(id)).reason, 'invalid_key');
        assert.deepEqual([(await send()).replayed, (await send()).replayed, await rows()], [false, false, 3]);
      });
    }

    test('isFailure gets the decoded body, and its error counts as a failure', async () => {
      const body = JSON.stringify({ errors: ['x'.repeat(3000)] });
      const request = { headers: { 'accept-encoding': 'gzip' } };
      const hasErrors = (response) => 'errors' in JSON.parse(response.body);
      for (const [isFailure, logs] of [
        [hasErrors, false],
        [() => assert.fail(), true],
      ]) {
        const { send, rows, logged } = await route('fastify', { isFailure }, { status: 200, body });
        const first = await send(request);
        assert.deepEqual(
          [first.status, first.headers['content-encoding'], logged[0]?.name === 'AssertionError'],
          [200, 'gzip', logs],
        );
        assert.deepEqual([(await send(request)).reason, await rows()], afterFailure);
      }
      const { send } = await route('fastify', { isFailure: async (response) => !hasErrors(response) }, { body });
      assert.deepEqual([(await send(request)).status, (await send()).body], [201, body]);
    });

    test('storeBody: false stores nothing of the response', async () => {
      const response = { body: 'secret', headers: { 'x-token': 'secret' } };
      const { send, rows, scope } = await route('fetch', { storeBody: false }, response);
      const [first, retry] = [await send(), await send()];
      assert.deepEqual([first.body, retry.status, retry.reason, await rows()], ['secret', 410, 'gone', 1]);
      const stored = await select("SELECT response FROM idempotency.find_request($1, 'http:v1', 'k')", scope);
      assert.doesNotMatch(stored.headers + Buffer.from(stored.body, 'base64'), /secret/);
    });

    test("storeBody: false keeps the contract's transient statuses", async () => {
      const { send, rows } = await route('fetch', { storeBody: false, operation: 'strict:v1' }, { status: 423 });
      assert.equal((await send()).status, 423);
      assert.deepEqual([(await send()).reason, await rows()], afterFailure);
    });
  });
}
