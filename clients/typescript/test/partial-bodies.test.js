// A body that was cut, or that other code has consumed, must not count as the request. Whole bodies must still count.
import assert from 'node:assert/strict';
import { createHash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { IncomingMessage } from 'node:http';
import { PassThrough, Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';
import { gunzipSync, gzipSync } from 'node:zlib';
import { getRequestListener } from '@hono/node-server';
import Fastify from 'fastify';
import { Hono } from 'hono';
import { bodyLimit } from 'hono/body-limit';
import { methodOverride } from 'hono/method-override';
import multer from 'multer';
import * as fastify from 'pg-idempotency/fastify';
import * as web from 'pg-idempotency/fetch';
import * as hono from 'pg-idempotency/hono';
import { fingerprint } from 'pg-idempotency/http';
import { newPool, until } from './support/database.js';
import { listen } from './support/protocols.js';

const pool = newPool();
const ignore = () => {};
const [FIVE, NINE] = ['{"cents":5}', '{"cents":9}'];
const ALREADY_READ = /the request body was already read/;

function withHono(options, middleware, handle) {
  const app = new Hono().use(hono.captureResponse);
  app.post('/', ...middleware, hono.idempotency(options)(), async (c) => c.text(await handle(c.req.text())));
  return getRequestListener(app.fetch);
}

async function withFastify(options, prepare, handle, http2) {
  const app = Fastify({ http2 }).addHook('onRoute', fastify.wrapHandler);
  app.addContentTypeParser('application/octet-stream', (_, payload, done) => done(null, payload));
  prepare(app);
  const read = ({ body = '' }) => (body.pipe ? text(body) : typeof body === 'string' ? body : JSON.stringify(body));
  await app.post('/', fastify.idempotency(options)(), async (request) => handle(read(request))).ready();
  return app.routing;
}

/** On Node.js 26, bodyLimit fails on a cut body, so the request never reaches the adapter. This logs that error. */
const logErrors = (options) => (c, next) => next().then(() => c.error && options.log(c.error));
const onHono = (before) => (c, next) => before(c.env.incoming).then(next);

/** Applications whose first middleware is `before`, which gets Node's request. */
const APPLICATIONS = {
  fastify: (options, before, ...rest) =>
    withFastify(options, (app) => app.addHook('onRequest', ({ raw }) => before(raw)), ...rest),
  hono: (options, before, handle) => withHono(options, [onHono(before)], handle),
  'hono with bodyLimit': (options, before, handle) =>
    withHono(options, [logErrors(options), onHono(before), bodyLimit({ maxSize: 100 })], handle),
  'hono under another path'(options, before, handle) {
    const app = new Hono().use(hono.captureResponse);
    app.post('/inner', hono.idempotency(options)(), async (c) => c.text(await handle(c.req.text())));
    app.post('/', onHono(before), (c) => app.fetch(new Request(`${c.req.url}inner`, c.req.raw), c.env));
    return getRequestListener(app.fetch);
  },
  fetch(options, before, handle) {
    const route = web.idempotency(options)(async (request) => new Response(await handle(request.text())));
    return getRequestListener((request, { incoming }) => before(incoming).then(() => route(request)));
  },
};

/** Serves the application that `build` returns. Its handler echoes the body, and every request has the same key. */
async function deploy(mode, build, before, isHttp2 = false) {
  const [scope, bodies, logged, outcomes] = [randomUUID(), [], [], []];
  const log = (error) => logged.push(error.message);
  const onOutcome = ({ outcome }) => outcomes.push(outcome);
  const options = { pool, mode, scope: () => scope, unusedTransaction: 'ignore', log, onOutcome };
  async function handle(reading) {
    bodies.push(await Promise.resolve(reading).catch(() => 'unreadable'));
    return bodies.at(-1);
  }
  const server = await listen(await build(options, before, handle, isHttp2), isHttp2);
  const open = (headers) => server.open({ 'idempotency-key': 'k', 'content-type': 'application/json', ...headers });
  async function post(body, headers = { 'content-length': body.length }) {
    const { stream, response } = open(headers);
    stream.end(body);
    const result = await response;
    return result.status === 200 ? `${result.replayed ? 'replayed ' : ''}${result.body}` : result.status;
  }
  return { bodies, logged, outcomes, open, post };
}

/** Returns middleware that holds the first request until its client has left. */
function outlasting() {
  const wait = async (request) => {
    if (wait.request) return;
    wait.request = request;
    await new Promise((resolve) => request.on('error', ignore).once('close', resolve));
  };
  return wait;
}

for (const mode of ['transaction', 'attempt']) {
  describe(`${mode} mode`, () => {
    for (const [name, build] of Object.entries(APPLICATIONS)) {
      for (const isHttp2 of [false, true]) {
        const title = `${name}, ${isHttp2 ? 'HTTP/2' : 'HTTP/1.1'}`;
        for (const length of [{ 'content-length': FIVE.length }, {}]) {
          const headers = { 'content-type': 'application/octet-stream', ...length };
          const framing = length['content-length'] ? 'with a length' : 'without a length';

          test(`${title}: a body ${framing} that is cut during middleware leaves its key unused`, async () => {
            const before = outlasting();
            const { open, post, bodies, outcomes, logged } = await deploy(mode, build, before, isHttp2);
            const { stream, cancel } = open(headers);
            stream.write(FIVE.slice(0, 5));
            await until(() => before.request);
            cancel();
            await until(() => outcomes.length || logged.length);
            assert.deepEqual([await post(FIVE, headers), bodies], [FIVE, [FIVE]]);
          });

          test(`${title}: an empty body ${framing} is a request`, async () => {
            const { post } = await deploy(mode, build, async () => {}, isHttp2);
            const empty = { ...headers, ...(length['content-length'] && { 'content-length': 0 }) };
            assert.deepEqual([await post('', empty), await post('', empty)], ['', 'replayed ']);
          });
        }
      }
    }

    for (const [kind, headers] of [
      ['with a length', { 'content-length': FIVE.length }],
      ['without a length', {}],
    ]) {
      test(`fastify, HTTP/2: a body ${kind} that is cut while the adapter reads it leaves its key unused`, async () => {
        let request;
        const before = async (raw) => void (request = raw);
        const { open, post, bodies, outcomes } = await deploy(mode, APPLICATIONS.fastify, before, true);
        const all = { 'content-type': 'application/octet-stream', ...headers };
        const { stream, cancel } = open(all);
        stream.write(FIVE.slice(0, 5));
        await until(() => request?.readableDidRead);
        cancel();
        await until(() => outcomes.length);
        assert.deepEqual([await post(FIVE, all), bodies], [FIVE, [FIVE]]);
      });

      for (const name of ['hono', 'hono under another path', 'fetch']) {
        test(`${name}: a body ${kind} that middleware has read from Node's request is rejected`, async () => {
          const { post, bodies, logged } = await deploy(mode, APPLICATIONS[name], text);
          assert.deepEqual([await post(FIVE, headers), await post(NINE, headers), bodies], [500, 500, []]);
          assert.match(logged[0], ALREADY_READ);
        });
      }
    }

    test("hono: a body whose start middleware has read from Node's request is rejected", async () => {
      const skipStart = (request) => once(request, 'readable').then(() => request.read(FIVE.length - 1));
      const { post, logged } = await deploy(mode, APPLICATIONS.hono, skipStart);
      assert.deepEqual([await post(FIVE), await post(NINE)], [500, 500]);
      assert.match(logged[0], ALREADY_READ);
    });

    test("hono: an upload that Multer has read from Node's request is rejected", async () => {
      const parse = (request) => promisify(multer().none())(request, {});
      const { post, logged } = await deploy(mode, APPLICATIONS.hono, parse);
      const form = (value) => `--b\r\nContent-Disposition: form-data; name="a"\r\n\r\n${value}\r\n--b--\r\n`;
      const headers = { 'content-type': 'multipart/form-data; boundary=b' };
      assert.deepEqual([await post(form(5), headers), await post(form(9), headers)], [500, 500]);
      assert.match(logged[0], ALREADY_READ);
    });

    test('hono: a whole body counts although its client has left during middleware', async () => {
      const before = outlasting();
      const { open, post, outcomes } = await deploy(mode, APPLICATIONS.hono, before);
      const { stream, cancel } = open();
      stream.end(FIVE);
      await until(() => before.request?.complete);
      cancel();
      await until(() => outcomes.length);
      assert.equal(await post(FIVE), `replayed ${FIVE}`);
    });

    for (const [name, middleware] of Object.entries({
      async 'in a new request'(c, next) {
        c.req.raw = new Request(c.req.raw, { body: gunzipSync(await buffer(c.env.incoming)) });
        await next();
      },
      async 'in rawBody'({ env: { incoming } }, next) {
        incoming.rawBody = gunzipSync(await buffer(incoming));
        await next();
      },
    })) {
      test(`hono: a body ${name} can be shorter than its Content-Length`, async () => {
        const { post } = await deploy(mode, (options, _, handle) => withHono(options, [middleware], handle));
        const results = [await post(gzipSync(FIVE)), await post(gzipSync(FIVE)), await post(gzipSync(NINE))];
        assert.deepEqual(results, [FIVE, `replayed ${FIVE}`, 422]);
      });
    }

    test('hono: methodOverride can remove the only field of a form', async () => {
      const { post } = await deploy(mode, (options) => {
        const app = new Hono().use(hono.captureResponse);
        app.use(methodOverride({ app })).delete('/', hono.idempotency(options)(), (c) => c.text('deleted'));
        return getRequestListener(app.fetch);
      });
      const form = '_method=DELETE';
      const headers = { 'content-type': 'application/x-www-form-urlencoded', 'content-length': form.length };
      assert.deepEqual([await post(form, headers), await post(form, headers)], ['deleted', 'replayed deleted']);
    });

    test('hono: an internal request counts although the client of the outer one has left', async () => {
      const before = outlasting();
      const build = (options, _, handle) => {
        const app = new Hono().use(hono.captureResponse);
        const inner = { method: 'POST', body: NINE, headers: { 'idempotency-key': 'k' } };
        app.post('/inner', hono.idempotency(options)(), async (c) => c.text(await handle(c.req.text())));
        app.post('/', onHono(before), (c) => app.request('/inner', inner, c.env));
        return getRequestListener(app.fetch);
      };
      const { open, bodies, outcomes } = await deploy(mode, build, before, true);
      const { stream, cancel } = open();
      stream.write(FIVE.slice(0, 5));
      await until(() => before.request);
      cancel();
      await until(() => outcomes.length);
      assert.deepEqual(bodies, [NINE]);
    });

    const withHook = (options, hook, handle) => withFastify(options, (app) => app.addHook('preParsing', hook), handle);

    test("fastify: the application's preParsing hook can read the body", async () => {
      const { post } = await deploy(mode, withHook, async (_request, _reply, body) =>
        Readable.from([await buffer(body)]),
      );
      assert.deepEqual([await post(FIVE), await post(` ${FIVE}`), await post(NINE)], [FIVE, `replayed ${FIVE}`, 422]);
    });

    test('fastify: the hook can pass on plain byte arrays', async () => {
      const { post } = await deploy(mode, withHook, async (_request, _reply, body) =>
        Readable.from([...(await buffer(body))].map((byte) => Uint8Array.of(byte))),
      );
      assert.deepEqual([await post(FIVE), await post(NINE)], [FIVE, 422]);
    });

    test('fastify: a body that the hook has replaced by a shorter one is rejected', async () => {
      const { post } = await deploy(mode, withHook, async (_request, _reply, body) =>
        Object.assign(Readable.from(['{}']), { receivedEncodedLength: (await buffer(body)).length }),
      );
      assert.equal(await post(FIVE), 500);
    });

    /** Reads the whole body before it returns, so that the adapter's hook on the route is too late to see it. */
    async function decompress(_request, _reply, body) {
      const compressed = await buffer(body);
      return Object.assign(Readable.from([gunzipSync(compressed)]), { receivedEncodedLength: compressed.length });
    }

    test('fastify: a body that the hook has decompressed is rejected', async () => {
      const { post, logged } = await deploy(mode, withHook, decompress);
      assert.equal(await post(gzipSync(FIVE), { 'content-encoding': 'gzip' }), 500);
      assert.match(logged[0], ALREADY_READ);
    });

    test('fastify: with captureBody before it, the hook can decompress the body', async () => {
      const prepare = (app) => app.addHook('preParsing', fastify.captureBody).addHook('preParsing', decompress);
      const { post } = await deploy(mode, (options, _, handle) => withFastify(options, prepare, handle));
      const postCompressed = (body) => post(gzipSync(body), { 'content-encoding': 'gzip' });
      assert.equal(await postCompressed(FIVE), FIVE);
      assert.equal(await postCompressed(FIVE), `replayed ${FIVE}`);
      assert.equal(await postCompressed(NINE), 422);
    });

    test('fastify: the hook can keep the body in rawBody, and pass on null', async () => {
      const prepare = (app) =>
        app
          .addHook('preParsing', async ({ raw }, _reply, body) => {
            raw.rawBody = await buffer(body);
            return null;
          })
          .addContentTypeParser('text/csv', async ({ raw }) => String(raw.rawBody));
      const { post } = await deploy(mode, (options, _, handle) => withFastify(options, prepare, handle));
      const headers = { 'content-type': 'text/csv' };
      assert.deepEqual([await post(FIVE, headers), await post(NINE, headers)], [FIVE, 422]);
    });

    test("fastify: spreading the adapter's options keeps a route's onRequest hook", async () => {
      const idempotent = fastify.idempotency({ pool, scope: () => 'ada', mode });
      const onRequest = async (_request, reply) => reply.code(401).send();
      const app = Fastify().post('/', { onRequest, ...idempotent() }, async () => 'secret');
      assert.equal((await app.inject({ method: 'POST', url: '/' })).statusCode, 401);
    });

    test("fastify: the body is compared by the type that the application's preParsing hook has corrected", async () => {
      const correct = async ({ headers }) => void (headers['content-type'] = 'application/json');
      const { post } = await deploy(mode, withHook, correct);
      const results = [await post(FIVE), await post(` ${FIVE}`, { 'content-type': 'text/plain' })];
      assert.deepEqual(results, [FIVE, `replayed ${FIVE}`]);
    });
  });
}

describe('fingerprint()', () => {
  const headers = { 'content-length': String(FIVE.length) };
  const request = (init) => new Request('http://127.0.0.1/', { method: 'POST', headers, ...init });
  const digestOf = (body) => `bytes:${createHash('sha256').update(body).digest('hex')}`;

  test('rejects an empty stream that has a Content-Length', async () => {
    const incoming = Object.assign(new IncomingMessage(new PassThrough()), { method: 'POST', headers, complete: true });
    incoming.push(null);
    await assert.rejects(fingerprint(incoming), ALREADY_READ);
    await assert.rejects(fingerprint(request({ body: '' })), ALREADY_READ);
  });

  test('rejects the short body of an aborted Request', async () => {
    const signal = AbortSignal.abort();
    await assert.rejects(fingerprint(request({ body: '{', signal })), /incomplete/);
    await assert.rejects(
      fingerprint(request({ body: '', headers: { 'transfer-encoding': 'chunked' }, signal })),
      /incomplete/,
    );
    assert.equal((await fingerprint(request({ body: FIVE, signal }))).body, digestOf(FIVE));
  });

  test('accepts a Request that has the headers of another', async () => {
    assert.equal((await fingerprint(request())).body, digestOf(''));
    assert.equal((await fingerprint(request({ body: '{}' }))).body, digestOf('{}'));
  });
});
