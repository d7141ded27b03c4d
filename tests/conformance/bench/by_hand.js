// The baseline for Express: transaction mode's statements, with a hash of the raw body and none of the package's checks.
import { createHash } from 'node:crypto';
import express from 'express';

const RESERVE = "SELECT state, response, http_status FROM idempotency.reserve_request($1, $2, $3, $4, '0 ms')";
const COMPLETE = 'SELECT state FROM idempotency.complete_request($1, $2, $3, $4, $5)';

/** Returns the route's middleware. `work(client, request)` returns the body of a 201. */
export const byHand = (pool, work) => [
  express.json({ verify: (request, _, bytes) => (request.digest = createHash('sha256').update(bytes).digest('hex')) }),
  async (request, response) => {
    const key = ['ada', 'http:v1', request.get('Idempotency-Key')];
    const fingerprint = { method: request.method, path: request.url, body: request.digest };
    const client = await pool.connect();
    try {
      await client.query('BEGIN');
      let [record] = (await client.query(RESERVE, [...key, fingerprint])).rows;
      if (record.state === 'acquired') {
        await client.query('SAVEPOINT handler');
        record = { response: await work(client, request), http_status: 201 };
        await client.query(COMPLETE, [...key, record.response, record.http_status]);
      }
      await client.query('COMMIT');
      response.status(record.http_status).send(record.response);
    } catch (error) {
      await client.query('ROLLBACK');
      throw error;
    } finally {
      client.release();
    }
  },
];
