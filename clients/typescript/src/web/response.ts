// Conversion to the Fetch API's Response.
import { type HttpResponse, isStreamHeader } from '../http/response.js';

/** Builds a `Response`. Adds the `outerHeaders` that the response does not override. */
export function toResponse({ status, statusMessage, headers, body }: HttpResponse, outerHeaders?: Headers): Response {
  const all = new Headers(outerHeaders);
  for (const [name] of headers) all.delete(name);
  for (const [name, value] of headers) if (!isStreamHeader(name)) all.append(name, value);
  return new Response(body.length ? (body as Uint8Array<ArrayBuffer>) : null, {
    status,
    statusText: statusMessage,
    headers: all,
  });
}
