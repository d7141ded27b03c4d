// A server and a client for HTTP/1.1 or HTTP/2, with the same interface.
import { once } from 'node:events';
import * as http from 'node:http';
import * as http2 from 'node:http2';
import { atEnd } from './database.js';

const ignore = () => {};

/**
 * Serves `listener`. `open(headers)` starts a POST, and returns its writable `stream`, `cancel()`, and the promise
 * `response`, which resolves to undefined if the response is incomplete.
 */
export async function listen(listener, isHttp2) {
  const server = (isHttp2 ? http2 : http).createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `http://127.0.0.1:${server.address().port}/`;
  const session = isHttp2 && http2.connect(url);
  atEnd(() => (session ? (session.destroy(), server.close()) : server.close().closeAllConnections()));

  function open(headers) {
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
    return { stream, response, cancel: () => client.abort() };
  }

  function send(headers, body) {
    const { stream, response } = open(headers);
    stream.end(body);
    return response;
  }

  return { open, send };
}
