// A retry may accept other content codings than the request whose response was stored.
import { promisify } from 'node:util';
import * as zlib from 'node:zlib';
import { NotAcceptableError } from '../database/errors.js';
import type { HttpResponse } from './response.js';

type Decoder = (body: Buffer, options: object, done: (error: Error | null, result: Buffer) => void) => void;

const DECODERS = new Map<string, Decoder>([
  ['gzip', zlib.gunzip],
  ['deflate', zlib.inflate],
  ['br', zlib.brotliDecompress],
  ['zstd', zlib.zstdDecompress],
]);
const DESCRIBES_ENCODED_BODY = /^(content-(encoding|digest|md5)|(repr-)?digest|etag)$/;

const split = (list: string, separator: string) => list.split(separator).map((item) => item.trim().toLowerCase());

const canonical = (coding: string) => (coding === 'x-gzip' ? 'gzip' : coding);

/** Whether a parameter is a weight that is not above zero, or that is unreadable. */
function isZeroWeight(parameter: string): boolean {
  const [name, value = ''] = split(parameter, '=');
  return name === 'q' && !(/^[\d.]+$/.test(value) && Number(value) > 0);
}

/** Whether the header lists the coding, or else `*`, and never with a weight of zero. */
function accepts(acceptEncoding: string, coding: string): boolean {
  const entries = split(acceptEncoding, ',').map((entry) => split(entry, ';'));
  const named = entries.filter(([name]) => canonical(name) === canonical(coding));
  const deciding = named.length ? named : entries.filter(([name]) => name === '*');
  return deciding.length > 0 && !deciding.some(([, ...parameters]) => parameters.some(isZeroWeight));
}

/**
 * Decodes a replay that the client would not accept. Throws `NotAcceptableError` if that fails within `maxBytes`. A
 * client that sends no header accepts any coding, but rarely decodes one, so it gets the stored body only in that case.
 */
export async function acceptable(
  response: HttpResponse,
  acceptEncoding: string | undefined,
  maxBytes: number,
): Promise<HttpResponse> {
  if (!response.headers.some(([name]) => name === 'content-encoding')) return response;
  if (acceptEncoding === undefined) return acceptable(response, '', maxBytes).catch(() => response);
  const codings = response.headers
    .flatMap(([name, value]) => (name === 'content-encoding' ? split(value, ',') : []))
    .filter((coding) => coding && coding !== 'identity');
  if (!response.body.length || codings.every((coding) => accepts(acceptEncoding, coding))) return response;
  const message = `the stored response is encoded with ${codings.join(', ')}; add that to the Accept-Encoding header`;
  let { body } = response;
  for (const coding of codings.reverse()) {
    const decode = DECODERS.get(canonical(coding));
    if (!decode) throw new NotAcceptableError(message);
    try {
      body = await promisify(decode)(body, Number.isFinite(maxBytes) ? { maxOutputLength: maxBytes } : {});
    } catch (cause) {
      throw new NotAcceptableError(message, { cause });
    }
  }
  return { ...response, headers: response.headers.filter(([name]) => !DESCRIBES_ENCODED_BODY.test(name)), body };
}
