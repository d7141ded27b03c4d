// The digest of a request with a password. docs/stored-format.md#passwords defines it.
import { scrypt } from 'node:crypto';
import { promisify } from 'node:util';
import { InvalidArgumentError } from '../../database/errors.js';
import { ignore } from '../../support/warnings.js';

/** The record of a request. The operation is no part of the salt, because records can be copied to another one. */
export interface Owner {
  scope: string;
  key: string;
  hasClientLeft?: () => boolean;
}

const COST = { N: 16384, r: 8, p: 1 };
const derive = promisify<string, string, number, typeof COST, Buffer>(scrypt);

/** The last task of each scope's queue, and under `undefined`, of the process's. */
const queues = new Map<string | undefined, Promise<unknown>>();

function inQueue<T>(name: string | undefined, task: () => Promise<T>): Promise<T> {
  const result = Promise.resolve(queues.get(name)).then(task);
  const last: Promise<unknown> = result.catch(ignore).then(() => queues.get(name) === last && queues.delete(name));
  queues.set(name, last);
  return result;
}

/**
 * Runs one digest at a time, or any caller could occupy the threads that `fs`, `zlib` and `dns.lookup` need. Scopes take
 * turns, so that one caller's backlog does not delay the others. Throws if the client has left when its turn comes.
 */
export async function slowDigest(digest: string, owner?: Owner): Promise<string> {
  const salt = owner ? `${owner.scope}\0${owner.key}` : '';
  const inTurn = (name: string | undefined, task: () => Promise<Buffer>) =>
    inQueue(name, () => {
      if (owner?.hasClientLeft?.())
        throw new InvalidArgumentError('the client disconnected before its request started');
      return task();
    });
  const hash = await inTurn(owner?.scope ?? '', () => inTurn(undefined, () => derive(digest, salt, 32, COST)));
  return `scrypt:${hash.toString('hex')}`;
}
