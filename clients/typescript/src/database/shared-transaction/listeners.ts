// A library can take each client of a transaction for a new connection, and listen for its loss, as Prisma 8 does. Such
// listeners end with the transaction, or they would accumulate on the real connection.
import { EventEmitter } from 'node:events';
import { ignore } from '../../support/warnings.js';
import type { SharedTransaction } from './transaction.js';

const LOSS_EVENTS = ['error', 'end'];
const relays = new WeakMap<SharedTransaction, EventEmitter>();

function createRelay({ client, ended }: SharedTransaction): EventEmitter {
  const relay = new EventEmitter().setMaxListeners(0).on('error', ignore);
  const source: EventEmitter = client;
  for (const event of LOSS_EVENTS) {
    const emit = (...args: unknown[]) => relay.emit(event, ...args);
    source.on(event, emit);
    void ended.then(() => source.off(event, emit));
  }
  return relay;
}

/** Returns the methods that add and remove a listener, for a client of the transaction. */
export function listenerMethods(transaction: SharedTransaction) {
  const forward = (method: 'on' | 'off') =>
    function (this: unknown, event: string, listener: () => void) {
      const isLoss = LOSS_EVENTS.includes(event);
      const target: EventEmitter = isLoss ? relays.getOrInsertComputed(transaction, createRelay) : transaction.client;
      target[method](event, listener);
      return this;
    };
  const [on, off] = [forward('on'), forward('off')];
  return { on, addListener: on, off, removeListener: off };
}
