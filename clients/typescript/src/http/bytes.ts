/** Collects chunks in one buffer. A list would need about 100 bytes per chunk, and a chunk can be a single byte. */
export class Bytes {
  length = 0;
  private buffer?: Buffer;

  append(chunk: Buffer): void {
    const length = this.length + chunk.length;
    if (!this.buffer) {
      this.buffer = chunk;
    } else {
      if (length > this.buffer.length) {
        const larger = Buffer.allocUnsafe(Math.max(length, 2 * this.buffer.length));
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
