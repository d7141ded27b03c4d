// The BullMQ queues of docs/jobs.md, for the application and for worker.ts.

import { Queue } from 'bullmq';

export type Order = {
  customer: string; item: string; notify: string[];
};
export type Mail = { to: string; text: string };

export const connection = { url: process.env.REDIS_URL };
// Retry for about an hour. By default, BullMQ does not retry at all.
const defaultJobOptions = {
  attempts: 13,
  backoff: { type: 'exponential', delay: 1000 },
};
const options = { connection, defaultJobOptions };
export const orders = new Queue<Order>('orders', options);
export const mails = new Queue<Mail>('mails', options);
