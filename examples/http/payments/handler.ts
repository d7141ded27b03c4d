// The work of POST /payments, for every framework. schema.sql defines the SQL functions.
import type { Pool } from 'pg';
import type { RouteAttempt } from 'pg-idempotency';
import Stripe from 'stripe';
import { cancelUnlessPaid, intents } from './provider.js';

export type Reply = { status: 201 | 400 | 402 | 503; body: object };

const CANNOT_BE_PAID: Reply = { status: 400, body: { error: 'the order cannot be paid' } };
export const NOT_CHARGED: Reply = { status: 402, body: { error: 'the card was not charged' } };
const TRY_AGAIN: Reply = { status: 503, body: { error: 'retry with the same key' } };
const { StripeCardError, StripeConnectionError, StripeRateLimitError } = Stripe.errors;

// Express, Fastify and NestJS respond with the statusCode of a thrown error. Stripe's
// 400 or 429 would then be stored as the result, although the card may be charged.
export const pay: typeof charge = (...args) => charge(...args).catch((cause) => {
  throw new Error('the payment has no outcome yet', { cause });
});

async function charge(pool: Pool, attempt: RouteAttempt, customer: string, body: unknown): Promise<Reply> {
  const order = (body as { order: number } | null)?.order ?? 0;
  if (!Number.isInteger(order) || order < 1 || order >= 2 ** 31) return CANNOT_BE_PAID;
  const [terms] = (await pool.query('SELECT * FROM payment_terms($1, $2)', [customer, order])).rows;
  if (!terms) return CANNOT_BE_PAID;
  const { key, providerKey } = attempt;

  let created: Stripe.PaymentIntent;
  try {
    created = await intents.create({
      amount: terms.cents,
      currency: 'usd',
      customer: terms.stripe_customer,
      payment_method: terms.payment_method,
      automatic_payment_methods: { enabled: true, allow_redirects: 'never' },
      metadata: { operation: 'charge:v1', scope: customer, request_key: key, provider_key: providerKey, order },
    }, { idempotencyKey: providerKey });
  } catch (error) {
    if (!(error instanceof StripeConnectionError || error instanceof StripeRateLimitError)) throw error;
    attempt.notPerformed(); // Even if the intent exists, it is not confirmed.
    return TRY_AGAIN;
  }

  const values = [providerKey, customer, key, order, created.id, terms.cents];
  const [row] = (await pool.query('SELECT * FROM begin_payment($1, $2, $3, $4, $5, $6)', values)).rows;
  if (!row) return CANNOT_BE_PAID;

  let status = 'declined';
  try {
    const options = { idempotencyKey: `${providerKey}:confirm` };
    ({ status } = await intents.confirm(row.intent, {}, options));
  } catch (error) {
    if (!(error instanceof StripeCardError)) throw error;
  }
  if (status !== 'succeeded') status = await cancelUnlessPaid(row.intent);
  await pool.query('SELECT finish_payment($1, $2)', [row.intent, status]);
  return finalReply(row.intent, status) ?? TRY_AGAIN;
}

export function finalReply(intent: string, status: string): Reply | undefined {
  if (status === 'succeeded') return { status: 201, body: { payment: intent } };
  return status === 'canceled' ? NOT_CHARGED : undefined;
}
