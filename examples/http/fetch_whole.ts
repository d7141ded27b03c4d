// A server with one Fetch API function for all paths, which one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import { attemptOf, idempotency } from 'pg-idempotency/fetch';
import { customerOf, readOnly, suspended } from './access.js';
import { changeOrder, pool } from './orders.js';
import { pay } from './payments/handler.js';

type Handler = (request: Request) => Promise<Response>;

const scope = (request: Request) => customerOf(request.headers.get('Authorization'));
const pathOf = (request: Request) => new URL(request.url).pathname;
const empty = (status: number) => new Response(null, { status });

const authenticated = (handler: Handler): Handler => async (request) => {
  if (!scope(request)) return empty(401);
  return suspended.has(scope(request)) ? empty(403) : handler(request);
};

async function createPayment(request: Request): Promise<Response> {
  const payment = await request.json().catch(() => null);
  const { status, body } = await pay(pool, attemptOf(request)!, scope(request), payment);
  return Response.json(body, { status });
}

async function route(request: Request): Promise<Response> {
  const target = `${request.method} ${pathOf(request)}`;
  if (target === 'POST /payments') return charge(request);
  if (target === 'POST /tokens') return Response.json({ token: randomUUID() }, { status: 201 });
  const id = /^PATCH \/orders\/(\d+)$/.exec(target)?.[1];
  if (!id) return empty(404);
  if (readOnly.has(scope(request))) return empty(403);
  return Response.json(await changeOrder(scope(request), id, (await request.json()).item));
}

const idempotent = idempotency({ pool, scope, mode: 'attempt' });
const charge = idempotent(createPayment, { operation: 'charge:v1', required: true });
export const app = authenticated(idempotent(route, {
  operation: 'app:v1',
  exempt: (request) => ['/tokens', '/payments'].includes(pathOf(request)),
}));
