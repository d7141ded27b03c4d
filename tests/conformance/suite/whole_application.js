// The program that test_node_whole_application.py runs: it serves the examples *_whole.ts, and prints their ports.
// A request to the port "access" revokes the access of a customer, as in /suspended/NAME.
// Each example is served a second time with TEST_KEYS, as in "express+keys".
// The examples *_single.ts have names such as "express+single".
import { once } from 'node:events';
import { createServer } from 'node:http';
import { serve } from '@hono/node-server';
import * as access from '../../../examples/http/typescript/dist/access.js';

const HOST = '127.0.0.1';
const serveFetch = (fetch) => serve({ fetch, port: 0, hostname: HOST, overrideGlobalObjects: false });

const SERVERS = {
  express: ({ app }) => app.listen(0, HOST),
  async fastify({ app }) {
    await app.listen({ port: 0, host: HOST });
    return app.server;
  },
  nestjs: ({ app }) => app.listen(0, HOST),
  hono: ({ app }) => serveFetch(app.fetch),
  fetch: ({ app, POST, withKey }) =>
    serveFetch(process.env.TEST_KEYS ? (request) => app(withKey(request)) : (app ?? POST)),
};

function revokeAccess(request, response) {
  const [, list, customer] = request.url.split('/');
  access[list].add(customer);
  response.end();
}

async function portOf(server) {
  if (!server.listening) await once(server, 'listening');
  return server.address().port;
}

const ports = { access: await portOf(createServer(revokeAccess).listen(0, HOST)) };
for (const [variant, file] of [['', 'whole'], ['+keys', 'whole'], ['+single', 'single']]) {
  process.env.TEST_KEYS = variant === '+keys' ? '1' : '';
  for (const [name, start] of Object.entries(SERVERS)) {
    const example = await import(`../../../examples/http/typescript/dist/${name}_${file}.js?${variant}`);
    ports[name + variant] = await portOf(await start(example));
  }
}
console.log(JSON.stringify(ports));
