// An existing application's code, which uses its pool and knows nothing of keys.
import pg from 'pg';

export const pool = new pg.Pool();

export async function changeOrder(customer: string, id: string, item: string): Promise<{ changed: boolean }> {
  const update = 'UPDATE orders SET item = $3 WHERE customer = $1 AND id = $2';
  return { changed: (await pool.query(update, [customer, id, item])).rowCount === 1 };
}
