// One protected handler for the Fetch API, as in a route.ts of Next.js.
import { idempotency } from 'pg-idempotency/fetch';
import { customerOf } from './access.js';
import { placeOrder, pool } from './services.js';

type Handler = (request: Request) => Promise<Response>;

const scope = (request: Request) => customerOf(request.headers.get('Authorization'));

const authenticated = (handler: Handler): Handler => async (request) =>
  scope(request) ? handler(request) : new Response(null, { status: 401 });

const createOrder: Handler = async (request) =>
  Response.json(await placeOrder(scope(request), (await request.json()).item), { status: 201 });

const idempotent = idempotency({ pool, scope, mode: 'transaction' });
export const POST = authenticated(idempotent(createOrder));
