// The digest of a query or a URL-encoded form.
import { complete, RangeHash, sort, STEP, type Steps } from './steps.js';

const [AMPERSAND, EQUALS, PERCENT, PLUS, SPACE] = Buffer.from('&=%+ ');
const HEX_DIGITS = Buffer.from('0123456789ABCDEF');
const UNRESERVED = Uint8Array.from({ length: 256 }, (_, byte) => +/[\w.~/-]/.test(String.fromCharCode(byte)));
const NO_QUERY = new RangeHash(0).digest('form');

/** The value of each hexadecimal digit, and -1 for other bytes. */
export const HEX_VALUES = Int8Array.from({ length: 256 }, (_, byte) =>
  '0123456789abcdef'.indexOf(String.fromCharCode(byte).toLowerCase()),
);

/** Writes a byte in its escaped form, and returns the position after it. */
function writeEscaped(output: Buffer, position: number, byte: number): number {
  if (UNRESERVED[byte]) {
    output[position] = byte;
    return position + 1;
  }
  output[position] = PERCENT;
  output[position + 1] = HEX_DIGITS[byte >> 4];
  output[position + 2] = HEX_DIGITS[byte & 15];
  return position + 3;
}

/** Escapes the UTF-8 form of a text. */
export function quote(text: string): string {
  const bytes = Buffer.from(text);
  const output = Buffer.allocUnsafe(3 * bytes.length);
  let length = 0;
  for (let index = 0; index < bytes.length; index++) length = writeEscaped(output, length, bytes[index]);
  return output.toString('latin1', 0, length);
}

/** Normalizes the percent-encoding of a path. */
export const requote = (path: string): string =>
  path.replace(/%[0-9a-f]{2}|[^\w.~/-]/gi, (match) => {
    const byte = match.length > 1 ? parseInt(match.slice(1), 16) : match.charCodeAt(0);
    return UNRESERVED[byte] ? String.fromCharCode(byte) : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`;
  });

export const queryDigest = (query: string): string | Promise<string> =>
  query ? complete(formDigest(Buffer.from(query, 'latin1'))) : NO_QUERY;

/**
 * Hashes URL-encoded data in three passes: it normalizes the escapes of each pair, sorts the pairs by name, and hashes
 * them in that order. It works on offsets in one buffer, so a large form needs no object for each pair.
 */
export function* formDigest(body: Buffer): Steps<string> {
  // Each pair is written as "name=value&". Escaping triples a byte at most, and a pair without "=" needs one more.
  const pairs = Buffer.allocUnsafe(3 * body.length + 2);
  const starts = new Uint32Array((body.length + 1) >> 1);
  let count = 0;
  let length = 0;
  let start = 0;
  let inName = true;
  for (let index = 0, pause = STEP; index <= body.length; index++) {
    let byte = index < body.length ? body[index] : AMPERSAND;
    if (byte === AMPERSAND) {
      if (length > start) {
        if (inName) pairs[length++] = EQUALS;
        pairs[length++] = AMPERSAND;
        starts[count++] = start;
      }
      start = length;
      inName = true;
    } else if (byte === EQUALS && inName) {
      pairs[length++] = EQUALS;
      inName = false;
    } else {
      if (byte === PLUS) byte = SPACE;
      else if (byte === PERCENT && index + 2 < body.length) {
        const escaped = (HEX_VALUES[body[index + 1]] << 4) | HEX_VALUES[body[index + 2]];
        if (escaped >= 0) {
          byte = escaped;
          index += 2;
        }
      }
      length = writeEscaped(pairs, length, byte);
    }
    if (index > pause) {
      pause += STEP;
      yield;
    }
  }

  const order = yield* sort(starts, new Uint32Array(count), count, (a, b) => {
    let offset = 0;
    while (pairs[a + offset] === pairs[b + offset] && pairs[a + offset] !== EQUALS) offset++;
    const [left, right] = [pairs[a + offset], pairs[b + offset]];
    return left !== EQUALS && (right === EQUALS || left > right) ? offset + 1 : -offset - 1;
  });

  const hash = new RangeHash(length);
  for (let index = 0; index < count; index++) {
    let position = order[index];
    const end = pairs.indexOf(AMPERSAND, position) + (index + 1 < count ? 1 : 0);
    while ((position = hash.add(pairs, position, end)) < end) yield;
  }
  return hash.digest('form');
}
