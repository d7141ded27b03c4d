// The programs that test_typescript_jobs.py runs.
import pg from 'pg';
import { ship } from '../../../examples/http/dist/label.js';
import { intents } from '../../../examples/http/dist/payments/provider.js';

const [command, name, address] = process.argv.slice(2);
const pool = new pg.Pool({ user: 'shop', allowExitOnIdle: true });
const connection = { path: process.env.REDIS_SOCKET };

// The mock of Stripe stands in for the carrier and the email provider, because it deduplicates by key.
const call = async (idempotencyKey) => (await intents().create({ amount: 50, payment_method: 'none' }, { idempotencyKey })).id;

if (command === 'ship') {
  const buyLabel = async (providerKey) => call(providerKey).then((id) => (address === 'nowhere' ? null : id));
  console.log(await ship(pool, buyLabel, name, 1, address));
} else {
  const { Queue, Worker } = await import('bullmq');
  const { receiptSender } = await import('../../../examples/jobs/dist/receipts.js');
  const queue = new Queue('receipts', { connection });
  if (command === 'promote') {
    await (await queue.getJob(name)).promote();
    await queue.close();
  } else {
    // The job has a single attempt, which the wait for the lease must not use up.
    await queue.add('receipt', { to: 'ada@example.com' }, { jobId: name, attempts: 1 });
    const processor = receiptSender(pool, call, 600_000);
    new Worker('receipts', processor, { connection, lockDuration: 1000, stalledInterval: 200, maxStalledCount: 100 });
  }
}
