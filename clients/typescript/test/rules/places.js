// The places where the package runs an application's code in its transaction.
//
// Each takes a pool, a customer and `work(tx)`, and returns a function that delivers the same request again and again.
// That function rejects with the error that has prevented the commit.
import { attempt, consume, once, Result } from 'pg-idempotency';
import { recoverAttempts } from 'pg-idempotency/http';
import { serve } from '../support/servers.js';
import { ignore } from './support.js';

export const unprotected = (pool, customer, work) => async () => {
  const client = await pool.connect();
  try {
    await work(client);
  } finally {
    client.release(true); // The service may have left a transaction open.
  }
};

async function route(pool, customer, work) {
  let failure;
  function log(error) {
    if (error.name === 'IdempotencyWarning') process.emitWarning(error);
    else failure ??= error;
  }
  async function handler({ req, respond }) {
    try {
      await work(req.transaction);
    } catch (error) {
      failure = error;
      throw error;
    }
    respond(201);
  }
  const send = await serve('express', handler, { pool, mode: 'transaction', scope: () => customer, log });
  return async () => {
    failure = undefined;
    if ((await send({ key: 'k' })).status !== 201) throw failure;
  };
}

async function recovery(pool, customer, record) {
  const operation = `lost-${customer}:v1`;
  await attempt(pool, customer, operation, 'k', {}, () => Promise.reject(new Error('timeout'))).catch(ignore);
  return async () => {
    let failure;
    const log = (warning) => (failure = warning.cause);
    await recoverAttempts(pool, operation, () => ({ response: new Result('paid'), record }), 0, { log });
    if (failure) throw failure;
  };
}

export const PLACES = {
  route,
  once: (pool, customer, work) => () => once(pool, customer, 'work:v1', 'k', {}, work),
  consume: (pool, customer, work) => () => consume(pool, customer, 'm', null, work),
  record: (pool, customer, record) => () => attempt(pool, customer, 'charge:v1', 'k', {}, () => 'paid', { record }),
  recovery,
};
