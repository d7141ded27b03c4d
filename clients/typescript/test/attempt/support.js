import { randomUUID } from 'node:crypto';
import pg from 'pg';
import { attemptOf } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';
import { admin, newPool, until } from '../support/database.js';

export const pool = newPool();

export const configure = (...values) => pool.query('SELECT idempotency.configure_operation($1, $2)', values);

/** A promise that the test resolves with `open`. */
export function gate() {
  const { promise, resolve } = Promise.withResolvers();
  return Object.assign(promise, { open: resolve });
}

/** Returns the options of a route with a new scope, and functions that inspect its key "k". */
export function newScope(overrides = {}) {
  const scope = randomUUID();
  const logged = [];
  const events = [];
  const [log, onOutcome] = [(error) => logged.push(error), (event) => events.push(event)];
  const options = { pool, scope: () => scope, mode: 'attempt', log, onOutcome, ...overrides };
  const find = async (columns) => {
    const query = `SELECT ${columns} FROM ${options.schema ?? 'idempotency'}.find_attempt($1, $2, 'k')`;
    return (await admin.query(query, [scope, options.operation ?? 'http:v1'])).rows[0] ?? {};
  };
  const state = async () => (await find('state')).state;
  return {
    scope,
    options,
    logged,
    events,
    outcomes: () => events.map(({ outcome }) => outcome),
    /** The reasons in the warnings of a key without an outcome. */
    reasons: () => logged.flatMap(({ message }) => /has no outcome: .* reason="(.*)"$/.exec(message)?.[1] ?? []),
    find,
    state,
    reaches: (expected) => until(async () => (await state()) === expected),
    async renews() {
      const leaseEnd = async () => (await find('lease_until')).lease_until;
      const first = await leaseEnd();
      await until(async () => (await leaseEnd()) > first);
    },
  };
}

export const created = () => new Response('done', { status: 201 });

/** A route of the Fetch API adapter, without a server. */
export function route(handler, overrides) {
  const key = newScope(overrides);
  const attempts = [];
  const served = idempotency(key.options)((request) => {
    attempts.push(attemptOf(request));
    return handler(attemptOf(request));
  });
  async function send(headers = { 'idempotency-key': 'k' }) {
    const response = await served(new Request('http://127.0.0.1/pay', { method: 'POST', headers, body: '{}' }));
    const body = await response.text();
    const isProblem = response.headers.get('content-type') === 'application/problem+json';
    const reason = isProblem ? JSON.parse(body).error.code.replace('idempotency_', '') : undefined;
    return { status: response.status, headers: response.headers, body, reason };
  }
  return { ...key, attempts, send };
}

/** Returns a pool whose clients pass each statement to `intercept`, with a function that sends it. */
export function intercepting(intercept) {
  class Client extends pg.Client {
    query(text, ...rest) {
      return intercept(text, () => super.query(text, ...rest), this);
    }
  }
  return newPool({ Client });
}

/** Closes the client's connection, as a network failure would, and sends a statement that notices it. */
export async function cut(client) {
  const failed = new Promise((resolve) => client.once('error', resolve));
  client.connection.stream.destroy();
  throw await failed;
}
