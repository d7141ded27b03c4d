// The program that test_typescript_label.py runs.
import pg from 'pg';
import { ship } from '../../../examples/http/dist/label.js';
import { intents } from '../../../examples/http/dist/payments/provider.js';

const [name, address] = process.argv.slice(2);
const pool = new pg.Pool({ user: 'shop', allowExitOnIdle: true });

// The mock of Stripe stands in for the carrier, because it deduplicates by key.
const call = async (idempotencyKey) => (await intents().create({ amount: 50, payment_method: 'none' }, { idempotencyKey })).id;

const buyLabel = async (providerKey) => call(providerKey).then((id) => (address === 'nowhere' ? null : id));
console.log(await ship(pool, buyLabel, name, 1, address));
