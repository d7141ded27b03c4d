// A server with one Fetch API function for all paths, which one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import { afterCommit, attemptOf, idempotency } from 'pg-idempotency/fetch';
import { customerOf, readOnly, suspended } from './access.js';
import { pay } from './payments/handler.js';
import { checkCode, enqueuePacking, invite, placeOrder, pool } from './services.js';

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

async function createInvitation(request: Request): Promise<Response> {
  return Response.json(await invite(scope(request), (await request.json()).email), { status: 201 });
}

async function createToken(request: Request): Promise<Response> {
  if (!(await checkCode(scope(request), (await request.json()).code))) return empty(401);
  return Response.json({ token: randomUUID() }, { status: 201 });
}

async function createOrder(request: Request): Promise<Response> {
  if (readOnly.has(scope(request))) return empty(403);
  const { item } = await request.json();
  const order = await placeOrder(scope(request), item);
  afterCommit(request, () => enqueuePacking(order.id));
  return Response.json(order, { status: 201 });
}

const route: Handler = async (request) => ROUTES[`${request.method} ${pathOf(request)}`]?.(request) ?? empty(404);

const idempotent = idempotency({ pool, scope, mode: 'transaction' });
const EXEMPT = /^\/(tokens|invitations|payments)(\/|$)/;
export const app = authenticated(idempotent(route, { exempt: (request) => EXEMPT.test(pathOf(request)) }));

const inviteOnce = idempotent(createInvitation, { mode: 'attempt', operation: 'app:v1' });
const ROUTES: Record<string, Handler | undefined> = {
  'POST /orders': createOrder,
  'POST /tokens': createToken,
  'POST /invitations': inviteOnce,
  'POST /payments': idempotent(createPayment, { mode: 'attempt', operation: 'charge:v1', required: true }),
};

/** For the application's tests. */
export function withKey(request: Request) {
  if (!request.headers.has('Idempotency-Key')) request.headers.set('Idempotency-Key', crypto.randomUUID());
  return request;
}
