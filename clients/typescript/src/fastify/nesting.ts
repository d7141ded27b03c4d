// Chooses among the adapters of one route. An onRoute hook adds the outer adapter to the route's options, and the
// modes start in different phases, so the outer one does not always run first.
import type { FastifyReply, FastifyRequest, preHandlerHookHandler } from 'fastify';
import { problem } from '../http/problem.js';
import type { HttpResponse } from '../http/response.js';
import type { Route } from '../http/route.js';
import { NodeIncoming } from '../node/request.js';

type Adapter = Route<FastifyRequest>;

const ADAPTERS = Symbol('adapters');
const CHOICE = Symbol('chosen adapter');

type Config = { [ADAPTERS]?: Adapter[] };
type Chosen = FastifyRequest & { [CHOICE]?: Promise<Adapter> };

/** The adapters in a route's `config`, which Fastify passes to onRoute hooks and to requests; outermost first. */
export const adaptersOf = (config: unknown): Adapter[] => (config as Config | undefined)?.[ADAPTERS] ?? [];

export const withAdapter = (config: object | undefined, adapter: Adapter): object => ({
  ...config,
  [ADAPTERS]: [adapter, ...adaptersOf(config)],
});

export const send = (reply: FastifyReply, { status, headers, body }: HttpResponse): FastifyReply =>
  reply.code(status).headers(Object.fromEntries(headers)).send(body);

/**
 * Returns nothing if the route has no other adapter. Otherwise, resolves with whether this one serves the request, or
 * with undefined if the request has got an error response.
 */
export function choiceOf(adapter: Adapter, request: Chosen, reply: FastifyReply) {
  const adapters = adaptersOf(request.routeOptions.config);
  if (adapters.length < 2) return undefined;
  const incoming = new NodeIncoming(request, reply, (error) => request.log.error(error));
  return (request[CHOICE] ??= adapters[0].choose(incoming, adapters.slice(1))).then(
    (chosen) => chosen === adapter,
    (error: unknown) => {
      const response = problem(error, adapter.logOf(incoming));
      if (!response) throw error;
      return void send(reply, response);
    },
  );
}

/** Returns a hook that calls `hook` only for the requests that the adapter serves. */
export function ifChosen(adapter: Adapter, hook: preHandlerHookHandler): preHandlerHookHandler {
  return function (request, reply, done) {
    const choice = choiceOf(adapter, request, reply);
    if (!choice) return hook.call(this, request, reply, done);
    const resume = (isChosen?: boolean) => {
      if (isChosen) hook.call(this, request, reply, done);
      else if (isChosen === false) done();
    };
    choice.then(resume).catch((error: Error) => done(error ?? new Error('Rejected promise')));
  };
}
