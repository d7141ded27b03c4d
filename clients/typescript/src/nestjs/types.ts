// NestJS's types, declared here so that the package does not depend on it.
import type { Observable } from 'rxjs';

/** The parts of NestJS's ExecutionContext and CallHandler that the interceptor uses. */
export interface Context {
  getType(): string;
  switchToHttp(): { getRequest(): unknown; getResponse(): unknown };
}
export interface Next {
  handle(): Observable<unknown>;
}
