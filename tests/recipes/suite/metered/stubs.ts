// What a user would write, with the real SDKs. PROVIDERS is the URL of the mocks, and demo.ts has the example's stubs.
import type { IncomingHttpHeaders } from 'node:http';
import type { Request } from 'express';
import OpenAI from 'openai';
import Stripe from 'stripe';
import { pool } from './database.js';
import * as demo from './demo.js';
import { Problem } from './problems.js';

export { CALL_SECONDS, cancelOrder, createOrder, HIGHEST_COST, PRICES } from './demo.js';
export const IS_DEMO = false;

const mocks = new URL(process.env.PROVIDERS!);
const openai = new OpenAI({ apiKey: 'test', baseURL: mocks.href, maxRetries: 0 });
const stripe = new Stripe('sk_test', { host: mocks.hostname, port: mocks.port, protocol: 'http', maxNetworkRetries: 0 });

export async function authenticate(req: Request): Promise<string> {
  const { rows } = await pool.query('SELECT account_id FROM app_user WHERE id::text = $1', [req.get('authorization')]);
  if (!rows.length) throw new Problem(401, 'unauthenticated', 'unknown token');
  return rows[0].account_id;
}

export async function verifiedPayment(body: Buffer, headers: IncomingHttpHeaders) {
  const event = await stripe.webhooks.constructEventAsync(body, headers['stripe-signature']!, 'whsec_test').catch(() => {
    throw new Problem(400, 'invalid_signature', 'the signature is not valid');
  });
  // The changelog's step for a shop whose earlier top-ups have a session's ID.
  if (event.type === 'payment_intent.succeeded' && event.data.object.metadata.by_session) {
    const [session] = (await stripe.checkout.sessions.list({ payment_intent: event.data.object.id })).data;
    return { id: session.id, account: session.metadata!.account, amount: Number(session.metadata!.credits) };
  }
  return demo.verifiedPayment(body, { signature: 'demo' });
}

export async function* generate(prompt: string, signal: AbortSignal): AsyncGenerator<[string, number]> {
  if (prompt.length > 100) throw new Problem(400, 'invalid_request', 'the prompt is too long');
  const stream = await openai.chat.completions.create(
    { model: 'mock', messages: [{ role: 'user', content: prompt }], stream: true, stream_options: { include_usage: true } },
    { signal },
  );
  let estimate = 1;
  for await (const { choices, usage } of stream) {
    if (usage) return yield ['', usage.total_tokens / 2];
    const piece = choices[0].delta.content ?? '';
    yield [piece, piece ? ++estimate : estimate];
  }
  throw new Error('the stream ended early');
}
