// A BullMQ processor that sends each receipt once, however often its job is delivered:
//
//   new Worker('receipts', receiptSender(pool, sendEmail), { connection });
//   await queue.add('receipt', { to }, { jobId: `receipt-${order.id}`, attempts: 5, backoff: { type: 'exponential', delay: 1000 } });
//
// The email provider must deduplicate by its key, so that the operation can be repeatable:
//
//   SELECT idempotency.configure_operation('receipt:v1', '{"repeatable": true, "repeatable_for": "23 hours"}');
import { DelayedError, type Job, UnrecoverableError } from 'bullmq';
import type { Pool } from 'pg';
import { attempt, InProgressError, OutcomeUnknownError } from 'pg-idempotency';

/** Calls the email provider with its idempotency key, and returns the ID of the message. */
export type SendEmail = (providerKey: string, to: string) => Promise<string>;

export function receiptSender(pool: Pool, sendEmail: SendEmail, leaseMs = 30_000) {
  return async (job: Job<{ to: string }>, token?: string): Promise<string> => {
    try {
      const send = ({ providerKey }: { providerKey: string }) => sendEmail(providerKey, job.data.to);
      return (await attempt(pool, 'mail', 'receipt:v1', job.id!, job.data, send, { leaseMs })).response;
    } catch (error) {
      if (error instanceof InProgressError) {
        // An earlier delivery still has the lease. Waiting for it does not use up one of the job's attempts.
        await job.moveToDelayed(Date.now() + (error.retryAfterMs ?? 1000), token);
        throw new DelayedError();
      }
      // Only an operator can reconcile an unknown attempt.
      throw error instanceof OutcomeUnknownError ? new UnrecoverableError(error.message) : error;
    }
  };
}
