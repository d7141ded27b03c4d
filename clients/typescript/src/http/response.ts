// A response and its headers, independent of any framework.
import { hasBody } from './status.js';

/** A complete HTTP response. Header names are in lower case. */
export interface HttpResponse {
  status: number;
  /** Not stored. */
  statusMessage?: string;
  headers: [name: string, value: string][];
  body: Buffer;
}

export type HeaderList = HttpResponse['headers'];

export const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

/** A complete body is sent with its length, which these headers of a stream would contradict. */
export const isStreamHeader = (name: string): boolean => name === 'transfer-encoding' || name === 'trailer';

type Head = Pick<HttpResponse, 'status' | 'headers'>;

/** Whether a client that gets this head would expect a body of more than `size` bytes. */
export const endsEarly = ({ status, headers }: Head, size: number): boolean =>
  hasBody(status) &&
  headers.some(([name, value]) => name === 'content-length' && size < Number(value)) &&
  !headers.some(([name]) => name === 'transfer-encoding');

/**
 * Like `endsEarly`, for a head that the server may still correct. A response of `fetch` has a decoded body, but keeps
 * the Content-Length of the encoded one, so that length proves nothing.
 */
export const seemsTruncated = (head: Head, size: number): boolean =>
  endsEarly(head, size) && !head.headers.some(([name]) => name === 'content-encoding');

/** Accepts the forms that Node's writeHead does: an object, a list of pairs, or alternating names and values. */
export function toList(headers: object | null | undefined): HeaderList {
  let pairs: unknown[][] = Object.entries(headers ?? {});
  if (Array.isArray(headers)) {
    const list = headers as unknown[];
    pairs = Array.isArray(list[0])
      ? (list as unknown[][])
      : list.flatMap((name, index) => (index % 2 ? [] : [[name, list[index + 1]]]));
  }
  const result: HeaderList = [];
  for (const [name, values] of pairs) {
    if (values == null) continue;
    for (const value of Array.isArray(values) ? values : [values])
      result.push([String(name).toLowerCase(), String(value)]);
  }
  return result;
}

/** Groups the values of a repeated header, as `setHeader` expects them. */
export function toGroups(headers: HeaderList): Map<string, string | string[]> {
  const groups = new Map<string, string | string[]>();
  for (const [name, value] of headers) groups.set(name, groups.has(name) ? [groups.get(name)!, value].flat() : value);
  return groups;
}
