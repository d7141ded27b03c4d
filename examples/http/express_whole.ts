// An Express application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import express, { type RequestHandler } from 'express';
import { attemptOf, captureBody, idempotency } from 'pg-idempotency/express';
import { customerOf, readOnly, suspended } from './access.js';
import { changeOrder, pool } from './orders.js';
import { pay } from './payments/handler.js';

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

const mayEdit: RequestHandler<{ id: string }> = (req, res, next) => {
  if (readOnly.has(req.customer)) res.sendStatus(403);
  else next();
};

const createPayment: RequestHandler = async (req, res) => {
  const { status, body } = await pay(pool, attemptOf(req)!, req.customer, req.body);
  res.status(status).json(body);
};

const api = express.Router();
api.patch('/orders/:id', mayEdit, async (req, res) => {
  res.json(await changeOrder(req.customer, req.params.id, req.body.item));
});
const tokens = express.Router();
tokens.post('/', (_req, res) => {
  res.status(201).json({ token: randomUUID() });
});
api.use('/tokens', tokens);

export const app = express();

const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'attempt' });
api.post('/payments', idempotent(createPayment, {
  operation: 'charge:v1', required: true,
}));
app.use(captureBody, express.json(), authenticate);
app.use(idempotent(api, {
  operation: 'app:v1',
  exempt: (req) => /^\/(tokens|payments)(\/|$)/i.test(req.path),
}));
