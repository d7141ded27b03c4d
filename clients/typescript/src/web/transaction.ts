// Serves a route on the Fetch API's Request and Response.
import { ResponseNotStoredError } from '../database/errors.js';
import { Bytes } from '../http/bytes.js';
import { type Fingerprint, incompleteError } from '../http/fingerprint/request.js';
import type { HeaderList, HttpResponse } from '../http/response.js';
import { ignore } from '../support/warnings.js';
import type { Exchange } from '../transaction/exchange.js';
import type { Run } from '../transaction/run.js';
import { read, webFingerprint } from './request.js';
import { toResponse } from './response.js';

export abstract class WebExchange<Context extends object> implements Exchange<Context> {
  readonly method: string;
  /** Headers that were set before the handler. They are not stored, and are added to the adapter's responses. */
  outerHeaders: Headers = new Headers();
  reviewErrorStatus?: Exchange<Context>['reviewErrorStatus'];

  private captured?: { response: HttpResponse; allHeaders: HeaderList };

  constructor(
    readonly request: Context,
    private readonly raw: Request,
  ) {
    this.method = raw.method;
  }

  abstract start(run: Run): void;

  header(name: string): string | undefined {
    return this.raw.headers.get(name) ?? undefined;
  }

  fingerprint(maxRequestBytes?: number): Promise<Fingerprint> {
    return webFingerprint(this.raw, maxRequestBytes);
  }

  /** Reads up to `maxBytes` of a clone, which the original buffers. */
  async receiveBody(maxBytes: number): Promise<void> {
    const { raw } = this;
    if (raw.bodyUsed || Number(raw.headers.get('content-length')) > maxBytes || !raw.body || raw.body.locked) return;
    await read(raw.clone().body, maxBytes, ignore).catch((cause) => Promise.reject(incompleteError(cause)));
  }

  hasClientLeft(): boolean {
    return this.raw.signal.aborted;
  }

  /** Whether the response is the application's, rather than a replay or the adapter's error. */
  isHandlers(response: HttpResponse): boolean {
    return response === this.captured?.response;
  }

  toResponse(response: HttpResponse): Response {
    if (!this.isHandlers(response)) return toResponse(response, this.outerHeaders);
    return toResponse({ ...response, headers: this.captured!.allHeaders });
  }

  /** Reads the handler's whole response and reports it to `run`. Aborts the run if it is too large or fails. */
  protected async capture(run: Run, original: Response): Promise<void> {
    try {
      run.isStreaming = true;
      run.returned(true);
      const body = new Bytes();
      const append = (chunk: Buffer) => body.append(Buffer.from(chunk)); // A stream may reuse its buffer.
      if (!(await read(original.body, run.settings.maxResponseBytes, append, run.response))) throw run.tooLarge();
      const allHeaders = [...original.headers];
      const headers = allHeaders.filter(([name, value]) => this.outerHeaders.get(name) !== value);
      const response = { status: original.status, statusMessage: original.statusText, headers, body: body.view() };
      this.captured = { response, allHeaders };
      run.respond(response);
    } catch (cause) {
      const isOurs = cause instanceof ResponseNotStoredError;
      run.abort(isOurs ? cause : new ResponseNotStoredError('the response could not be read', { cause }));
    }
  }
}
