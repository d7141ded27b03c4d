// A call to another service outside a route. The label's row commits together with the attempt's outcome.
import type { Pool } from 'pg';
import { attempt, Result } from 'pg-idempotency';

/** Calls the carrier with its idempotency key. Returns the label's ID, or null if the carrier rejects the address. */
export type BuyLabel = (providerKey: string, address: string) => Promise<string | null>;

/** Buys one shipping label for an order. Returns its ID, or null if the address was rejected. */
export async function ship(pool: Pool, buyLabel: BuyLabel, customer: string, order: number, address: string) {
  const outcome = await attempt<object, string | null>(
    pool, customer, 'label:v1', `order-${order}`, { address },
    async ({ providerKey }) => (await buyLabel(providerKey, address)) ?? new Result(null, { httpStatus: 400, refused: true }),
    // A recovery may already have written the row.
    { record: (tx, label) => tx.query('INSERT INTO labels VALUES ($1, $2) ON CONFLICT DO NOTHING', [label, order]) },
  );
  return outcome.response;
}
