// What the compiler infers for a callback's argument and a response. A test compiles this file; nothing runs it.
import { PrismaPg } from '@prisma/adapter-pg';
import type { ClientBase, Pool } from 'pg';
import { attempt, consume, once, prismaExtension, prismaPool, purge } from 'pg-idempotency';
import { type Prisma, PrismaClient } from './client/index.js';

declare const prisma: PrismaClient;
declare const pool: Pool;
const data = { customer: 'ada', item: 'lamp' };

export class PrismaService extends PrismaClient {
  constructor() {
    super({ adapter: new PrismaPg(prismaPool(pool)) });
    return this.$extends(prismaExtension) as unknown as this;
  }
}

export async function check(): Promise<number> {
  await consume(prisma, 'shop', 'm', data, (tx) => tx satisfies Prisma.TransactionClient);
  // @ts-expect-error -- The argument is not `any`, and not the client itself.
  await consume(prisma, 'shop', 'm', data, (tx) => tx.$connect());
  await prisma.$transaction((outer) => consume(outer, 'shop', 'm', data, (tx) => tx.orders.create({ data })));
  const extended = prisma.$extends({ model: { orders: { place: () => 1 } } });
  await consume(extended, 'shop', 'm', data, (tx) => tx.orders.place());
  await attempt(prisma, 'ada', 'label:v1', 'k', data, () => 1, { record: (tx) => tx.orders.create({ data }) });
  (await prisma.$extends(prismaExtension).orders.create({ data })).id satisfies number;
  extended.$extends(prismaExtension).orders.place() satisfies number;
  // @ts-expect-error -- The extended client is not `any`.
  await prisma.$extends(prismaExtension).orders.create({ data: 1 });
  const stored = () => ({ until: new Date(), lines: [{ cents: 1n }], tags: new Set(['new']) });
  const { response } = await once(pool, 'ada', 'hold:v1', 'k', data, stored);
  response satisfies { until: string; lines: { cents: string }[]; tags: string[] };
  await attempt(pool, 'ada', 'label:v1', 'k', { at: new Date() }, ({ request }) => request.at satisfies string);
  await purge(prisma);
  await consume(pool, 'shop', 'm', data, (tx) => tx satisfies ClientBase);
  return (await once(prisma, 'ada', 'order:v1', 'k', data, (tx) => tx.orders.create({ data }))).response.id;
}

type Value = string | Date | Value[] | { [name: string]: Value };
type Dates = Date | readonly Dates[];
type Index = Map<string, Date | Index>;
type Text = string | readonly Text[] | { [name: string]: Text };

export async function checkRecursiveTypes(value: Value, dates: Dates, index: Index, pair: [Date, 1]): Promise<void> {
  const { response } = await once(pool, 'ada', 'hold:v1', 'k', data, () => ({ value, dates, index, pair }));
  response satisfies { value: Text; dates: Text; index: Text; pair: [string, 1] };
}
