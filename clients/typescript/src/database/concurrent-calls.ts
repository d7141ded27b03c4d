// Rejects concurrent calls on one connection, where one call's COMMIT would also commit another's unfinished work.
import { AsyncLocalStorage } from 'node:async_hooks';
import { sharedState } from '../support/copies.js';
import { ConfigurationError } from './errors.js';

const { enclosing, running } = sharedState('concurrent-calls', {
  enclosing: new AsyncLocalStorage<object[]>(),
  running: new WeakMap<object, Set<object>>(),
});

/** Runs `work` while marking the connection as in use. Throws if it is in use by a call that does not enclose this. */
export async function exclusive<T>(connection: object, work: () => Promise<T>): Promise<T> {
  const outer = enclosing.getStore() ?? [];
  const calls = running.get(connection) ?? new Set<object>();
  if ([...calls].some((call) => !outer.includes(call))) {
    throw new ConfigurationError('the connection is in use by a concurrent call; pass a pool instead');
  }
  running.set(connection, calls.add(work));
  try {
    return await enclosing.run([...outer, work], work);
  } finally {
    calls.delete(work);
  }
}
