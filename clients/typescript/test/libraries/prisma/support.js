// A Prisma client, and the calls that its tests make for a new customer.
import { randomUUID } from 'node:crypto';
import { PrismaPg } from '@prisma/adapter-pg';
import { consume, once } from 'pg-idempotency';
import { atEnd, connection } from '../../support/database.js';
import { PrismaClient } from './client/index.js';

// The schema has a model named Transaction, so the client has a member with the name of a Driver's method.
export const transactionOptions = { maxWait: 60_000, timeout: 60_000 };
export const prisma = new PrismaClient({ adapter: new PrismaPg(connection), transactionOptions });
atEnd(() => prisma.$disconnect());

/** The results of `consume`. */
export const [PROCESSED, DUPLICATE] = [true, false];

export function fixture() {
  const customer = randomUUID();
  const write = (tx, item = '') => tx.orders.create({ data: { customer, item } });
  return {
    customer,
    write,
    // Prisma sends a SELECT, and then an INSERT.
    upsert: (tx) => tx.orders.upsert({ where: { id: -1 }, create: { customer, item: '' }, update: {} }),
    writeAndFail: (tx) => write(tx).then(() => Promise.reject(new RangeError())),
    run: (fn, db = prisma, options = {}) => once(db, customer, 'order:v1', 'k', { item: 'lamp' }, fn, options),
    deliver: (fn, db = prisma, options = {}) => consume(db, customer, 'm', { item: 'lamp' }, fn, options),
  };
}
