// A query that outlives its transaction must fail. The code that sent it may never fail otherwise, and so may have no
// error handler. Node.js ends the process after such a rejection, so this module handles it.
import { sharedState } from '../../support/copies.js';
import { isErrorObject } from '../../support/realms.js';
import type { Log } from '../../support/warnings.js';

export const ENDED = 'the transaction that held the idempotency key has already ended';

// All copies of the package share one listener, because each would mistake another's for the application's.
const { logs, listener } = sharedState('late', { logs: new WeakMap<object, Log>(), listener: onRejection });

const FLAGS = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ');
/** Whether Node.js was started with a mode for unhandled rejections other than its default, `throw`. */
const HAS_OWN_POLICY = /--unhandled[-_]rejections[= ](?!throw)/.test(FLAGS);

/** Returns the error. An unhandled rejection with it will only be logged, and will not end the process. */
export function logIfUnhandled<T>(error: T, log: Log): T {
  if (HAS_OWN_POLICY || !isErrorObject(error)) return error;
  logs.set(error, log);
  // Prepended, because a listener that was added with once() is no longer counted after it has run.
  process.off('unhandledRejection', listener).prependListener('unhandledRejection', listener);
  return error;
}

/** Logs an unhandled rejection that `logIfUnhandled` has registered, and leaves any other to Node.js. */
function onRejection(reason: unknown): void {
  if (process.listenerCount('unhandledRejection') > 1) return; // The application has its own policy.
  const log = logFor(reason);
  if (log) return log(reason);
  // Rejects again without this listener, so that Node.js applies its default.
  process.off('unhandledRejection', onRejection);
  void Promise.reject(reason);
}

/**
 * Finds the log that is registered for this error or one that it wraps. An ORM keeps the driver's error in a property,
 * or only copies its message.
 */
function logFor(reason: unknown, depth = 3): Log | undefined {
  if (!isErrorObject(reason) || !depth) return undefined;
  const inner = [reason.cause, ...Object.values(reason)].map((value) => logFor(value, depth - 1));
  return (
    logs.get(reason) ?? inner.find(Boolean) ?? (String(reason.message).includes(ENDED) ? console.error : undefined)
  );
}
