// stripe_client.js PORT CUSTOMER NAME [KEY]: sends one request to loopback through Stripe's SDK.
import Stripe from 'stripe';

const [port, customer, name, idempotencyKey] = process.argv.slice(2);
const sdk = new Stripe(customer, { host: '127.0.0.1', port, protocol: 'http', telemetry: false, maxNetworkRetries: 5 });
const result = await sdk.customers.create({ name }, idempotencyKey && { idempotencyKey }).then(
  ({ id, lastResponse }) => ({ id, replayed: 'idempotent-replayed' in lastResponse.headers }),
  (error) => ({ error: error.statusCode ?? error.message }),
);
// A connection from a retried request would keep the process alive.
process.stdout.write(JSON.stringify(result), () => process.exit());
