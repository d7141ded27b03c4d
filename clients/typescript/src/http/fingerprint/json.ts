// The digest of a JSON document, computed from its bytes without building its values.
//
// The tokens are written in their canonical form and their original order. That text is divided into segments: one
// starts at each object member and at each closing brace. Sorting an object only relinks its members' segments, so
// nested text is never moved. The digest then follows the links.
import { isUtf8 } from 'node:buffer';
import { BACKSLASH, JsonTokens, QUOTE } from './json-tokens.js';
import { RangeHash, sort, STEP, type Steps } from './steps.js';

const MAX_DEPTH = 200;
const [OPEN_OBJECT, CLOSE_OBJECT, OPEN_ARRAY, CLOSE_ARRAY, COMMA, COLON] = Buffer.from('{}[],:');
/** Replaces the start of a value that is nested too deeply. It counts only if no duplicate member overrides it. */
const TOO_DEEP = 0;

/** Hashes the canonical form. Returns undefined if the document is invalid or nested too deeply. */
export function* jsonDigest(body: Buffer): Steps<string | undefined> {
  if (!isUtf8(body)) return undefined;
  const sizes = { text: body.length, colons: 0, braces: 0, brackets: 0 };
  for (let start = 0; start < body.length; start += STEP) {
    if (start) yield;
    measure(body, start, Math.min(start + STEP, body.length), sizes);
  }
  const document = new Document(body, sizes);
  return (yield* document.parse()) ? yield* document.digest() : undefined;
}

/** Upper bounds: strings can contain the counted characters too. */
type Sizes = Record<'text' | 'colons' | 'braces' | 'brackets', number>;

const IS_MEASURED = Uint8Array.from(
  { length: 256 },
  (_, byte) => +([COLON, OPEN_OBJECT, OPEN_ARRAY, 0x7f].includes(byte) || byte >= 0xc0),
);

/**
 * Adds a range of the body to the sizes of the buffers. A character after "~" becomes one or two escapes of 6 bytes. So
 * DEL (0x7f) grows by 5, a character of four bytes (first byte from 0xf0) by 8, and any other by at most 4.
 */
function measure(body: Buffer, start: number, end: number, sizes: Sizes): void {
  for (let index = start; index < end; index++) {
    const byte = body[index];
    if (!IS_MEASURED[byte]) continue;
    if (byte === COLON) sizes.colons++;
    else if (byte === OPEN_OBJECT) sizes.braces++;
    else if (byte === OPEN_ARRAY) sizes.brackets++;
    else if (byte === 0x7f) sizes.text += 5;
    else if (byte >= 0xc0) sizes.text += byte >= 0xf0 ? 8 : 4;
  }
}

class Document {
  private readonly tokens: JsonTokens;
  private readonly text: Buffer;
  /** For each segment, its position in the text. */
  private readonly starts: Uint32Array;
  /** For each segment, the one that follows it in canonical order, or 0 for the next one in the text. */
  private readonly links: Uint32Array;
  private segments = 1;
  /** The first segments of the members of all open objects. */
  private readonly members: Uint32Array;
  private memberCount = 0;
  /** The closing character of each open container. */
  private readonly closers: Buffer;
  /** For each open object within the depth limit, the index of its first member. */
  private readonly firstMembers: number[] = [];
  /** The arrays for sorting, which all objects share. Allocating them would cost more than sorting a small object. */
  private indexes = new Uint32Array(0);
  private spare = this.indexes;

  constructor(body: Buffer, { text, colons, braces, brackets }: Sizes) {
    // A member takes at least four bytes, as in ,"": without its value.
    const members = Math.min(colons, body.length >> 2) + 1;
    const segments = members + Math.min(braces, members) + 2;
    this.text = Buffer.allocUnsafe(text);
    this.tokens = new JsonTokens(body, this.text);
    this.starts = new Uint32Array(segments);
    this.links = new Uint32Array(segments);
    this.members = new Uint32Array(members);
    this.closers = Buffer.allocUnsafe(braces + brackets);
  }

