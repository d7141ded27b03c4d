// Stripe's client, and the step that the handler and the job share. STRIPE_API_BASE selects a mock.
import Stripe from 'stripe';

export const INTERRUPTED = 'interrupted';

/** Only the statuses "succeeded" and "canceled" are final. `reason` says why a canceled intent has not charged the card. */
export type Outcome = { status: string; reason?: string };

let client: Stripe | undefined;

/** Reads the key on first use, so that a build can import the routes without it. */
export function intents(): Stripe['paymentIntents'] {
  if (!client) {
    if (!process.env.STRIPE_API_KEY) throw new Error("STRIPE_API_KEY is not set; set it to Stripe's secret key");
    const base = new URL(process.env.STRIPE_API_BASE ?? 'https://api.stripe.com');
    client = new Stripe(process.env.STRIPE_API_KEY, {
      host: base.hostname,
      port: base.port || 443,
      protocol: base.protocol === 'http:' ? 'http' : 'https',
      maxNetworkRetries: 1,
    });
  }
  return client.paymentIntents;
}

/** `defaultReason` applies if the intent records no error, as after an invalid request. */
export async function cancelUnlessPaid(id: string, defaultReason = INTERRUPTED): Promise<Outcome> {
  const intent = await intents().retrieve(id);
  // Any update of the intent clears its error.
  const outcome = { status: intent.status, reason: reasonOf(intent, defaultReason) };
  if (!['succeeded', 'canceled', 'processing'].includes(intent.status)) {
    try {
      outcome.status = (await intents().cancel(id)).status;
    } catch (error) { // The card may have been charged meanwhile.
      console.warn(`could not cancel ${id}: ${error}`);
    }
  }
  return outcome;
}

/** Other decline codes, such as stolen_card, are not for the customer. */
function reasonOf({ status, last_payment_error: error }: Stripe.PaymentIntent, defaultReason: string): string {
  const needsAuthentication = status === 'requires_action' || error?.decline_code === 'authentication_required';
  if (needsAuthentication) return 'authentication_required';
  // If the job has canceled the intent, Stripe rejects a late confirmation, but a new payment can succeed.
  return error?.code ?? (status === 'canceled' ? INTERRUPTED : defaultReason);
}
