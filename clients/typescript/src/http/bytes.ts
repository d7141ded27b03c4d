const MAX_GROWTH = 16;

/** Collects chunks in one buffer. A list would need about 100 bytes per chunk, and a chunk can be a single byte. */
export class Bytes {
  length = 0;
  private buffer?: Buffer;

  /** `expected` is the declared length. Knowing it avoids most of the outgrown buffers, which are freed only later. */
  constructor(private readonly expected = 0) {}

  append(chunk: Buffer): void {
    const length = this.length + chunk.length;
    if (!this.buffer) {
      this.buffer = chunk;
    } else {
      if (length > this.buffer.length) {
        // A client must not reserve much more memory than it has sent.
        const isNear = length <= this.expected && this.expected <= MAX_GROWTH * length;
        const larger = Buffer.allocUnsafe(isNear ? this.expected : Math.max(length, 2 * this.buffer.length));
        this.buffer.copy(larger, 0, 0, this.length);
        this.buffer = larger;
      }
      chunk.copy(this.buffer, this.length);
    }
    this.length = length;
  }

  view(): Buffer {
    return this.buffer?.subarray(0, this.length) ?? Buffer.alloc(0);
  }
}
