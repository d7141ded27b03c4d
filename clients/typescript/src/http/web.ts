// Serves a route on the Fetch API's Request and Response.
import { bodyDigest } from '../digest/body.js';
import { Bytes } from '../digest/bytes.js';
import { ConfigurationError, InvalidArgumentError, ResponseNotStoredError } from '../errors.js';
import { type Fingerprint, MAX_REQUEST_BYTES, toFingerprint, tooLargeError } from './request.js';
import type { HttpResponse } from './response.js';
import type { Exchange } from './route.js';
import type { Run } from './run.js';

/** The handler's response, and its error if the framework has already turned one into that response. */
export interface Handled {
  response: Response;
  error?: unknown;
}

export class WebExchange<Context extends object> implements Exchange<Context> {
  readonly method: string;
  /** Set once the handler has returned. */
  handled?: Handled;
  /** Headers that were set before the handler. They are sent, but not stored. */
  outerHeaders = new Headers();

  constructor(
    readonly request: Context,
    private readonly raw: Request,
    private readonly handler: () => Promise<Handled>,
    readonly pattern: () => string | undefined = () => undefined,
  ) {
    this.method = raw.method;
  }

  header(name: string): string | undefined {
    return this.raw.headers.get(name) ?? undefined;
  }

  fingerprint(maxRequestBytes?: number): Promise<Fingerprint> {
    return webFingerprint(this.raw, maxRequestBytes);
  }

  start(run: Run): void {
    run
      .enter(async () => {
        const { response, error } = (this.handled = await this.handler());
        if (error) run.raise(error, () => void this.capture(run, response.clone()));
        else await this.capture(run, response);
      })
      .catch((error: unknown) => run.raise(error));
  }

  onErrorStatus(listener: (status: number) => void): void {
    if (this.handled) listener(this.handled.response.status);
  }

  private async capture(run: Run, response: Response): Promise<void> {
    try {
      const body = new Bytes();
      const append = (chunk: Buffer) => body.append(Buffer.from(chunk)); // A stream may reuse its buffer.
      if (!(await read(response.body, run.settings.maxResponseBytes, append, run.response))) throw run.tooLarge();
      const headers = [...response.headers].filter(([name, value]) => this.outerHeaders.get(name) !== value);
      run.respond({ status: response.status, statusMessage: response.statusText, headers, body: body.view() });
    } catch (cause) {
      const isOurs = cause instanceof ResponseNotStoredError;
      run.abort(isOurs ? cause : new ResponseNotStoredError('the response could not be read', { cause }));
    }
  }
}

/** Reads a clone of the request, so that the handler can still read the body. */
export async function webFingerprint(request: Request, maxRequestBytes = MAX_REQUEST_BYTES): Promise<Fingerprint> {
  if (request.bodyUsed) {
    throw new ConfigurationError(
      'the request body was already read; place idempotent() or fingerprint() before any validator that reads it',
    );
  }
  const header = (name: string) => request.headers.get(name) ?? undefined;
  if (Number(header('content-length')) > maxRequestBytes) throw tooLargeError(maxRequestBytes);
  const digest = bodyDigest(header('content-type'), header('content-encoding'));
  const isWhole = await read(request.clone().body, maxRequestBytes, (chunk) => digest.update(chunk)).catch((cause) => {
    throw new InvalidArgumentError('the request body is incomplete', { cause });
  });
  if (!isWhole) throw tooLargeError(maxRequestBytes);
  const { pathname, search } = new URL(request.url);
  return toFingerprint(request.method, pathname + search, await digest.finish());
}

/** Adds the `outerHeaders` that the response does not override. */
export function toResponse({ status, statusMessage, headers, body }: HttpResponse, outerHeaders?: Headers): Response {
  const all = new Headers(outerHeaders);
  for (const [name] of headers) all.delete(name);
  for (const [name, value] of headers) if (name !== 'transfer-encoding') all.append(name, value);
  return new Response(body.length ? (body as Uint8Array<ArrayBuffer>) : null, {
    status,
    statusText: statusMessage,
    headers: all,
  });
}

/** Returns false if the stream exceeds the limit. Cancels the stream then, or when `aborted` rejects. */
async function read(
  stream: ReadableStream<Uint8Array> | null,
  maxBytes: number,
  onChunk: (chunk: Buffer) => void,
  aborted?: Promise<unknown>,
): Promise<boolean> {
  if (!stream) return true;
  const reader = stream.getReader();
  // The cancellation of a clone does not resolve until the original is canceled too.
  const cancel = () => void reader.cancel().catch(() => {});
  aborted?.catch(cancel);
  for (let size = 0; ;) {
    const { done, value } = await reader.read();
    if (done) return true;
    const chunk = ArrayBuffer.isView(value)
      ? Buffer.from(value.buffer, value.byteOffset, value.byteLength)
      : Buffer.from(value);
    if ((size += chunk.length) > maxBytes) {
      cancel();
      return false;
    }
    onChunk(chunk);
  }
}
