// A server and a client for HTTP/1.1 or HTTP/2, with the same interface.
import { once } from 'node:events';
import * as http from 'node:http';
import * as http2 from 'node:http2';
import { atEnd } from './database.js';

const ignore = () => {};
/** An HTTP/2 server closes a session that resets about 1,000 streams in quick succession. */
const MAX_CANCELS_PER_SESSION = 200;

/**
 * Serves `listener`. `open(headers)` starts a POST, and returns its writable `stream`, `cancel()`, and the promise
 * `response`, which resolves to undefined if the response is incomplete.
 */
export async function listen(listener, isHttp2) {
  const server = (isHttp2 ? http2 : http).createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `http://127.0.0.1:${server.address().port}/`;
  let session = isHttp2 && http2.connect(url);
  let cancels = 0;
  atEnd(() => (session ? (session.destroy(), server.close()) : server.close().closeAllConnections()));

  function open(headers) {
    if (session && cancels >= MAX_CANCELS_PER_SESSION) {
      session.close();
      session = http2.connect(url);
      cancels = 0;
    }
    const client = new AbortController();
    const { signal } = client;
    const stream = session
      ? session.request({ ':method': 'POST', ...headers }, { signal })
      : http.request(url, { method: 'POST', headers, signal, agent: false });
    const response = new Promise((resolve) => {
      stream.on('error', ignore).on('close', () => resolve());
      stream.on('response', (head) => {
        const [status, received, source] = session
          ? [head[':status'], head, stream]
          : [head.statusCode, head.headers, head];
        let body = '';
        source.on('data', (chunk) => (body += chunk)).on('error', ignore);
        source.on(
          'end',
          () => stream.rstCode || resolve({ status, body, replayed: 'idempotent-replayed' in received }),
        );
      });
    });
    stream.flushHeaders?.();
    return { stream, response, cancel: () => (cancels++, client.abort()) };
  }

  function send(headers, body) {
    const { stream, response } = open(headers);
    stream.end(body);
    return response;
  }

  return { open, send };
}

/** Cancels a request of `open`, and waits until the server has noticed. An adapter may hide the response's events. */
export function disconnect({ cancel }, incoming) {
  const closed = new Promise((resolve) => (incoming.stream ?? incoming.socket).once('close', resolve));
  cancel();
  return closed;
}
