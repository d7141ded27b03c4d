// A graceful shutdown. A call that the process does not finish is not charged.
import type { Server } from 'node:http';
import { drainAttempts } from 'pg-idempotency';

/** On SIGTERM or SIGINT, stops accepting requests, waits up to `limitMs` for the running ones, and exits. */
export function stopOnSignal(server: Server, limitMs: number): void {
  // The listeners stay, because a signal can arrive twice: from the terminal, and from a launcher.
  void new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve)).then(async () => {
    setTimeout(() => process.exit(1), limitMs);
    // A client that keeps its connection open must not delay the shutdown.
    server.prependListener('request', (_req, res) => res.setHeader('Connection', 'close'));
    setInterval(() => server.closeIdleConnections(), 100);
    await new Promise((resolve) => server.close(resolve));
    // The server does not wait for a call whose client has left.
    process.exit((await drainAttempts(limitMs)) ? 1 : 0);
  });
}
