// Decides whether a handler may have ended its response early, because of a disconnect.
import type { HeaderList } from '../http/response.js';
import { hasBody, isDefault } from '../http/status.js';

/** How long a handler may take to end its response after it has learned of a disconnect. */
const REACTION_MS = 1000;

/** A disconnect that could not be hidden counts as known to the handler, until its stream has continued regardless. */
export class Doubt {
  /** Whether the body is known to be sent in parts. */
  isStream = false;
  /** Whether the handler had the whole body when it responded, even if middleware sends it in parts. */
  isWhole = false;

  private isExposed = false;
  private isNoticed = false;
  private wasStreaming = false;
  private firstChunkAt?: number;
  private abortedAt = -Infinity;

  /** Whether the handler has just been told to stop, so that even a response that is no stream may be cut short. */
  get isAborted(): boolean {
    return performance.now() - this.abortedAt < REACTION_MS;
  }

  /** The application can know of the disconnect. */
  expose(): void {
    this.isExposed = true;
    this.wasStreaming ||= this.isStream;
    this.firstChunkAt = undefined;
  }

  /** The handler itself has asked about the disconnect. */
  notice(): void {
    this.isNoticed = true;
    this.expose();
  }

  noticeAbort(): void {
    this.notice();
    this.abortedAt = performance.now();
  }

  /** The time counts from the first chunk after the disconnect, because a handler may react only when it has one. */
  noteChunk(): void {
    if (!this.isExposed) return;
    const now = performance.now();
    this.isExposed = now - (this.firstChunkAt ??= now) < REACTION_MS;
  }

  /** Whether the body must not be replayed. */
  concerns({ status, headers, body }: { status: number; headers: HeaderList; body?: Buffer }): boolean {
    if (!this.isExposed || this.isWhole || !hasBody(status)) return false;
    const has = (header: string, pattern = /./) =>
      headers.some(([name, value]) => name === header && pattern.test(value));
    if (has('content-type', /event-stream|ndjson/i)) return true;
    // An empty 200 may be a stream that has ended before its first chunk.
    if (this.isNoticed) return this.isStream || (isDefault(status) && body?.length === 0);
    // Files, proxied JSON and compressed responses also come in parts. They count as whole if they began afterward.
    const isDocument = has('content-encoding') || has('content-type', /^(?!text\/)/i);
    const isOrdinary = isDocument && !this.wasStreaming && body?.length !== 0;
    return this.isStream && !isOrdinary && !has('content-length');
  }
}
