// Lets test_smtp.py call examples/jobs/smtp-mail.ts. Each line of input is a JSON array: a job's ID and its arguments.
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';

const example = `${process.argv[2]}/smtp-mail.js`;
const { attemptMail } = await import(example);
const { Pool } = createRequire(example)('pg');
const pool = new Pool({ allowExitOnIdle: true });

for await (const line of createInterface({ input: process.stdin })) {
  console.log(await attemptMail(pool, ...JSON.parse(line)).then(({ state }) => state, ({ name }) => name));
}
