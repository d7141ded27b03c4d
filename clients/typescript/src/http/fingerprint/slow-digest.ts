// The digest of a request with a password. docs/stored-format.md#passwords defines it.
import { scrypt } from 'node:crypto';
import { promisify } from 'node:util';
import { ignore } from '../../support/warnings.js';

/** The record of a request. The operation is no part of the salt, because records can be copied to another one. */
export interface Owner {
  scope: string;
  key: string;
  hasClientLeft?: () => boolean;
}

const COST = { N: 16384, r: 8, p: 1 };
const derive = promisify<string, string, number, typeof COST, Buffer>(scrypt);

const PROCESS = Symbol('process');
const ABANDONED = Symbol('abandoned');
/** The last task of each queue. A string names a scope's. */
const queues = new Map<string | symbol, Promise<unknown>>();

function inQueue<T>(name: string | symbol, task: () => Promise<T>): Promise<T> {
  const result = Promise.resolve(queues.get(name)).then(task);
  const last: Promise<unknown> = result.catch(ignore).then(() => queues.get(name) === last && queues.delete(name));
  queues.set(name, last);
  return result;
}

/**
 * Runs one digest at a time, or any caller could occupy the threads that `fs`, `zlib` and `dns.lookup` need. Scopes take
 * turns, so that one caller's backlog does not delay the others. All requests whose clients have left share one turn.
 */
export async function slowDigest(digest: string, owner?: Owner): Promise<string> {
  const salt = owner ? `${owner.scope}\0${owner.key}` : '';
  const compute = () => derive(digest, salt, 32, COST);
  const unlessLeft = (task: () => Promise<Buffer | undefined>) => async () =>
    owner?.hasClientLeft?.() ? undefined : task();
  const inProcessQueue = () => inQueue(PROCESS, unlessLeft(compute));
  const hash =
    (await inQueue(owner?.scope ?? '', unlessLeft(inProcessQueue))) ??
    (await inQueue(ABANDONED, () => inQueue(PROCESS, compute)));
  return `scrypt:${hash.toString('hex')}`;
}
