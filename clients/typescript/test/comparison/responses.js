// Ways to respond, from each framework's manual. A style is a handler, or a list of a handler and its settings.
import { once as event } from 'node:events';
import { Readable } from 'node:stream';
import { finished, pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import compress from '@fastify/compress';
import multipart from '@fastify/multipart';
import compression from 'compression';
import { setCookie } from 'hono/cookie';
import { cors } from 'hono/cors';
import { streamText } from 'hono/streaming';
import { validator } from 'hono/validator';
import multer from 'multer';
import { httpError, inTransaction } from './queries.js';

const LONG = { text: 'x'.repeat(3000) };
const GZIP = { headers: { 'accept-encoding': 'gzip' } };
const UPLOAD = {
  headers: { 'content-type': 'multipart/form-data; boundary=b' },
  body: `--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n${'x'.repeat(100_000)}\r\n--b--\r\n`,
};

const afterWrite = (respond) => (context) => context.write('a').then(() => respond(context));
const beforeCommit = (respond) => (context) =>
  inTransaction(context.db, (client) => context.write('a', client).then(() => respond(context)));
const sendFile = ({ res }, callback) => res.sendFile('responses.js', { root: import.meta.dirname }, callback);
const slowly = async (request, reply, payload) => sleep(1, `[${payload}]`);

const express = {
  json: afterWrite(({ req, res }) => res.status(201).location('/orders/7').json(req.body)),
  sendStatus: afterWrite(({ res }) => res.sendStatus(204)),
  redirect: afterWrite(({ res }) => res.redirect(303, '/orders/7')),
  cookies: afterWrite(({ res }) => res.cookie('a', '1').cookie('b', '2').send('text')),
  attachment: afterWrite(({ res }) => res.attachment('a.bin').send(Buffer.from([0, 255]))),
  format: afterWrite(({ res }) => res.format({ text: () => res.send('text'), json: () => res.json({}) })),
  sendFile: afterWrite(sendFile),
  'write and end': afterWrite(({ res }) => res.write('é', 'latin1', () => res.end('6869', 'hex'))),
  'writeHead with a message': afterWrite(({ res }) => res.writeHead(201, 'Ordered', { 'X-A': ['1', '2'] }).end()),
  'writeHead with a list': afterWrite(({ res }) => res.writeHead(201, ['X-A', '1', 'X-B', '2']).end('text')),
  pipeline: afterWrite(({ res }) => pipeline(Readable.from(['a', 'b']), res)),
  'pipeline before COMMIT': beforeCommit(({ res }) => pipeline(Readable.from(['a', 'b']), res)),
  'sendFile before COMMIT': beforeCommit((context) => new Promise((resolve) => sendFile(context, resolve))),
  "end's callback before COMMIT": beforeCommit(({ res }) => new Promise((resolve) => res.end('text', resolve))),
  'finished() after a pause before COMMIT': beforeCommit(({ res }) => sleep(5, res.json({})).then(finished)),
  'a client that is released on close': async ({ db, res, write }) => {
    const client = await db.connect();
    res.on('close', () => client.release());
    await write('a', client);
    res.json({});
  },
  'an undefined status': afterWrite(({ res }) => {
    res.statusCode = undefined; // Express 4 does this for res.status(error.status).
    res.end();
  }),
  'a status and a header before an error': afterWrite(({ res }) => {
    res.status(401).set('WWW-Authenticate', 'Bearer');
    throw new Error('no token');
  }),
  'next(error)': [afterWrite(({ next }) => next(httpError(402))), { raises: true }],
  compression: [afterWrite(({ res }) => res.json(LONG)), { request: GZIP, before: [compression()] }],
  'Multer before the handler': [
    afterWrite(({ req, res }) => res.json(req.file.size)),
    { request: UPLOAD, before: [multer().single('file')] },
  ],
  'Multer in the handler': [
    ({ req, res, write }) => multer().single('file')(req, res, () => write('a').then(() => res.json(req.file.size))),
    { request: UPLOAD },
  ],
  'body events': [
    ({ req, res, write }) => event(req.resume(), 'end').then(() => write('a').then(() => res.end())),
    { request: { headers: { 'content-type': 'text/plain' }, body: 'text' } },
  ],
};

const SCHEMA = { response: { 200: { type: 'object', required: ['id'], properties: { id: { type: 'integer' } } } } };

const fastify = {
  'a returned value': afterWrite(({ request }) => request.body),
  'no content': afterWrite(({ reply }) => void reply.code(204)),
  redirect: afterWrite(({ reply }) => reply.redirect('/orders/7', 303)),
  cookies: afterWrite(({ reply }) => reply.header('set-cookie', 'a=1').header('set-cookie', 'b=2').send('text')),
  'a stream': afterWrite(({ reply }) => reply.send(Readable.from(['a', 'b']))),
  'a Response': afterWrite(() => new Response('text', { status: 201 })),
  hijack: afterWrite(({ reply }) => void reply.hijack().raw.writeHead(201, { 'x-outer': 'yes' }).end('text')),
  'a response schema': [afterWrite(() => ({ id: 7, secret: 8 })), { route: { schema: SCHEMA } }],
  'a violated response schema': [afterWrite(() => ({})), { route: { schema: SCHEMA }, raises: true }],
  'an onSend hook': [afterWrite(() => ({})), { route: { onSend: slowly } }],
  'the reply before COMMIT': beforeCommit(({ reply }) => reply.code(201).send({})),
  'the reply and an onSend hook before COMMIT': [
    beforeCommit(({ reply }) => reply.send({})),
    { route: { onSend: slowly } },
  ],
  'a sent error': [afterWrite(({ reply }) => reply.send(httpError(402))), { raises: true }],
  'a status and a header before an error': afterWrite(({ reply }) => {
    reply.code(401).header('WWW-Authenticate', 'Bearer');
    throw new Error('no token');
  }),
  // These plugins require a later release of Fastify than 5.0.
  ...(!process.env.OLDEST && {
    'compression before COMMIT': [
      beforeCommit(({ reply }) => reply.send(LONG)),
      { request: GZIP, plugins: [compress] },
    ],
    'an upload': [
      afterWrite(async ({ request }) => ({ size: (await (await request.file()).toBuffer()).length })),
      { request: UPLOAD, plugins: [multipart] },
    ],
  }),
};

const hono = {
  json: afterWrite(async ({ c }) => c.json(await c.req.json(), 201, { Location: '/orders/7' })),
  'no content': afterWrite(({ c }) => c.body(null, 204)),
  redirect: afterWrite(({ c }) => c.redirect('/orders/7', 303)),
  cookies: afterWrite(({ c }) => (setCookie(c, 'a', '1'), setCookie(c, 'b', '2'), c.text('text'))),
  'a stream that writes': ({ c, write }) => streamText(c, (stream) => write('a').then(() => stream.write('text'))),
  'an upload': [afterWrite(async ({ c }) => c.json((await c.req.parseBody()).file.size)), { request: UPLOAD }],
  'CORS and a header validator': [
    afterWrite(({ c }) => c.text('text')),
    { before: [cors(), validator('header', (headers) => headers)] },
  ],
};

const fetch = {
  json: afterWrite(async ({ request }) => Response.json(await request.json(), { status: 201 })),
  'no content': afterWrite(() => new Response(null, { status: 204 })),
  'a thrown 403': afterWrite(() => Promise.reject(Response.json({ error: 'wrong code' }, { status: 403 }))),
  redirect: afterWrite(() => Response.redirect('http://127.0.0.1/orders/7', 303)),
  'a stream': afterWrite(({ request }) => new Response(request.body)),
  'an upload': [
    afterWrite(async ({ request }) => Response.json((await request.formData()).get('file').size)),
    { request: UPLOAD },
  ],
};

export const RESPONSE_STYLES = { express, fastify, hono, fetch };
