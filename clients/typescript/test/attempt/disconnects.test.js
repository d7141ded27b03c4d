// How long a streamed response may continue after its client has left.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { PassThrough } from 'node:stream';
import { describe, test } from 'node:test';
import { select, until } from '../support/database.js';
import { FRAMEWORKS } from '../support/servers.js';
import { start } from './servers.js';
import { newScope } from './support.js';

const HOUR_MS = 3_600_000;
const NOTE = 'SELECT note FROM idempotency.idempotency_attempt_events WHERE scope = $1 AND note IS NOT NULL';
const TIMED_OUT = 'the response did not end within disconnectTimeoutMs';

/** Starts a response that has sent "a", and disconnects its client. The test continues its `body`. */
async function leaveStream(framework, overrides) {
  const key = newScope(overrides);
  const body = new PassThrough();
  const send = await start(framework, () => (body.write('a'), { body }), key.options);
  const request = send.open();
  const [response] = await once(request, 'response');
  response.on('error', () => {});
  await once(response, 'readable');
  await send.disconnect(request);
  return { ...key, body, send };
}

// NestJS destroys a returned stream when its client leaves, and only this application returns its stream.
for (const framework of FRAMEWORKS.filter((name) => name !== 'nestjs on fastify')) {
  describe(framework, () => {
    test('with disconnectTimeoutMs, a stream that outlasts its lease is stored', async () => {
      const route = await leaveStream(framework, { leaseMs: 300, disconnectTimeoutMs: HOUR_MS });
      // A lease lasts for three renewals. A run that has given up stops them.
      const leaseEnds = new Set();
      await until(
        async () =>
          leaseEnds.add(Number((await route.find('lease_until')).lease_until)).size > 6 || route.events.length,
      );
      route.body.end('b');
      await until(() => route.events.length);
      const retry = await route.send();
      assert.equal(retry.body, 'ab');
      assert.ok(retry.replayed);
    });

    for (const [limit, overrides] of Object.entries({
      disconnectTimeoutMs: { leaseMs: HOUR_MS, disconnectTimeoutMs: 1 },
      'one lease, by default': { leaseMs: 300 },
    })) {
      test(`an endless stream ends after ${limit}, and the log names the option`, async () => {
        const route = await leaveStream(framework, overrides);
        await until(() => route.events.length);
        assert.equal(await route.state(), 'unknown');
        assert.deepEqual(route.reasons(), [TIMED_OUT]);
        assert.equal(await select(NOTE, route.scope), TIMED_OUT);
      });
    }
  });
}
