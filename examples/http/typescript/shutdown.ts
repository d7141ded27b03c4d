// A graceful shutdown for any framework on Node's HTTP server.
import type { Server } from 'node:http';
import { drainAttempts } from 'pg-idempotency';

/**
 * On SIGTERM or SIGINT, stops accepting requests, waits for the running ones and for their attempts, calls `close` to
 * end the pool, and exits. `limitMs` must be shorter than the platform's time until SIGKILL, such as 30 seconds in
 * Kubernetes.
 */
export function stopOnSigterm(server: Server, close: () => Promise<unknown>, limitMs = 25_000): void {
  // The listeners stay, because a signal can arrive twice: from the terminal, and from a launcher such as npm.
  const signaled = new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve));
  void signaled.then(async () => {
    const deadline = Date.now() + limitMs;
    // A client that keeps its connection open must not delay the shutdown.
    server.prependListener('request', (_request, response) => response.setHeader('Connection', 'close'));
    setInterval(() => server.closeIdleConnections(), 100);
    await new Promise((resolve) => {
      server.close(resolve);
      setTimeout(resolve, limitMs);
    });

    // The server does not wait for a handler whose client has left, or that continues after responding.
    if ((await drainAttempts(deadline - Date.now())) > 0) process.exit(1);
    setTimeout(() => process.exit(1), Math.max(1000, deadline - Date.now())); // A query may keep the pool from ending.
    await close();
    // A request whose client has left may have begun its attempt just before the pool ended.
    process.exit((await drainAttempts(deadline - Date.now())) > 0 ? 1 : 0);
  });
}
