// NestJS's types, declared here so that the package does not depend on it.
import type { ServerResponse } from 'node:http';
import type { Observable } from 'rxjs';
import type { Headers } from '../node/transaction/held-response.js';

/** The parts of NestJS's ExecutionContext and CallHandler that the interceptor uses. */
export interface Context {
  getType(): string;
  switchToHttp(): { getRequest(): unknown; getResponse(): unknown };
}
export interface Next {
  handle(): Observable<unknown>;
}

/** Express's response, or Fastify's reply. */
export interface Reply {
  raw?: ServerResponse;
  getHeaders(): Headers;
}
export const rawResponse = (reply: Reply) => reply.raw ?? (reply as ServerResponse);
