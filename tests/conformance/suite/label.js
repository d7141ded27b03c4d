// The program that test_typescript_label.py runs.
import pg from 'pg';
import { ship } from '../../../examples/http/typescript/dist/label.js';
import { intents } from '../../../examples/http/typescript/dist/payments/provider.js';

const [name, address] = process.argv.slice(2);
const pool = new pg.Pool({ user: 'shop', allowExitOnIdle: true });

// The mock of Stripe stands in for the carrier, because it deduplicates by key.
const call = async (idempotencyKey) => (await intents().create({ amount: 50, payment_method: 'none' }, { idempotencyKey })).id;

async function buyLabel(providerKey) {
  const id = await call(providerKey);
  // A recovery writes the row before record runs.
  if (address === 'recovered') await pool.query('INSERT INTO labels VALUES ($1, 1)', [id]);
  return address === 'nowhere' ? null : id;
}
console.log(await ship(pool, buyLabel, name, 1, address));
