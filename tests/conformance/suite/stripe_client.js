// For each line [PORT, CUSTOMER, NAME, KEY] of its input, sends one request to loopback through Stripe's SDK.
import { createInterface } from 'node:readline';
import Stripe from 'stripe';

for await (const line of createInterface({ input: process.stdin })) {
  const [port, customer, name, idempotencyKey] = JSON.parse(line);
  const sdk = new Stripe(customer, { host: '127.0.0.1', port, protocol: 'http', telemetry: false, maxNetworkRetries: 5 });
  sdk._requestSender._getSleepTimeInMS = () => 0;
  const result = await sdk.customers.create({ name }, idempotencyKey && { idempotencyKey }).then(
    ({ id, lastResponse }) => ({ id, replayed: 'idempotent-replayed' in lastResponse.headers }),
    (error) => ({ error: error.statusCode ?? error.message }),
  );
  process.stdout.write(`${JSON.stringify(result)}\n`);
}
// A connection from a retried request would keep the process alive.
process.exit();
