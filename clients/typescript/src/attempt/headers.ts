// Separates the headers of a stored response from those that middleware sets for each request.
//
// A response is captured after all middleware, so a replay must not be transformed again. It passes the middleware as a
// placeholder without a body, and takes that placeholder's headers.
import type { HeaderList, HttpResponse } from '../http/response.js';

/** What middleware derives from the placeholder for these headers would not describe the real response. */
const DESCRIBES_RESPONSE =
  /^(content-(type|length|encoding|range|digest|md5)|repr-digest|etag|location|transfer-encoding|trailer)$/;

const valueOf = (headers: HeaderList, wanted: string): string =>
  headers
    .filter(([name]) => name === wanted)
    .map(([, value]) => value)
    .join(', ');

/** Returns the headers to store: not those that were set before the handler, and none for CORS. */
export function ownHeaders(all: HeaderList, outer: HeaderList): HeaderList {
  const isOuter = (name: string) =>
    outer.some(([other]) => other === name) && valueOf(all, name) === valueOf(outer, name);
  return all.filter(
    ([name]) => DESCRIBES_RESPONSE.test(name) || !(name.startsWith('access-control-') || isOuter(name)),
  );
}

/** Returns the headers that `ownHeaders` omits. They also belong to a response that replaces the handler's. */
export function sharedHeaders(all: HeaderList, outer: HeaderList): HeaderList {
  const own = ownHeaders(all, outer);
  return all.filter((header) => !own.includes(header));
}

/** A replay or an error response of the package, sent in place of the handler's. */
export class Replacement {
  readonly status: number;
  /** The headers to set on the placeholder, so that middleware does not supply defaults for them. */
  readonly placeholder: HeaderList;

  constructor(
    private readonly response: HttpResponse,
    private readonly outer: HeaderList,
  ) {
    this.status = response.status;
    // Transaction mode stores the CORS headers that a handler sets, but they were meant for another request.
    const isStale = (name: string) => name.startsWith('access-control-') && valueOf(outer, name);
    this.placeholder = response.headers.filter(([name]) => !DESCRIBES_RESPONSE.test(name) && !isStale(name));
  }

  /** Returns the response to send, given the headers that the placeholder has after all middleware. */
  merge(fresh: HeaderList): HttpResponse {
    const { response, placeholder } = this;
    // Middleware that appends to a header, such as Vary, has already done so for the stored response.
    const isStored = (name: string) => {
      const stored = valueOf(placeholder, name);
      return stored !== '' && valueOf(fresh, name).startsWith(`${stored},`);
    };
    const headers = [
      ...response.headers.filter(([name]) => DESCRIBES_RESPONSE.test(name) || isStored(name)),
      ...fresh.filter(([name]) => !DESCRIBES_RESPONSE.test(name) && !isStored(name)),
    ];
    // Transaction mode does not store a content type that middleware has set.
    const type = valueOf(this.outer, 'content-type');
    if (type && response.body.length && !valueOf(headers, 'content-type')) headers.push(['content-type', type]);
    return { ...response, headers };
  }
}
