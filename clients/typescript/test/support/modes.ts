// Compiled by package.test.js: every route needs a mode, from the adapter's defaults or from its own options.
import pg from 'pg';
import * as express from 'pg-idempotency/express';
import * as fastify from 'pg-idempotency/fastify';
import * as fetch from 'pg-idempotency/fetch';
import * as hono from 'pg-idempotency/hono';
import * as nestjs from 'pg-idempotency/nestjs';

const shared = { pool: new pg.Pool(), scope: () => 'ada' };
const mode = 'transaction';
const handler = () => new Response();

express.idempotency({ ...shared, mode, scope: (req) => req.path })((_, res) => void res.end());
express.idempotency({ ...shared, scope: (req) => req.path })((_, res) => void res.end(), { mode });
// @ts-expect-error No mode.
express.idempotency(shared)((_, res) => void res.end());

fastify.idempotency({ ...shared, mode })();
fastify.idempotency(shared)({}, { mode });
// @ts-expect-error No mode.
fastify.idempotency(shared)();

hono.idempotency({ ...shared, mode })();
hono.idempotency(shared)({ mode });
// @ts-expect-error No mode.
hono.idempotency(shared)({ required: true });

fetch.idempotency<Request>({ ...shared, mode })(handler);
fetch.idempotency(shared)(handler, { mode });
// @ts-expect-error No mode.
fetch.idempotency(shared)(handler);

const options: nestjs.Options = shared;
new nestjs.IdempotencyInterceptor({ ...options, mode });
// @ts-expect-error No mode.
new nestjs.IdempotencyInterceptor(options);
nestjs.idempotency('POOL', () => ({ ...shared, mode }))();
nestjs.idempotency('POOL', () => shared)({ mode });
// @ts-expect-error No mode.
nestjs.idempotency('POOL', () => shared)();
