// Validates JSON tokens and copies them in their canonical form.
import { HEX_VALUES } from './form.js';
import { STEP } from './steps.js';

export const [QUOTE, BACKSLASH] = Buffer.from('"\\');
const [MINUS, PLUS, DOT, ZERO, NINE, LOWER_E, UPPER_E, LOWER_U] = Buffer.from('-+.09eEu');
const HEX_DIGITS = Buffer.from('0123456789abcdef');
/** The literals, by their first byte. */
const LITERALS = Array.from({ length: 256 }, (_, byte) =>
  ['true', 'false', 'null'].map((literal) => Buffer.from(literal)).find(([first]) => first === byte),
);

/** From the letter of a short escape to its character, and back. */
const UNESCAPED = new Uint8Array(256);
const ESCAPED = new Uint8Array(128);
for (const [letter, character] of ['""', '\\\\', 'b\b', 'f\f', 'n\n', 'r\r', 't\t', '//'].map((pair) =>
  Buffer.from(pair),
)) {
  UNESCAPED[letter] = character;
  if (character !== 0x2f) ESCAPED[character] = letter; // A slash is written without an escape.
}

/** 1 for the bytes of a string that are their own canonical form. */
const IS_PLAIN = Uint8Array.from({ length: 256 }, (_, byte) => +(byte >= 0x20 && byte < 0x7f && !ESCAPED[byte]));
const IS_DIGIT = new Uint8Array(256).fill(1, ZERO, NINE + 1);

export class JsonTokens {
  /** The positions in the input and in the output. */
  position = 0;
  length = 0;

  /** The input must be valid UTF-8. */
  constructor(
    private readonly input: Buffer,
    private readonly output: Buffer,
  ) {}

  /** Skips white space and returns the next byte, or -1 at the end. */
  peek(): number {
    const { input } = this;
    for (let { position } = this; position < input.length; position++) {
      const byte = input[position];
      if (byte !== 0x20 && byte !== 0x0a && byte !== 0x0d && byte !== 0x09) {
        this.position = position;
        return byte;
      }
    }
    return -1;
  }

  copyByte(): void {
    this.output[this.length++] = this.input[this.position++];
  }

  /** Copies one step of a string whose opening quote has been copied. */
  copyString(): 'finished' | 'unfinished' | 'invalid' {
    const { input } = this;
    const pause = Math.min(this.position + STEP, input.length);
    while (this.copyRun(IS_PLAIN, pause)) {
      const byte = input[this.position++];
      if (byte === QUOTE) {
        this.output[this.length++] = QUOTE;
        return 'finished';
      }
      // An unescaped control character (below 0x20) is invalid, and a byte from 0x80 starts a multibyte character.
      const unit = byte === BACKSLASH ? this.readEscape() : byte < 0x20 ? -1 : byte < 0x80 ? byte : this.readUtf8(byte);
      if (unit < 0) return 'invalid';
      if (unit > 0xffff) {
        // A surrogate pair. The high one is 0xd800 + ((unit - 0x10000) >> 10), here with its constants combined.
        this.writeUnit(0xd7c0 + (unit >> 10));
        this.writeUnit(0xdc00 + (unit & 0x3ff));
      } else {
        this.writeUnit(unit);
      }
    }
    return this.position < input.length ? 'unfinished' : 'invalid';
  }

  /** Copies a number exactly as it is written, or a literal. Returns false if there is neither. */
  copyScalar(): boolean {
    const literal = LITERALS[this.input[this.position]];
    if (literal) {
      for (let index = 0; index < literal.length; index++) if (!this.copyIf(literal[index])) return false;
      return true;
    }
    this.copyIf(MINUS);
    if (!this.copyIf(ZERO) && !this.copyDigits()) return false;
    if (this.copyIf(DOT) && !this.copyDigits()) return false;
    if (!this.copyIf(LOWER_E) && !this.copyIf(UPPER_E)) return true;
    if (!this.copyIf(PLUS)) this.copyIf(MINUS);
    return this.copyDigits();
  }

  /** Copies the bytes that the table has, and returns whether another byte precedes `end`. */
  private copyRun(table: Uint8Array, end: number): boolean {
    const { input, output } = this;
    let { position, length } = this;
    while (position < end && table[input[position]]) output[length++] = input[position++];
    this.position = position;
    this.length = length;
    return position < end;
  }

  private copyIf(byte: number): boolean {
    if (this.input[this.position] !== byte) return false;
    this.copyByte();
    return true;
  }

  /** Copies a run of digits, and returns whether there were any. */
  private copyDigits(): boolean {
    const start = this.position;
    this.copyRun(IS_DIGIT, this.input.length);
    return this.position > start;
  }

  /** Reads the escape after a backslash. Returns its UTF-16 code unit, or a negative number if it is invalid. */
  private readEscape(): number {
    const letter = this.input[this.position++];
    if (letter !== LOWER_U) return UNESCAPED[letter] || -1;
    let unit = 0;
    for (let digit = 0; digit < 4; digit++) unit = (unit << 4) | (HEX_VALUES[this.input[this.position++]] ?? -1);
    return unit;
  }

  /** Reads the rest of the multibyte character that starts with `first`, and returns its code point. */
  private readUtf8(first: number): number {
    let following = first >= 0xf0 ? 3 : first >= 0xe0 ? 2 : 1;
    let point = first & (0x3f >> following);
    while (following--) point = (point << 6) | (this.input[this.position++] & 0x3f);
    return point;
  }

  /** Writes a UTF-16 code unit as printable ASCII, as a short escape, or as a Unicode escape. */
  private writeUnit(unit: number): void {
    const { output } = this;
    const letter = unit < 0x80 ? ESCAPED[unit] : 0;
    if (unit < 0x80 && IS_PLAIN[unit]) {
      output[this.length++] = unit;
      return;
    }
    output[this.length++] = BACKSLASH;
    output[this.length++] = letter || LOWER_U;
    if (!letter) for (let shift = 12; shift >= 0; shift -= 4) output[this.length++] = HEX_DIGITS[(unit >> shift) & 15];
  }
}
