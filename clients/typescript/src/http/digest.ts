// The digests in a fingerprint. docs/http.md defines them; a change would turn retries of stored keys into mismatches.
import { createHash } from 'node:crypto';
import { Busboy, type BusboyInstance } from '@fastify/busboy';
import { InvalidArgumentError, RequestTooLargeError } from '../errors.js';

const MAX_PARSED_BYTES = 16 * 1024 * 1024;
const MAX_DEPTH = 200;
const MAX_PARTS = 100_000;
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export interface BodyDigest {
  update(chunk: Buffer): void;
  finish(): string | Promise<string>;
}

type Pair = [name: string, value: string];

const digest = (kind: string, data: string) => `${kind}:${createHash('sha256').update(data).digest('hex')}`;
const hex = (character: string, width: number) => character.charCodeAt(0).toString(16).padStart(width, '0');
// These strings hold one byte per character.
const quote = (bytes: string) => bytes.replace(/[^\w.~/-]/g, (byte) => `%${hex(byte, 2).toUpperCase()}`);
const quoteText = (text: string) => quote(Buffer.from(text).toString('latin1'));

/** Normalizes percent-encoding. */
export const requote = (bytes: string): string =>
  quote(bytes.replace(/%[0-9a-f]{2}/gi, (escape) => String.fromCharCode(parseInt(escape.slice(1), 16))));

export function partition(text: string, separator: string): Pair {
  const index = text.indexOf(separator);
  return index < 0 ? [text, ''] : [text.slice(0, index), text.slice(index + separator.length)];
}

export function formDigest(bytes: string): string {
  const fields = bytes.replaceAll('+', ' ').split('&').filter(Boolean);
  const pairs = fields.map((field) => partition(field, '=').map(requote) as Pair);
  return pairsDigest('form', pairs);
}

function pairsDigest(kind: string, pairs: Pair[]): string {
  pairs.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
  return digest(kind, pairs.map((pair) => pair.join('=')).join('&'));
}

export function bodyDigest(contentType = ''): BodyDigest {
  const media = partition(contentType, ';')[0].trim().toLowerCase();
  if (media === 'multipart/form-data') return multipartDigest(contentType);
  const isForm = media === 'application/x-www-form-urlencoded';
  const hash = createHash('sha256');
  let chunks: Buffer[] | undefined = isForm || media === 'application/json' || media.endsWith('+json') ? [] : undefined;
  let size = 0;
  return {
    update(chunk) {
      hash.update(chunk);
      size += chunk.length;
      if (size > MAX_PARSED_BYTES) chunks = undefined;
      chunks?.push(chunk);
    },
    finish() {
      const body = chunks && Buffer.concat(chunks.splice(0));
      const parsed = body && (isForm ? formDigest(body.toString('latin1')) : jsonDigest(body));
      return parsed ?? `bytes:${hash.digest('hex')}`;
    },
  };
}

function jsonDigest(body: Buffer): string | undefined {
  try {
    const text = UTF8.decode(body);
    JSON.parse(text); // The pattern below is correct only for valid JSON.
    // JSON.parse rounds numbers, so they are turned into strings. A prefix distinguishes the two.
    const tagged = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) =>
      token.startsWith('"') ? `"s${token.slice(1)}` : `"n${token}"`,
    );
    return digest('json', canonical(JSON.parse(tagged), 0));
  } catch {
    return undefined;
  }
}

function canonical(value: unknown, depth: number): string {
  if (depth > MAX_DEPTH) throw new RangeError('nested too deeply');
  if (typeof value === 'string') {
    if (value.startsWith('n')) return value.slice(1);
    return JSON.stringify(value.slice(1)).replace(/[^ -~]/g, (unit) => `\\u${hex(unit, 4)}`);
  }
  if (Array.isArray(value)) return `[${value.map((element) => canonical(element, depth + 1)).join(',')}]`;
  if (value === null || typeof value !== 'object') return JSON.stringify(value);
  const members = Object.entries(value).map(([name, member]) => `${canonical(name, 0)}:${canonical(member, depth + 1)}`);
  return `{${members.sort().join(',')}}`;
}

function multipartDigest(contentType: string): BodyDigest {
  const fields: Pair[] = [];
  const files: Pair[] = [];
  let parser: BusboyInstance | undefined;
  const parsed = new Promise<Error | void>((resolve) => {
    const stop = (error: Error) => {
      parser = undefined;
      resolve(error);
    };
    const malformed = () => stop(new InvalidArgumentError('the multipart body is malformed'));
    try {
      // Treating every part as a file streams it.
      parser = new Busboy({ headers: { 'content-type': contentType }, isPartAFile: () => true, limits: { parts: MAX_PARTS } });
    } catch {
      return malformed();
    }
    parser.on('file', (name: string | undefined, stream, filename, _encoding, media) => {
      const pair: Pair = [quoteText(name ?? ''), ''];
      (filename ? files : fields).push(pair);
      const hash = createHash('sha256');
      stream.on('data', (chunk: Buffer) => hash.update(chunk)).on('error', malformed);
      stream.on('end', () => (pair[1] = quoteText(hash.digest('hex') + (filename ? ` ${media} ${filename}` : ''))));
    });
    parser.on('partsLimit', () => stop(new RequestTooLargeError(`the request body has more than ${MAX_PARTS} parts`)));
    parser.on('error', malformed).on('finish', resolve);
  });
  return {
    update: (chunk) => parser?.write(chunk),
    async finish() {
      parser?.end();
      const error = await parsed;
      if (error) throw error;
      return pairsDigest('multipart', [...fields, ...files]);
    },
  };
}
