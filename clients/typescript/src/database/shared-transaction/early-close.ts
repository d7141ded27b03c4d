// pg-cursor ignores `close` until the client has submitted it. In a shared transaction, that happens only after a wait in
// the queue, so a cursor that was closed meanwhile would occupy the connection indefinitely.
import { ignore } from '../../support/warnings.js';

interface Closable {
  close?: (...args: unknown[]) => unknown;
  /** A stream of pg-query-stream has a cursor. */
  cursor?: Closable;
}

/** Returns a function to call once the cursor is submitted, which closes it again if it was closed before that. */
export function watchEarlyClose(submittable: object): () => void {
  const cursor = (submittable as Closable).cursor ?? (submittable as Closable);
  const { close } = cursor;
  if (typeof close !== 'function') return ignore;
  let isClosed = false;
  const noteClose = (...args: unknown[]) => {
    isClosed = true;
    return close.apply(cursor, args);
  };
  cursor.close = noteClose;
  return () => {
    cursor.close = close;
    if (isClosed) close.call(cursor, ignore);
  };
}
