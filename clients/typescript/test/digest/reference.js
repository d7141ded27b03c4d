// The digests as release 0.3.0 computes them: simple, but slow and wasteful for large bodies.
import { createHash } from 'node:crypto';
import { Busboy } from '@fastify/busboy';

const sha256 = (data) => createHash('sha256').update(data).digest('hex');
const hex = (character, width) => character.charCodeAt(0).toString(16).padStart(width, '0');
const quote = (bytes) => bytes.replace(/[^\w.~/-]/g, (byte) => `%${hex(byte, 2).toUpperCase()}`);
const quoteText = (text) => quote(Buffer.from(text).toString('latin1'));

export const requote = (bytes) =>
  quote(bytes.replace(/%[0-9a-f]{2}/gi, (escape) => String.fromCharCode(parseInt(escape.slice(1), 16))));

function pairsDigest(kind, pairs) {
  pairs.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
  return `${kind}:${sha256(pairs.map((pair) => pair.join('=')).join('&'))}`;
}

export function form(body) {
  const fields = body.toString('latin1').replaceAll('+', ' ').split('&').filter(Boolean);
  return pairsDigest(
    'form',
    fields.map((field) => /^([^=]*)=?([^]*)$/.exec(field).slice(1).map(requote)),
  );
}

export function json(body) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(body);
    JSON.parse(text);
    // JSON.parse rounds numbers, so they are turned into strings. A prefix distinguishes the two.
    // Strings are hex-encoded, because Node.js 26 can mistake a name that has an escape for one that it parsed earlier.
    const tagged = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) =>
      token.startsWith('"') ? `"s${Buffer.from(JSON.parse(token), 'utf16le').toString('hex')}"` : `"n${token}"`,
    );
    return `json:${sha256(canonical(JSON.parse(tagged), 0))}`;
  } catch {
    return `bytes:${sha256(body)}`;
  }
}

function canonical(value, depth) {
  if (depth > 200) throw new RangeError('nested too deeply');
  if (typeof value === 'string') {
    if (value.startsWith('n')) return value.slice(1);
    const string = Buffer.from(value.slice(1), 'hex').toString('utf16le');
    return JSON.stringify(string).replace(/[^ -~]/g, (unit) => `\\u${hex(unit, 4)}`);
  }
  if (Array.isArray(value)) return `[${value.map((element) => canonical(element, depth + 1)).join(',')}]`;
  if (value === null || typeof value !== 'object') return JSON.stringify(value);
  const members = Object.entries(value).map(
    ([name, member]) => `${canonical(name, 0)}:${canonical(member, depth + 1)}`,
  );
  return `{${members.sort().join(',')}}`;
}

/** Returns undefined for a malformed body. */
export async function multipart(body, type) {
  const [fields, files] = [[], []];
  const parser = new Busboy({ headers: { 'content-type': type }, isPartAFile: () => true });
  const isValid = await new Promise((resolve) => {
    parser.on('file', (name, stream, filename, encoding, media) => {
      const [pair, chunks] = [[quoteText(name ?? ''), ''], []];
      (filename ? files : fields).push(pair);
      stream.on('data', (chunk) => chunks.push(chunk)).on('error', () => resolve(false));
      stream.on(
        'end',
        () => (pair[1] = quoteText(sha256(Buffer.concat(chunks)) + (filename ? ` ${media} ${filename}` : ''))),
      );
    });
    parser
      .on('error', () => resolve(false))
      .on('finish', () => resolve(true))
      .end(body);
  });
  return isValid ? pairsDigest('multipart', [...fields, ...files]) : undefined;
}
