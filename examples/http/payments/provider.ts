// Stripe's client, and the step that the handler and the job share. STRIPE_API_BASE selects a mock.
import Stripe from 'stripe';

const base = new URL(process.env.STRIPE_API_BASE ?? 'https://api.stripe.com');

export const intents = new Stripe(process.env.STRIPE_API_KEY ?? 'unset', {
  host: base.hostname,
  port: base.port || 443,
  protocol: base.protocol === 'http:' ? 'http' : 'https',
  maxNetworkRetries: 1,
}).paymentIntents;

/** Returns the intent's status. Only "succeeded" and "canceled" are final. */
export async function cancelUnlessPaid(intent: string): Promise<string> {
  const { status } = await intents.retrieve(intent);
  if (['succeeded', 'canceled', 'processing'].includes(status)) return status;
  try {
    return (await intents.cancel(intent)).status;
  } catch (error) { // The card may have been charged meanwhile.
    console.warn(`could not cancel ${intent}: ${error}`);
    return status;
  }
}
