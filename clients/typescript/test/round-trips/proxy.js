// A proxy for the test's database that records round trips, and can delay or lose a response.
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { atEnd, connection, newPool, until } from '../support/database.js';

const { host, port } = connection;
const UPSTREAM = host.startsWith('/') ? { path: `${host}/.s.PGSQL.${port}` } : { host, port };

/** Returns a listener that passes each complete message of a socket to `onMessage(type, bytes)`. */
function messages(hasStartup, onMessage) {
  let buffer = Buffer.alloc(0);
  let start = hasStartup ? 0 : 1; // The startup message has no type.
  return (chunk) => {
    buffer = Buffer.concat([buffer, chunk]);
    while (buffer.length >= 5 && buffer.length >= start + buffer.readInt32BE(start)) {
      const message = buffer.subarray(0, start + buffer.readInt32BE(start));
      buffer = buffer.subarray(message.length);
      onMessage(message.toString('latin1', 0, start), message);
      start = 1;
    }
  };
}

/** Shortens a statement to the function of the extension that it calls, or else to its first word. */
const summarize = (text) => /"idempotency"\.(\w+)/.exec(text)?.[1] ?? /\w*/.exec(text)[0];

/**
 * `proxy.pool` has one connection, through the proxy. A round trip ends with the message that asks the server for a
 * response: Sync, or a simple query. If `proxy.intercept(trip, socket)` is set, the response is relayed only when its
 * result has resolved.
 */
export async function startProxy(poolOptions) {
  const trips = [];
  const proxy = {
    /** The text of every statement. */
    texts: [],
    intercept: undefined,
    /** Returns the round trips since the last call, once the connection is back in the pool. */
    async take() {
      await until(() => proxy.pool.idleCount === proxy.pool.totalCount);
      return trips.splice(0);
    },
  };
  const sockets = new Set();
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ ...UPSTREAM, noDelay: true });
    for (const socket of [client, upstream]) {
      sockets.add(socket.on('error', () => {}).on('close', () => [client, upstream].forEach((each) => each.destroy())));
    }
    let statements = [];
    let trip;
    const held = [];
    function fromClient(type, message) {
      if (type === 'P' || type === 'Q') {
        const text = message.toString('utf8', 5).split('\0')[type === 'P' ? 1 : 0];
        proxy.texts.push(text);
        statements.push(...text.split('; ').map(summarize));
      }
      if (type === 'S' || type === 'Q') {
        trips.push((trip = statements.join(' ')));
        statements = [];
      }
      upstream.write(message);
    }
    async function fromServer(type, message) {
      if (!trip) return void client.write(message);
      held.push(message);
      if (type !== 'Z') return;
      const response = Buffer.concat(held.splice(0));
      await proxy.intercept?.(trip, client);
      if (client.writable) client.write(response);
    }
    client.on('data', messages(true, fromClient));
    upstream.on('data', messages(false, fromServer));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  atEnd(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  proxy.pool = newPool({ host: '127.0.0.1', port: server.address().port, ssl: false, max: 1, ...poolOptions });
  return proxy;
}
