// Runs work inside the database once per message.
import type { ClientBase } from 'pg';
import { Columns } from '../database/columns.js';
import { isTrue } from '../database/connection.js';
import { type Database, keyedTransaction } from '../database/driver.js';
import { checkName } from '../database/names.js';
import { endedTransaction } from '../database/shared-transaction/rejection-errors.js';
import { type Argument, AWAIT_DURABILITY, Call, interval, jsonb, text } from '../database/statements.js';
import { runCallback } from './callback.js';
import { orFormer } from './former-request.js';
import { readOptions } from './option-rules.js';
import { type Options, RULES } from './options.js';

const BEGAN = new Columns({ began: 'extract(epoch FROM pg_catalog.transaction_timestamp())' });
const ACCEPTED = BEGAN.and({ first: 'accept_message' });

/**
 * Runs `fn` for the first delivery of a message. Returns false for a duplicate. The rules for `fn` are as in `once`.
 * Commits, unless a transaction is already open. Acknowledge the message only after the commit.
 */
export async function consume<Tx = ClientBase>(
  database: Database<Tx>,
  subscriber: string,
  messageId: string,
  message: unknown,
  fn: (tx: Tx) => unknown,
  options?: Options,
): Promise<boolean> {
  const { schema, waitTimeoutMs, durableReplays } = readOptions('consume()', options, RULES);
  const name = [text(checkName('subscriber', subscriber)), text(checkName('messageId', messageId))];
  const accept = (sent: unknown) => {
    const content: Argument = sent == null ? ['jsonb', null] : jsonb(sent);
    return new Call(schema, 'accept_message', ACCEPTED, [...name, content, interval(waitTimeoutMs)]);
  };
  let hasRun = false;
  const run = (sent: unknown) =>
    keyedTransaction(database, accept(sent), async (tx, last, { first, began }, query) => {
      if (!isTrue(first)) {
        if (durableReplays) await last(AWAIT_DURABILITY, []);
        return false;
      }
      hasRun = true;
      await runCallback(database, 'consume()', () => fn(tx));
      // The query fails if fn caught a database error; COMMIT would roll back silently. A custom driver, or a reference
      // to the client's own method, lets fn end the transaction, so COMMIT must then wait for the comparison.
      if (BEGAN.read((await query(`SELECT ${BEGAN.sql}`, []))[0]).began !== began) throw endedTransaction();
      return true;
    });
  return orFormer(message, run, () => hasRun);
}
