// Long computations are generators that yield after each step, so that they can share the event loop.
import { createHash } from 'node:crypto';
import { nextTurn } from '../../support/timers.js';

export type Steps<T> = Generator<void, T, void>;

/** The work of one step, in bytes. */
export const STEP = 64 * 1024;
export const TIME_SLICE_MS = 5;

/** Runs the steps to their result, and yields to the event loop after each time slice. */
export async function complete<T>(steps: Steps<T>): Promise<T> {
  let resumed = performance.now();
  for (let step = steps.next(); ; step = steps.next()) {
    if (step.done) return step.value;
    if (performance.now() - resumed > TIME_SLICE_MS) {
      await nextTurn();
      resumed = performance.now();
    }
  }
}

/** Returns the number of bytes compared, at least 1: positive if `a` sorts after `b`, and otherwise negative. */
export type Compare = (a: number, b: number) => number;

/**
 * A stable merge sort of the first `length` items. The built-in sorts cannot be interrupted. Returns the array that has
 * the result, `items` or `spare`.
 */
export function* sort(items: Uint32Array, spare: Uint32Array, length: number, compare: Compare): Steps<Uint32Array> {
  let source = items;
  let target = spare;
  let work = 0;
  for (let width = 1; width < length; width *= 2) {
    for (let start = 0; start < length; start += 2 * width) {
      const middle = Math.min(start + width, length);
      const end = Math.min(middle + width, length);
      for (let left = start, right = middle, index = start; index < end; index++) {
        const order = left === middle ? 1 : right === end ? -1 : compare(source[left], source[right]);
        target[index] = source[order > 0 ? right++ : left++];
        if ((work += Math.abs(order)) > STEP) {
          work = 0;
          yield;
        }
      }
    }
    const sorted = target;
    target = source;
    source = sorted;
  }
  return source;
}

/** Computes a SHA-256 of ranges of bytes. Short ranges are collected, because each call into OpenSSL is slow. */
export class RangeHash {
  private readonly hash = createHash('sha256');
  private readonly buffer: Buffer;
  private length = 0;

  constructor(expectedBytes: number) {
    this.buffer = Buffer.allocUnsafe(Math.max(1, Math.min(expectedBytes, STEP)));
  }

  /** Adds as much as fits into this step, and returns the position that it reached. If that is not `end`, yield. */
  add(bytes: Buffer, start: number, end: number): number {
    const { buffer } = this;
    if (this.length === buffer.length) {
      this.hash.update(buffer);
      this.length = 0;
      return start;
    }
    const stop = Math.min(end, start + buffer.length - this.length);
    // Buffer.copy has a fixed cost, so it is used only for a long range.
    if (stop - start > 64) bytes.copy(buffer, this.length, start, stop);
    else for (let from = start, to = this.length; from < stop;) buffer[to++] = bytes[from++];
    this.length += stop - start;
    return stop;
  }

  digest(kind: string): string {
    return `${kind}:${this.hash.update(this.buffer.subarray(0, this.length)).digest('hex')}`;
  }
}
