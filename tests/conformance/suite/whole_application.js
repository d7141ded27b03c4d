// The program that test_node_whole_application.py runs: it serves the examples *_whole.ts, and prints their ports.
// A request to the port "access" revokes the access of a customer, as in /suspended/NAME.
// Each example is served a second time with TEST_KEYS, as in "express+keys".
import { once } from 'node:events';
import { createServer } from 'node:http';
import { serve } from '@hono/node-server';
import * as access from '../../../examples/http/dist/access.js';

const HOST = '127.0.0.1';
const serveFetch = (fetch) => serve({ fetch, port: 0, hostname: HOST, overrideGlobalObjects: false });
const example = async (framework, name = 'app') =>
  (await import(`../../../examples/http/dist/${framework}_whole.js?${process.env.TEST_KEYS}`))[name];

const SERVERS = {
  express: async () => (await example('express')).listen(0, HOST),
  async fastify() {
    const app = await example('fastify');
    await app.listen({ port: 0, host: HOST });
    return app.server;
  },
  nestjs: async () => (await example('nestjs')).listen(0, HOST),
  hono: async () => serveFetch((await example('hono')).fetch),
  fetch: async () => serveFetch(await example('fetch', process.env.TEST_KEYS ? 'appWithKeys' : 'app')),
  access: () =>
    createServer((request, response) => {
      const [, list, customer] = request.url.split('/');
      access[list].add(customer);
      response.end();
    }).listen(0, HOST),
};

const ports = {};
for (const variant of ['', '+keys']) {
  process.env.TEST_KEYS = variant;
  for (const [name, start] of Object.entries(SERVERS)) {
    const server = await start();
    if (!server.listening) await once(server, 'listening');
    ports[name + variant] = server.address().port;
  }
}
console.log(JSON.stringify(ports));
