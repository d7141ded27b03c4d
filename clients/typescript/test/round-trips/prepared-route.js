import { randomUUID } from 'node:crypto';
import * as adapter from 'pg-idempotency/fetch';
import { count, insert } from '../support/database.js';

/** Returns a route with prepared statements. Its handler inserts a row, runs `sql`, and responds with `status`. */
export function route(pool, options, { idempotency, transactionOf } = adapter) {
  const [scope, logged] = [randomUUID(), []];
  const log = (error) => logged.push(error.message);
  const idempotent = idempotency({ pool, mode: 'transaction', scope: () => scope, preparedStatements: true, log });
  const handler = idempotent(async (request) => {
    await transactionOf(request).query(`${insert(scope)}; ${request.headers.get('sql')}`);
    return new Response(null, { status: Number(request.headers.get('status')) });
  }, options);
  async function send({ key = randomUUID(), sql = '', status = 201, body } = {}) {
    const headers = { 'idempotency-key': key, sql, status };
    const response = await handler(new Request('http://127.0.0.1/', { method: 'POST', headers, body }));
    return response.headers.has('idempotent-replayed') ? 'replayed' : response.status;
  }
  return { send, logged, rows: () => count(scope) };
}
