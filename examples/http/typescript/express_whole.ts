// An Express application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import express, { type RequestHandler } from 'express';
import { afterCommit, attemptOf, captureBody, idempotency } from 'pg-idempotency/express';
import { customerOf, readOnly, suspended } from './access.js';
import { pay } from './payments/handler.js';
import { checkCode, enqueuePacking, invite, placeOrder, pool } from './services.js';

declare module 'express-serve-static-core' {
  interface Request {
    customer: string;
  }
}

const authenticate: RequestHandler = (req, res, next) => {
  req.customer = customerOf(req.get('Authorization'));
  if (!req.customer) res.sendStatus(401);
  else if (suspended.has(req.customer)) res.sendStatus(403);
  else next();
};

const mayEdit: RequestHandler = (req, res, next) => {
  if (readOnly.has(req.customer)) res.sendStatus(403);
  else next();
};

const createPayment: RequestHandler = async (req, res) => {
  const { status, body } = await pay(pool, attemptOf(req)!, req.customer, req.body);
  res.status(status).json(body);
};

const createInvitation: RequestHandler = async (req, res) => {
  res.status(201).json(await invite(req.customer, req.body.email));
};

const api = express.Router();
api.post('/orders', mayEdit, async (req, res) => {
  const order = await placeOrder(req.customer, req.body.item);
  afterCommit(req, () => enqueuePacking(order.id));
  res.status(201).json(order);
});
const tokens = express.Router();
tokens.post('/', async (req, res) => {
  if (await checkCode(req.customer, req.body.code)) res.status(201).json({ token: randomUUID() });
  else res.sendStatus(401);
});
api.use('/tokens', tokens);

export const app = express();

if (process.env.TEST_KEYS) app.use((req, _res, next) => {
  req.headers['idempotency-key'] ??= crypto.randomUUID();
  next();
});

const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'transaction' });
const EXEMPT = /^\/api\/+(tokens|invitations|payments)(\/|$)/i;
app.use(captureBody, express.json(), authenticate);
app.use('/api', idempotent(api, { exempt: (req) => EXEMPT.test(req.baseUrl + req.path) }));

api.post('/invitations', idempotent(createInvitation, { mode: 'attempt', operation: 'app:v1' }));
api.post('/payments', idempotent(createPayment, { mode: 'attempt', operation: 'charge:v1', required: true }));
