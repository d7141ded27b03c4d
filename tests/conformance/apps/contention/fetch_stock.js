// The Fetch API adapter in both modes, for test_contention.py.
import { serve } from '@hono/node-server';
import pg from 'pg';
import { idempotency } from 'pg-idempotency/fetch';
import { follow } from '../probe.js';

const pool = new pg.Pool();

function route(mode) {
  return idempotency({ pool, scope: (request) => request.headers.get('Authorization'), mode })(async (request) => {
    await follow(request, { appPool: pool, mode, header: request.headers.get('X-Plan') });
    return new Response(null, { status: 201 });
  });
}

const routes = { '/probe/patient/1': route('transaction'), '/probe/attempt_default/1': route('attempt') };
const fetch = (request) => routes[new URL(request.url).pathname](request);
serve({ fetch, port: Number(process.env.PORT), hostname: '127.0.0.1' });
