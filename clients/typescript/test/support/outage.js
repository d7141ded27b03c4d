// A proxy for the test's database that fails as a restarting server does, or a load balancer in front of one.
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { atEnd, connection } from './database.js';

const { host, port } = connection;
const UPSTREAM = host.startsWith('/') ? { path: `${host}/.s.PGSQL.${port}` } : { host, port };

/** An ErrorResponse message of the protocol. */
function fatal(sqlstate) {
  const message = Buffer.from(`E....SFATAL\0VFATAL\0C${sqlstate}\0Mrejected by the proxy\0\0`);
  message.writeInt32BE(message.length - 1, 1);
  return message;
}

/** Adds a setting to a StartupMessage. */
function readOnly(startup) {
  const message = Buffer.concat([startup.subarray(0, -1), Buffer.from('default_transaction_read_only\0on\0\0')]);
  message.writeInt32BE(message.length);
  return message;
}

/** What can happen to a new connection during an outage. */
export const close = (socket) => socket.destroy();
export const hang = (socket) => socket.resume();
export const rejectWith = (sqlstate) => (socket) => socket.once('data', () => socket.end(fatal(sqlstate)));

/** Listens on a Unix socket, which no other process can take while the proxy is stopped. */
export async function startOutageProxy() {
  const directory = mkdtempSync(`${tmpdir()}/outage-`);
  const clients = new Set();
  let faults = [];
  const server = createServer((client) => {
    clients.add(client.on('error', () => {}).on('close', () => clients.delete(client)));
    if (faults.length) return faults.shift()(client);
    const upstream = connect(UPSTREAM).on('error', () => client.destroy());
    client.on('close', () => upstream.destroy());
    upstream.pipe(client);
    client.once('data', (startup) => {
      upstream.write(proxy.isReadOnly ? readOnly(startup) : startup);
      client.pipe(upstream);
    });
  });
  const proxy = {
    connection: { ...connection, host: directory },
    /** Closes every connection. New sessions are then read-only, or writable again. */
    switchOver(isReadOnly) {
      proxy.isReadOnly = isReadOnly;
      clients.forEach(close);
    },
    /** Breaks every connection, which its pool notices only by using it. Each new one then meets the next fault. */
    fail(nextFaults = []) {
      faults = [...nextFaults];
      for (const client of clients)
        client
          .unpipe()
          .once('data', () => client.destroy())
          .resume();
    },
    /** Closes every connection, and stops listening. */
    stop() {
      server.close();
      clients.forEach(close);
    },
    async restore() {
      faults = [];
      if (!server.listening) await once(server.listen(`${directory}/.s.PGSQL.${port}`), 'listening');
    },
  };
  await proxy.restore();
  atEnd(() => {
    proxy.stop();
    rmSync(directory, { recursive: true });
  });
  return proxy;
}
