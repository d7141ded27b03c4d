// A retry may accept other content codings than the request whose response was stored.
import { promisify } from 'node:util';
import * as zlib from 'node:zlib';
import { NotAcceptableError } from '../database/errors.js';
import type { HttpResponse } from './response.js';

type Decoder = (body: Buffer, options: object, done: (error: Error | null, result: Buffer) => void) => void;

const DECODERS = new Map<string, Decoder | undefined>([
  ['gzip', zlib.gunzip],
  ['x-gzip', zlib.gunzip],
  ['deflate', zlib.inflate],
  ['br', zlib.brotliDecompress],
  ['zstd', (zlib as { zstdDecompress?: Decoder }).zstdDecompress], // Node.js 22.15 and later.
]);
const DESCRIBES_ENCODED_BODY = new Set(['content-encoding', 'content-digest', 'content-md5', 'repr-digest', 'etag']);

const split = (list: string, separator: string) => list.split(separator).map((item) => item.trim().toLowerCase());

/** Whether the header lists the coding, or else `*`, with a weight other than q=0. */
function accepts(acceptEncoding: string, coding: string): boolean {
  const entries = split(acceptEncoding, ',').map((entry) => split(entry, ';'));
  const entry = entries.find(([name]) => name === coding) ?? entries.find(([name]) => name === '*');
  return entry !== undefined && !entry.some((parameter) => /^q=0(\.0*)?$/.test(parameter));
}

/** Decodes a replay that the client would not accept. Throws `NotAcceptableError` if that fails within `maxBytes`. */
export async function acceptable(response: HttpResponse, acceptEncoding = '', maxBytes: number): Promise<HttpResponse> {
  const codings = response.headers
    .flatMap(([name, value]) => (name === 'content-encoding' ? split(value, ',') : []))
    .filter((coding) => coding && coding !== 'identity');
  if (!response.body.length || codings.every((coding) => accepts(acceptEncoding, coding))) return response;
  const message = `the stored response is encoded with ${codings.join(', ')}; add that to the Accept-Encoding header`;
  let { body } = response;
  for (const coding of codings.reverse()) {
    const decode = DECODERS.get(coding);
    if (!decode) throw new NotAcceptableError(message);
    try {
      body = await promisify(decode)(body, Number.isFinite(maxBytes) ? { maxOutputLength: maxBytes } : {});
    } catch (cause) {
      throw new NotAcceptableError(message, { cause });
    }
  }
  return { ...response, headers: response.headers.filter(([name]) => !DESCRIBES_ENCODED_BODY.has(name)), body };
}