  /** Copies the tokens to `text`, and sorts each object when it closes. Returns false for invalid JSON. */
  *parse(): Steps<boolean> {
    const { tokens, text, closers } = this;
    let depth = 0;
    let expected: 'value' | 'name' | 'separator' = 'value';
    for (let pause = STEP; ;) {
      if (tokens.position > pause) {
        pause = tokens.position + STEP;
        yield;
      }
      const byte = tokens.peek();
      const start = tokens.length;
      if (expected === 'separator') {
        if (depth === 0) return byte < 0;
        const isObject = closers[depth - 1] === CLOSE_OBJECT;
        if (byte === COMMA) expected = isObject ? 'name' : 'value';
        else if (byte !== closers[depth - 1]) return false;
        else if (--depth < MAX_DEPTH && isObject) yield* this.closeObject(this.firstMembers[depth]);
        tokens.copyByte();
      } else if (byte === QUOTE) {
        tokens.copyByte();
        let state;
        while ((state = tokens.copyString()) === 'unfinished') yield;
        if (state === 'invalid') return false;
        if (expected === 'name') {
          if (tokens.peek() !== COLON) return false;
          tokens.copyByte();
          // The segment includes the brace or comma before the name.
          if (depth <= MAX_DEPTH) this.members[this.memberCount++] = this.startSegment(start - 1);
          expected = 'value';
          continue;
        }
        expected = 'separator';
        if (depth > MAX_DEPTH) text[start] = TOO_DEEP;
      } else if (expected === 'name') {
        return false;
      } else {
        const isTooDeep = depth > MAX_DEPTH;
        expected = 'separator';
        if (byte === OPEN_OBJECT || byte === OPEN_ARRAY) {
          const closer = byte === OPEN_OBJECT ? CLOSE_OBJECT : CLOSE_ARRAY;
          tokens.copyByte();
          if (tokens.peek() === closer) {
            tokens.copyByte();
          } else {
            if (depth < MAX_DEPTH) this.firstMembers[depth] = this.memberCount;
            closers[depth++] = closer;
            expected = byte === OPEN_OBJECT ? 'name' : 'value';
          }
        } else if (!tokens.copyScalar()) {
          return false;
        }
        if (isTooDeep) text[start] = TOO_DEEP;
      }
    }
  }

  /** Hashes the segments in their linked order. Returns undefined if one has a value that is nested too deeply. */
  *digest(): Steps<string | undefined> {
    const { starts, links, text, segments } = this;
    const { length } = this.tokens;
    const hash = new RangeHash(length);
    const hasDeepValue = text.subarray(0, length).includes(TOO_DEEP);
    for (let segment = 0; segment < segments; segment = links[segment] || segment + 1) {
      let position = starts[segment];
      const end = segment + 1 < segments ? starts[segment + 1] : length;
      if (hasDeepValue && text.subarray(position, end).includes(TOO_DEEP)) return undefined;
      while ((position = hash.add(text, position, end)) < end) yield;
    }
    return hash.digest('json');
  }

  private startSegment(position: number): number {
    this.starts[this.segments] = position;
    return this.segments++;
  }

  /** Links the members in the order of their names, and leaves out all but the last of duplicates. */
  private *closeObject(first: number): Steps<void> {
    const { members, links, starts, text } = this;
    const end = this.memberCount;
    const closing = this.startSegment(this.tokens.length);
    this.memberCount = first;
    if (end - first === 1) return;
    const count = end - first;
    if (count > this.indexes.length) [this.indexes, this.spare] = [new Uint32Array(count), new Uint32Array(count)];
    for (let index = 0; index < count; index++) this.indexes[index] = first + index;
    const order = yield* sort(this.indexes, this.spare, count, this.compareNames);
    let previous = members[first] - 1;
    let separator = OPEN_OBJECT;
    for (let index = 0, work = 0; index < count; index++) {
      const member = order[index];
      const difference = index + 1 < count ? this.compareNames(order[index + 1], member) : 1;
      if (difference > 0) {
        links[previous] = members[member];
        text[starts[members[member]]] = separator;
        separator = COMMA;
        previous = (member + 1 < end ? members[member + 1] : closing) - 1;
      }
      if ((work += Math.abs(difference)) > STEP) {
        work = 0;
        yield;
      }
    }
    links[previous] = closing;
  }

  /** Compares the names bytewise, including their closing quotes. */
  private readonly compareNames = (a: number, b: number): number => {
    const { text, starts, members } = this;
    // A name starts after its segment's brace or comma, and the opening quote.
    const left = starts[members[a]] + 2;
    const right = starts[members[b]] + 2;
    for (let offset = 0, isEscaped = false; ; offset++) {
      const byte = text[left + offset];
      if (byte !== text[right + offset]) return byte > text[right + offset] ? offset + 1 : -offset - 1;
      if (byte === QUOTE && !isEscaped) return -offset - 1;
      isEscaped = !isEscaped && byte === BACKSLASH;
    }
  };
}
