// Whatever interrupts a handler, a success implies its rows, a retry adds none, and no transaction stays open.
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import PQueue from 'p-queue';
import { consume, once, transactionOf } from 'pg-idempotency';
import { fromDrizzle } from 'pg-idempotency/drizzle';
import { select, until } from '../support/database.js';
import { cases, generator } from '../support/random.js';
import { FRAMEWORKS, serve } from '../support/servers.js';
import { checkRules, FAULT_NAMES, generateSteps } from './faults.js';
import { ignore, pool, untilReleased, wrapper } from './support.js';

const random = generator();

/** A fault for which `isSampled` is true is injected before one step only. */
async function injectEverywhere(deliver, faults, isSampled = () => false) {
  const checks = [];
  for (let count = 0; count < cases(1); count++) {
    const steps = generateSteps(random);
    for (const fault of faults) {
      const all = [...steps.keys(), steps.length];
      for (const position of fault === 'nothing' || isSampled(fault) ? [random.pick(all)] : all) {
        const isCareless = random.below(2) === 0;
        checks.push(() => checkRules(deliver, steps, fault, position, isCareless));
      }
    }
  }
  await new PQueue({ concurrency: 8 }).addAll(checks);
  await untilReleased();
}

const rawOf = (request) => request.raw ?? request.req?.raw ?? request;
const headerOf = (request, name) => rawOf(request).headers[name] ?? rawOf(request).headers.get(name);
const hasLeft = (request) => rawOf(request).socket?.destroyed ?? rawOf(request).signal.aborted;

async function overHttp(framework, routePool) {
  const requests = new Map();
  const scope = (request) => headerOf(request, 'x-customer');
  function handler({ request, respond }) {
    const current = requests.get(scope(request));
    const db = routePool === wrapper ? wrapper : transactionOf(request);
    let isTimedOut = false;
    const host = {
      db,
      connect: () => db.connect(),
      // As with timeout middleware, the response is sent while the handler continues.
      timeOut: () => respond(((isTimedOut = true), 408)),
      disconnect: async () => void (current.client.abort(), await until(() => hasLeft(request))),
    };
    current.backend = db.query('SELECT pg_current_xact_id()::text AS id');
    return (current.running = current.backend.then(async () => {
      if ((await current.run(host)) && !isTimedOut) respond(201);
      // NestJS would turn this end into a successful response.
      else if (!isTimedOut && framework.startsWith('nestjs')) throw new RangeError();
    }));
  }
  const send = await serve(framework, handler, { pool: routePool, mode: 'transaction', scope, log: ignore });
  return async (customer, run) => {
    const current = { run, client: new AbortController() };
    requests.set(customer, current);
    const request = { key: 'k', headers: { 'x-customer': customer }, signal: current.client.signal };
    const response = await send(request).catch(ignore);
    await current.running?.catch(ignore);
    const id = (await current.backend)?.rows[0].id;
    while (id && (await select('SELECT pg_xact_status($1)', id)) === 'in progress') await sleep(50);
    return response && response.status < 400;
  };
}

// A transaction that is only released by responseTimeoutMs fails the test.
const LIMIT = { timeout: cases(55_000) };

for (const framework of FRAMEWORKS) {
  // The adapters share the code that runs queries, and differ only in how a request ends.
  const isSampled = (fault) => framework !== 'express' && !/exception|timeout|disconnect/.test(fault);
  for (const routePool of framework === 'express' ? [pool, wrapper] : [pool]) {
    test(`${framework}${routePool === wrapper ? ' with transactionalPool' : ''}`, LIMIT, async () =>
      injectEverywhere(await overHttp(framework, routePool), FAULT_NAMES, isSampled),
    );
  }
}

const WITHOUT_HTTP = FAULT_NAMES.filter((fault) => !/timeout|disconnect/.test(fault));
const CALLS = {
  once: (db, customer, fn) => once(db, customer, 'work:v1', 'k', {}, fn),
  consume: (db, customer, fn) => consume(db, customer, 'm', null, fn),
};

for (const [name, call] of Object.entries(CALLS)) {
  for (const [kind, db] of Object.entries({ 'a pool': pool, Drizzle: fromDrizzle(drizzle({ client: pool })) })) {
    test(`${name} on ${kind}`, LIMIT, () => {
      const inCallback = (run) => (tx) => {
        const client = tx.execute ? { query: (text) => tx.execute(text) } : tx;
        return run({ db: client, connect: () => client });
      };
      const deliver = (customer, run) =>
        call(db, customer, inCallback(run)).then(
          () => true,
          () => false,
        );
      return injectEverywhere(deliver, WITHOUT_HTTP);
    });
  }
}
