// Lets queues.py use the queues of examples/jobs. Each line of input is a JSON array: a command and its arguments.
import { createInterface } from 'node:readline';

const { orders, mails } = await import(`${process.argv[2]}/queues.js`);
const queueOf = (id) => (id.includes('-mail-') ? mails : orders);

const commands = {
  add: async (jobId, data, options) => (await orders.add('order', data, { jobId, ...options })).id,
  remove: (id) => queueOf(id).remove(id),
  retry: async (id) => (await queueOf(id).getJob(id)).retry(),
  promote: () => Promise.all([orders.promoteJobs(), mails.promoteJobs()]),
  unfinished: async () => {
    const counts = [orders, mails].map((queue) => queue.getJobCountByTypes('waiting', 'active', 'delayed'));
    return (await Promise.all(counts)).some(Boolean);
  },
  outcome: async (id) => {
    const state = await queueOf(id).getJobState(id);
    const hasRetried = state === 'delayed' || (await queueOf(id).getJob(id))?.attemptsMade;
    return { completed: 'succeeded', failed: 'failed' }[state] ?? (hasRetried ? 'retrying' : null);
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...values] = JSON.parse(line);
  console.log(JSON.stringify((await commands[command](...values)) ?? null));
}
