// An upload through a framework's usual test client reaches the handler, and counts in the fingerprint.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, test } from 'node:test';
import multipart from '@fastify/multipart';
import Fastify from 'fastify';
import { Hono } from 'hono';
import multer from 'multer';
import * as fastify from 'pg-idempotency/fastify';
import * as web from 'pg-idempotency/fetch';
import * as hono from 'pg-idempotency/hono';
import supertest from 'supertest';
import { newPool } from './support/database.js';
import { serve } from './support/servers.js';

const pool = newPool();
const KEY = { 'idempotency-key': 'k' };
/** Larger than a stream's buffer. */
const FILE = 'x'.repeat(200_000);

function optionsFor(mode) {
  const customer = randomUUID();
  return { pool, mode, scope: () => customer, unusedTransaction: 'ignore', log() {} };
}

function formOf(file) {
  const form = new FormData();
  form.set('file', new Blob([file]), 'a.txt');
  return form;
}

const resultOf = (status, headers, body) => ({ status, body, replayed: 'idempotent-replayed' in headers });
const fromWeb = async (response) =>
  resultOf(response.status, Object.fromEntries(response.headers), await response.text());

async function inject(app, payload, headers) {
  const response = await app.inject({ method: 'POST', url: '/orders', headers: { ...KEY, ...headers }, payload });
  return resultOf(response.statusCode, response.headers, response.body);
}

const withSupertest = (framework) => async (options) => {
  const parse = (request) => new Promise((resolve) => multer().single('file')(request, request.res, resolve));
  async function handler({ request, respond }) {
    await parse(request);
    respond(200, { file: String(request.file.buffer) });
  }
  const { origin } = await serve(framework, handler, options);
  return async (file) => {
    const response = await supertest(origin).post('/orders').set(KEY).attach('file', Buffer.from(file), 'a.txt');
    return resultOf(response.status, response.headers, response.text);
  };
};

const withInject = (framework) => async (options) => {
  let app;
  async function handler({ request, respond }) {
    const file = await request.file();
    respond(200, { file: String(await file?.toBuffer()) });
  }
  await serve(framework, handler, options, { plugins: [multipart, async (instance) => void (app = instance)] });
  return (file) => inject(app, formOf(file));
};

const echoForm = async (request) => Response.json({ file: await (await request.formData()).get('file').text() });

function streamRoute(options) {
  const app = Fastify().addHook('onRoute', fastify.wrapHandler);
  app.addContentTypeParser('text/csv', (_request, payload, done) => done(null, payload));
  app.post('/orders', fastify.idempotency(options)(), async (request) => ({ file: await text(request.body) }));
  return (chunks) => inject(app, Readable.from(chunks), { 'content-type': 'text/csv' });
}

/** Each builds a route that echoes a file, and returns a function that uploads one, always with the same key. */
const CLIENTS = {
  'express with SuperTest': withSupertest('express'),
  'nestjs on express with SuperTest': withSupertest('nestjs on express'),
  'fastify with a form in inject()': withInject('fastify'),
  'nestjs on fastify with a form in inject()': withInject('nestjs on fastify'),
  'fastify with a stream in inject()'(options) {
    const upload = streamRoute(options);
    return (file) => upload([file.slice(0, 1), file.slice(1)]);
  },
  'hono with app.request()'(options) {
    const app = new Hono().use(hono.captureResponse).post('/', hono.idempotency(options)(), (c) => echoForm(c.req));
    return async (file) => fromWeb(await app.request('/', { method: 'POST', headers: KEY, body: formOf(file) }));
  },
  'fetch with a direct call'(options) {
    const route = web.idempotency(options)(echoForm);
    return async (file) =>
      fromWeb(await route(new Request('http://127.0.0.1/', { method: 'POST', headers: KEY, body: formOf(file) })));
  },
};

for (const mode of ['transaction', 'attempt']) {
  describe(`${mode} mode`, () => {
    for (const [name, build] of Object.entries(CLIENTS)) {
      test(`${name}: the handler gets the file, and only the same file is replayed`, async () => {
        const upload = await build(optionsFor(mode));
        const echo = { status: 200, body: JSON.stringify({ file: FILE }) };
        assert.deepEqual(await upload(FILE), { ...echo, replayed: false });
        assert.deepEqual(await upload(FILE), { ...echo, replayed: true });
        assert.equal((await upload(`${FILE}y`)).status, 422);
      });
    }

    test('inject(): an empty stream stays readable', async () => {
      const upload = streamRoute(optionsFor(mode));
      assert.deepEqual(await upload([]), { status: 200, body: '{"file":""}', replayed: false });
    });

    test('inject(): a stream that fails leaves its key unused', async () => {
      const upload = streamRoute(optionsFor(mode));
      async function* failing() {
        yield 'a';
        throw new Error('unreadable');
      }
      await assert.rejects(upload(failing()), { message: 'unreadable' });
      assert.deepEqual(await upload(['ab']), { status: 200, body: '{"file":"ab"}', replayed: false });
    });
  });
}
