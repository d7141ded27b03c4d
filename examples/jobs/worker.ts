// The BullMQ workers of docs/jobs.md. Run them with: npx tsc && node dist/worker.js

import { subscribe } from 'node:diagnostics_channel';
import {
  DelayedError, type Job, UnrecoverableError, Worker,
} from 'bullmq';
import pg from 'pg';
import {
  type Attempt, attempt, consume, InProgressError, NotPerformedError,
  OutcomeUnknownError, RequestMismatchError, Result, StaleAttemptError,
} from 'pg-idempotency';
import { connection, type Mail, mails, type Order } from './queues.js';

const pool = new pg.Pool();
const FINAL = [OutcomeUnknownError, RequestMismatchError];

function start<T>(queue: string, run: (job: Job<T>) => Promise<void>) {
  return new Worker<T>(queue, async (job, token) => {
    try {
      await run(job);
    } catch (error) {
      if (error instanceof InProgressError) {
        // Wait for the other delivery, without using up a retry.
        const delay = error.retryAfterMs ?? 1000;
        await job.moveToDelayed(Date.now() + delay, token);
        throw new DelayedError();
      }
      if (FINAL.some((type) => error instanceof type)) {
        throw new UnrecoverableError(String(error));
      }
      throw error; // BullMQ retries it.
    }
  }, { connection });
}

async function placeOrder(job: Job<Order>): Promise<void> {
  const { customer, item, notify } = job.data;
  const order = { customer, item };
  await consume(pool, 'place-order', job.id!, order, async (tx) => {
    // Returning means "done". To run again later, throw an error.
    const sql = 'INSERT INTO orders VALUES ($1, $2)';
    await tx.query(sql, [customer, item]);
  });

  // Also after a duplicate: the first delivery may have crashed here.
  for (const [index, to] of notify.entries()) {
    const mail = { to, text: `Ordered: ${item}` };
    await mails.add('mail', mail, { jobId: `${job.id}-mail-${index}` });
  }
}

const MAIL_URL = new URL(process.env.MAIL_URL!);
// fetch() publishes its failures to connect here. An error's code is
// no proof: ECONNRESET and ETIMEDOUT can also follow a request.
const connectErrors = new WeakSet<Error>();
subscribe('undici:client:connectError', (message) => {
  connectErrors.add((message as { error: Error }).error);
});

async function postMail({ request }: Attempt<Mail>) {
  // At most one request: fetch() does not retry after a failure.
  const { ok, status, body } = await fetch(MAIL_URL, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(request),
    redirect: 'manual',
    signal: AbortSignal.timeout(20_000),
  }).catch((error) => {
    if (!connectErrors.has(error.cause)) throw error;
    throw new NotPerformedError('could not connect', { cause: error });
  });
  body?.cancel().catch(() => {}); // The status is enough.
  if ([401, 403, 429].includes(status)) {
    throw new NotPerformedError(`status ${status}`);
  }
  if (status === 400 || status === 422) {
    return new Result(null, { httpStatus: status, refused: true });
  }
  // The email may have been sent.
  if (!ok) throw new Error(`status ${status}`);
  return new Result(null, { httpStatus: status });
}

async function sendMail(job: Job<Mail>): Promise<void> {
  const outcome = await attempt(
    pool, 'mail', 'send-mail:v1', job.id!, job.data, postMail,
  ).catch((error) => {
    if (!(error instanceof StaleAttemptError)) throw error;
    // If a failover has lost the attempt, a retry would send again.
    throw new UnrecoverableError(String(error));
  });
  if (outcome.state === 'refused') {
    throw new UnrecoverableError(`status ${outcome.httpStatus}`);
  }
}

const workers = [start('orders', placeOrder), start('mails', sendMail)];

async function stop(): Promise<void> {
  // close() waits for the running jobs.
  await Promise.all(workers.map((worker) => worker.close()));
  process.exit(0);
}
process.on('SIGTERM', stop).on('SIGINT', stop);
