// An Express application with one protected route. POST /unprotected ignores the key.
import express, { type RequestHandler } from 'express';
import { captureBody, idempotency } from 'pg-idempotency/express';
import { customerOf } from './access.js';
import { placeOrder, pool } from './services.js';

declare module 'express-serve-static-core' {
  interface Request {
    customer: string;
  }
}

const authenticate: RequestHandler = (req, res, next) => {
  req.customer = customerOf(req.get('Authorization'));
  if (req.customer) next();
  else res.sendStatus(401);
};

const createOrder: RequestHandler = async (req, res) => {
  res.status(201).json(await placeOrder(req.customer, req.body.item));
};

export const app = express();
const api = express.Router();
api.post('/unprotected', createOrder);

const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'transaction' });
app.use(captureBody, express.json(), authenticate);
api.post('/orders', idempotent(createOrder));
app.use('/api', api);
