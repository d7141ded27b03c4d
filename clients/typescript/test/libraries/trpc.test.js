// tRPC procedures that fail after their first write.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { createTRPCClient, httpBatchLink, httpBatchStreamLink } from '@trpc/client';
import { initTRPC, TRPCError } from '@trpc/server';
import { fetchRequestHandler } from '@trpc/server/adapters/fetch';
import { once } from 'pg-idempotency';
import { insert, items, newPool } from '../support/database.js';
import { codeBlock, runCode } from '../support/manual.js';

const pool = newPool();

function routerOfManual(createOrder) {
  const trpc = initTRPC.create();
  const variables = { authenticatedProcedure: trpc.procedure, orderWithKey: (input) => input, once, pool, TRPCError };
  const procedure = runCode(`${codeBlock('tRPC')}return placeOrder;`, { ...variables, createOrder });
  return procedure.then((placeOrder) => trpc.router({ placeOrder }));
}

test('a key that is reused for another order gets a final error', async () => {
  const caller = (await routerOfManual(() => 'placed')).createCaller({ customer: randomUUID() });
  await caller.placeOrder({ key: 'k', item: 'lamp' });
  await assert.rejects(caller.placeOrder({ key: 'k', item: 'chair' }), { code: 'UNPROCESSABLE_CONTENT' });
});

for (const [name, link] of Object.entries({ httpBatchLink, httpBatchStreamLink })) {
  test(`${name}: a retried batch completes the failed mutation, and replays the other`, async () => {
    const customer = randomUUID();
    let isDown = true;
    async function createOrder(tx, { item }) {
      await tx.query(insert(customer, `${item} order`));
      if (isDown && item === 'chair') throw new Error('a temporary failure');
      await tx.query(insert(customer, `${item} line`));
      return item;
    }
    const router = await routerOfManual(createOrder);
    const fetch = (url, init) =>
      fetchRequestHandler({ endpoint: '/', req: new Request(url, init), router, createContext: () => ({ customer }) });
    const client = createTRPCClient({ links: [link({ url: 'http://127.0.0.1', fetch })] });
    const sendBatch = () => ['lamp', 'chair'].map((item) => client.placeOrder.mutate({ key: item, item }));

    const [lamp, chair] = await Promise.allSettled(sendBatch());
    assert.equal(lamp.value, 'lamp');
    assert.equal(chair.reason.message, 'a temporary failure');
    assert.deepEqual(await items(customer), ['lamp line', 'lamp order']);

    isDown = false;
    assert.deepEqual(await Promise.all(sendBatch()), ['lamp', 'chair']);
    assert.deepEqual(await items(customer), ['chair line', 'chair order', 'lamp line', 'lamp order']);
  });
}

test("a middleware's once() around next() rolls back a failed procedure, and the retry runs it", async () => {
  const [customer, trpc] = [randomUUID(), initTRPC.create()];
  const keyed = trpc.procedure.use(
    async ({ next }) => (await once(pool, customer, 'order:v1', 'k', {}, (tx) => next({ ctx: { tx } }))).response,
  );
  const failures = [new TRPCError({ code: 'CONFLICT' })];
  const order = keyed.mutation(async ({ ctx }) => {
    await ctx.tx.query(insert(customer, 'lamp'));
    if (failures.length) throw failures.pop();
    return 'placed';
  });
  const caller = trpc.router({ order }).createCaller({});
  await assert.rejects(caller.order(), { code: 'CONFLICT' });
  assert.deepEqual(await items(customer), []);
  assert.equal(await caller.order(), 'placed');
  assert.deepEqual(await items(customer), ['lamp']);
});

test("an application's own failed result is stored", async () => {
  const result = { ok: false, error: 'sold out' };
  assert.deepEqual((await once(pool, randomUUID(), 'order:v1', 'k', {}, () => result)).response, result);
});
