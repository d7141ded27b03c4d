// The work of POST /payments, for every framework. schema.sql defines begin_payment and finish_payment.
import type { Pool } from 'pg';
import type { RouteAttempt } from 'pg-idempotency';
import { charge, findCharge } from './provider.js';

export type Payment = { order: number; cents: number };

/** Charges the card for an order, and returns the status and the body of the response. */
export async function pay(pool: Pool, attempt: RouteAttempt, customer: string, { order, cents }: Payment) {
  const { providerKey } = attempt;
  // If an earlier run has charged the card, the order's checks no longer apply.
  let id = attempt.mayHaveActed ? await findCharge(providerKey) : undefined;
  if (!id) {
    const { rows } = await pool.query('SELECT begin_payment($1, $2, $3) AS ok', [providerKey, order, customer]);
    if (!rows[0].ok) return { status: 409, body: { error: 'the order cannot be paid' } } as const;
    id = await charge(providerKey, cents);
    attempt.providerResponded();
  }
  await pool.query('SELECT finish_payment($1, $2)', [providerKey, id]);
  if (!id) return { status: 402, body: { error: 'card declined' } } as const;
  return { status: 201, body: { charge: id } } as const;
}
