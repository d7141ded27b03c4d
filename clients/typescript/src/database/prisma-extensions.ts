// Notices an extension that moves a write on `tx` into a transaction of its own, as the usual one for row-level security
// does. No public API shows that, so this wraps two private methods of Prisma's client.
import { AsyncLocalStorage } from 'node:async_hooks';
import { sharedState } from '../support/copies.js';
import { warnOnce } from '../support/warnings.js';
import { ConfigurationError } from './errors.js';
import { transactionIdOf } from './prisma-test-proxy.js';
import { joinsRequest } from './shared-transaction/prisma-pool.js';
import { recording } from './shared-transaction/recording.js';

const OWN_TRANSACTION =
  "a Prisma extension runs a callback's write in a separate transaction, so a retry can repeat it; pass a client " +
  "without that extension, and call set_config on the callback's tx (docs/typescript.md#prisma)";
const UNSUPPORTED =
  'pg-idempotency cannot check the extensions of this release of Prisma; pass a client without extensions';
const READ = /^(find|count|aggregate|groupBy)/;

interface Operation {
  model?: string;
  action: string;
  transaction?: { id: unknown };
}
type Method = (this: unknown, operation: Operation) => Promise<unknown>;

/** An operation passes through `_request`, then the extensions, and then `_executeRequest`. */
type Internals = Record<'_request' | '_executeRequest', Method>;

interface Transaction {
  _originalClient?: Partial<Internals>;
  _extensions?: { isEmpty?(): boolean };
}

interface Watch {
  id: unknown;
  failure?: Error;
}

const { watches, origin, instrumented } = sharedState('prisma-extensions', {
  /** The running calls, by the ID of their transaction. */
  watches: new Map<unknown, Watch>(),
  /** The call on whose `tx` the current operation has begun, and that operation's model. */
  origin: new AsyncLocalStorage<{ watch: Watch; model?: string }>(),
  instrumented: new WeakSet<object>(),
});

/** Runs `work`, and rejects it if an extension has tried to move one of its writes, even if it has caught that error. */
export async function watchExtensions<T>(tx: unknown, work: () => Promise<T>): Promise<T> {
  const id = transactionIdOf(tx);
  const { _originalClient: client, _extensions: extensions } = tx as Transaction;
  // An enclosing call is already watching a nested transaction, which has the same ID.
  if (id === undefined || extensions?.isEmpty?.() || watches.has(id)) return work();
  if (!client?._request || !client._executeRequest) throw new ConfigurationError(UNSUPPORTED);
  instrument(client as Internals);
  const watch: Watch = { id };
  watches.set(id, watch);
  try {
    const result = await work();
    if (watch.failure) throw watch.failure;
    return result;
  } finally {
    watches.delete(id);
  }
}

function instrument(client: Internals): void {
  if (instrumented.has(client)) return;
  instrumented.add(client);
  const { _request: request, _executeRequest: execute } = client;
  function markOrigin(this: unknown, operation: Operation): Promise<unknown> {
    const watch = watches.get(operation.transaction?.id);
    const run = () => request.call(this, operation);
    return watch ? origin.run({ watch, model: operation.model }, run) : run();
  }
  async function checkAndExecute(this: unknown, operation: Operation): Promise<unknown> {
    const { watch, model } = origin.getStore() ?? {};
    if (watch && operation.model === model && escapes(watch, operation)) {
      // The provider has already acted, so an error in `record` would leave the outcome unknown.
      if (recording.getStore()) warnOnce(OWN_TRANSACTION);
      else throw (watch.failure ??= new ConfigurationError(OWN_TRANSACTION));
    }
    return execute.call(this, operation);
  }
  client._request = markOrigin;
  client._executeRequest = checkAndExecute;
}

/** A write outside any transaction is meant to be independent, like one to another model, such as an audit log. */
function escapes(watch: Watch, { model, action, transaction }: Operation): boolean {
  const isElsewhere = transaction !== undefined && transaction.id !== watch.id && !watches.has(transaction.id);
  return isElsewhere && model !== undefined && !READ.test(action) && watches.has(watch.id) && !joinsRequest();
}
