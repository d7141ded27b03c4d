// Sends a statement in the round trip of the application's next query. That query passes through `query` unchanged, so
// that tracing and other wrappers see the same arguments and result. node-postgres has no public API for this.
import type { Client, ClientBase, Connection } from 'pg';

const waiting = new WeakSet<Connection>();

/** Whether the server's next response would be that of a statement that is sent now. */
export const isIdle = (client: ClientBase): boolean =>
  (client as { readyForQuery?: boolean }).readyForQuery === true && !waiting.has((client as Client).connection);

/** Writes a statement without rows to the connection of a client that `isIdle`, and hides its response from the client. */
export function sendAhead(client: ClientBase, text: string, onError: (error: Error) => void): void {
  const { connection } = client as Client;
  const { emit } = connection;
  function hideResponse(event: string, ...args: unknown[]): boolean {
    if (event === 'errorMessage') {
      onError(args[0] as Error);
    } else if (event === 'readyForQuery') {
      connection.emit = emit;
      waiting.delete(connection);
    } else if (event !== 'commandComplete') {
      return emit.call(connection, event, ...args);
    }
    return true;
  }
  waiting.add(connection);
  connection.emit = hideResponse;
  connection.query(text);
}
