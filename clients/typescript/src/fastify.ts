// Idempotency-Key support for Fastify.
import type {
  FastifyReply,
  FastifyRequest,
  onErrorHookHandler,
  preHandlerHookHandler,
  preParsingHookHandler,
  RouteShorthandOptions,
} from 'fastify';
import type { ClientBase } from 'pg';
import { HeldResponse } from './http/hold.js';
import { observeBody } from './http/request.js';
import { problem } from './http/response.js';
import { Route, type RouteOptions, type Start } from './http/route.js';

export { transactionalPool } from './pool.js';

export type Options = RouteOptions<FastifyRequest>;

declare module 'fastify' {
  interface FastifyRequest {
    /** In an idempotent() route: the request's transaction. Undefined if the request has no key. */
    transaction?: ClientBase;
  }
}

/** A preParsing hook that hashes the body for `fingerprint()`. `idempotent()` includes it. */
export const captureBody: preParsingHookHandler = (request, _reply, payload, done) => {
  observeBody(request.raw);
  done(null, payload);
};

/** An error handler that turns this package's errors and temporary database failures into problem+json responses. */
export function mapErrors(error: Error, request: FastifyRequest, reply: FastifyReply): void {
  const mapped = problem(error, (cause) => request.log.error(cause));
  if (!mapped) throw error;
  reply.code(mapped.status).headers(Object.fromEntries(mapped.headers)).send(mapped.body);
}

/**
 * Returns `idempotent(routeOptions?, options?)`, which adds hooks to a route's options so that its handler runs once
 * per Idempotency-Key. The key is reserved after the route's own preHandler hooks.
 */
export function idempotency(defaults: Options) {
  return function idempotent<const T extends object = object>(
    routeOptions?: T & RouteShorthandOptions,
    options: Partial<Options> = {},
  ): T {
    const route = new Route({ ...defaults, ...options });
    const rollbacks = new WeakMap<FastifyRequest, (error: Error, resume: () => void) => void>();

    const reserve: preHandlerHookHandler = (request, reply, done) => {
      if (!route.applies(request.raw)) return done();
      const log = (error: unknown) => request.log.error(error);
      let handleError: (error: Error) => void = done;
      const start: Start = (transaction, fail) => {
        request.transaction = transaction;
        handleError = (error) => {
          // COMMIT failed. The error response must not have the headers of the discarded one.
          for (const name of Object.keys(reply.getHeaders())) reply.removeHeader(name);
          reply.headers(outerHeaders).send(error);
        };
        rollbacks.set(request, (error, resume) => {
          const status = reply.statusCode;
          if (!fail(error)) return log(error);
          handleError = () => {
            reply.raw.statusCode = status;
            resume();
          };
        });
        done();
      };
      const outerHeaders = reply.getHeaders();
      route.serve(request, request.raw, new HeldResponse(reply.raw, outerHeaders), start, log).catch((error: Error) => {
        rollbacks.delete(request);
        handleError(error);
      });
    };

    // Fastify's error handling resumes after the rollback, unless the adapter has sent a problem response.
    const rollBack: onErrorHookHandler = (request, _reply, error, done) => {
      const rollback = rollbacks.get(request);
      if (rollback) rollback(error, done);
      else done();
    };

    return {
      ...routeOptions,
      preParsing: [captureBody, routeOptions?.preParsing ?? []].flat(),
      preHandler: [routeOptions?.preHandler ?? [], reserve].flat(),
      onError: [rollBack, routeOptions?.onError ?? []].flat(),
    } as T;
  };
}
