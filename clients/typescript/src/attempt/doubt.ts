// Decides whether a handler may have ended its response early, because it has learned of a disconnect.
import type { HeaderList } from '../http/response.js';
import { isDefault } from '../http/status.js';

/** How long a handler may take to end its response after it has learned of a disconnect. */
const REACTION_MS = 1000;
const STREAM_TYPE = /event-stream|ndjson/i;

/** The code that has learned of it may only log, so a stream that continues is trusted again. */
export class Doubt {
  /** Whether the body is known to be sent in parts. */
  isStream = false;

  private isNoticed = false;
  private firstChunkAt?: number;
  private abortedAt = -Infinity;

  /** The application can know of the disconnect. */
  notice(): void {
    this.isNoticed = true;
    this.firstChunkAt = undefined;
  }

  /** The handler has been told to stop, so even a response that is no stream may be cut short. */
  noticeAbort(): void {
    this.notice();
    this.abortedAt = performance.now();
  }

  /** The time counts from the first chunk after the notice, because a handler may react only when it has one. */
  noteChunk(): void {
    if (!this.isNoticed) return;
    const now = performance.now();
    this.isNoticed = now - (this.firstChunkAt ??= now) < REACTION_MS;
  }

  /** Whether the response must not be stored. An empty 200 may be a stream that has ended before its first chunk. */
  concerns({ status, headers, body }: { status: number; headers: HeaderList; body?: Buffer }): boolean {
    if (performance.now() - this.abortedAt < REACTION_MS) return true;
    if (!this.isNoticed) return false;
    const hasStreamType = headers.some(([name, value]) => name === 'content-type' && STREAM_TYPE.test(value));
    return this.isStream || hasStreamType || (isDefault(status) && body?.length === 0);
  }
}
