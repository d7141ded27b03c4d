// A provider call outside a route. The payment's row commits together with the attempt's outcome.
import type { Pool } from 'pg';
import { attempt, Result } from 'pg-idempotency';
import { charge } from './provider.js';

/** Charges a subscription once per period, such as "2031-07". Returns the charge, or null if the card was declined. */
export async function renew(pool: Pool, customer: string, period: string, cents: number): Promise<string | null> {
  const outcome = await attempt<object, string | null>(
    pool, customer, 'charge:v1', `renewal-${period}`, { cents },
    async ({ providerKey }) => (await charge(providerKey, cents)) ?? new Result(null, { httpStatus: 402, refused: true }),
    { record: (tx, id) => tx.query('INSERT INTO renewals VALUES ($1, $2)', [id, customer]) },
  );
  return outcome.response;
}
