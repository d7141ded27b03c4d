import { Bytes } from '../http/bytes.js';

/** The copy of a response body, which is dropped when it exceeds the limit. */
export class BodyCopy {
  size = 0;
  private bytes? = new Bytes();

  constructor(private readonly maxBytes: number) {}

  /** Undefined if the body is too large. */
  get body(): Buffer | undefined {
    return this.bytes?.view();
  }

  append(chunk: Buffer): void {
    this.size += chunk.length;
    if (this.size > this.maxBytes) this.bytes = undefined;
    this.bytes?.append(chunk);
  }
}
