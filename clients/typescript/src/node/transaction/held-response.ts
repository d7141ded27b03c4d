// Buffers everything that a handler writes to a Node response, so that nothing is sent before COMMIT.
import { errorMonitor } from 'node:events';
import type { ServerResponse } from 'node:http';
import { ResponseNotStoredError } from '../../database/errors.js';
import { type HeaderList, type HttpResponse, isStreamHeader, toGroups } from '../../http/response.js';
import { hasLength, isValidStatus } from '../../http/status.js';
import { inNextTurn } from '../../support/timers.js';
import type { Run } from '../../transaction/run.js';
import { endListeners, hasBegun, type HeaderMap, isCallback, markEnded, notifyHandler, wrap } from '../response.js';

type Methods = Record<'writeHead' | 'write' | 'end' | 'flushHeaders' | 'destroy', unknown>;
type Response = ServerResponse & { [HELD]?: HeldResponse };

const HELD = Symbol('held response');

// All responses share these getters, and no property is ever deleted, so that V8 keeps their optimized layout.
const flag = (name: string, read: (held: HeldResponse) => boolean): PropertyDescriptor => ({
  configurable: true,
  get(this: Response) {
    return this[HELD] ? read(this[HELD]) : (Reflect.get(Object.getPrototypeOf(this), name, this) as boolean);
  },
});
const HEADERS_SENT = flag('headersSent', (held) => held.started || held.isFailing);
const WRITABLE_ENDED = flag('writableEnded', (held) => held.ended || held.isFailing);

export class HeldResponse {
  started = false;
  ended = false;
  /**
   * Set while the handler's error waits for the transaction. Without that wait, the framework would have responded, so
   * the response appears to be sent: a handler may test that to decide whether to continue.
   */
  isFailing = false;

  readonly outerHeaders: HeaderMap;
  private readonly outerStatus: number;
  /** Undefined under HTTP/2, where any access to it causes a warning. */
  private readonly outerStatusMessage?: string;
  private outerListeners: unknown[] = [];
  /** The response's own methods. Set only while the response is being buffered. */
  private original?: Methods;
  /** The handler's response, and the outer headers that it has removed. */
  private captured?: { response: HttpResponse; removed: string[] };

  /** `outerHeaders` were set before the handler, for example for CORS. They are sent, but not stored. */
  constructor(
    private readonly response: Response,
    outerHeaders: HeaderMap,
  ) {
    this.outerHeaders = { ...outerHeaders };
    for (const name in outerHeaders) {
      const value = outerHeaders[name];
      if (Array.isArray(value)) this.outerHeaders[name] = [...value];
    }
    this.outerStatus = response.statusCode;
    if (response.req?.httpVersionMajor === 1) this.outerStatusMessage = response.statusMessage ?? '';
  }

  /** Starts buffering, and reports the complete response to `run`. */
  hold(run: Run): void {
    const { response } = this;
    const { maxResponseBytes } = run.settings;
    const chunks: Buffer[] = [];
    let size = 0;
    let statusMessage: string | undefined;
    const append = ([data, encoding]: unknown[]) => {
      if (!this.started) response.writeHead(response.statusCode);
      if (data && typeof data !== 'function' && size <= maxResponseBytes) {
        const chunk = Buffer.from(data as string, typeof encoding === 'string' ? (encoding as BufferEncoding) : 'utf8');
        chunks.push(chunk);
        size += chunk.length;
        if (size > maxResponseBytes) run.abort(run.tooLarge());
      }
      return size <= maxResponseBytes;
    };
    const interrupted = (cause?: unknown) => {
      if (!this.ended) run.abort(new ResponseNotStoredError('the response stream was interrupted', { cause }));
      return response;
    };
    // A disconnect stops a piped stream. A handler that has not begun its response can still finish.
    response.on('close', () => this.started && interrupted());
    // When a piped stream fails, NestJS 11 ends the response normally, which would store the truncated body.
    response.on('pipe', (source) => {
      run.isStreaming = true;
      source.once(errorMonitor, (cause) => this.started && interrupted(cause));
    });
    this.outerListeners = endListeners(response);

    const { writeHead, write, end, flushHeaders, destroy } = response;
    this.original = { writeHead, write, end, flushHeaders, destroy };
    response[HELD] = this;
    Object.defineProperty(response, 'headersSent', HEADERS_SENT);
    Object.defineProperty(response, 'writableEnded', WRITABLE_ENDED);
    Object.assign(response, {
      writeHead: (status: number, ...rest: unknown[]) => {
        response.statusCode = checkStatus(status);
        statusMessage = rest.find((argument) => typeof argument === 'string');
        setHeaders(response, rest.find((argument) => typeof argument === 'object') as HeaderMap | undefined);
        this.started = run.isStreaming = true;
        return response;
      },
      write: (...args: unknown[]) => {
        const accepted = !this.ended && append(args);
        const callback = args.find(isCallback);
        if (callback && accepted) inNextTurn(callback);
        return accepted;
      },
      end: (...args: unknown[]) => {
        const callback = args.find(isCallback);
        if (callback) response.once('finish', callback);
        if (!this.ended && append(args)) {
          const body = chunks.length === 1 ? chunks[0] : Buffer.concat(chunks);
          if (this.outerStatusMessage !== undefined) statusMessage ??= response.statusMessage;
          const whole = { status: checkStatus(response.statusCode), statusMessage, headers: this.newHeaders(), body };
          const removed = Object.keys(this.outerHeaders).filter((name) => !response.hasHeader(name));
          this.captured = { response: whole, removed };
          run.respond(whole, this.finishForHandler);
        }
        this.ended = true;
        return response;
      },
      flushHeaders: () => append([]),
      destroy: interrupted,
    });
  }

  /** Stops buffering. The status and the headers stay as the handler has set them. */
  release(): void {
    if (!this.original) return;
    Object.assign(this.response, this.original);
    this.original = this.response[HELD] = undefined;
  }

  /** Stops buffering and discards the handler's response. */
  reset(): void {
    const { response } = this;
    this.release();
    if (hasBegun(response)) return;
    for (const name of response.getHeaderNames()) response.removeHeader(name);
    setHeaders(response, this.outerHeaders);
    response.statusCode = this.outerStatus;
    if (this.outerStatusMessage !== undefined) response.statusMessage = this.outerStatusMessage;
    response.sendDate = true; // removeHeader('date') turns it off.
  }

  /** Stops buffering, and sends a complete response to the client: the handler's, a replay or an error. */
  send(whole: HttpResponse): void {
    const { status, statusMessage, headers, body } = whole;
    const { response } = this;
    const isHandlerRunning = this.original && !this.ended;
    this.reset();
    if (hasBegun(response)) return; // Other middleware has responded, for example after a timeout.
    if (whole === this.captured?.response) for (const name of this.captured.removed) response.removeHeader(name);
    for (const [name, value] of toGroups(headers)) if (!isStreamHeader(name)) response.setHeader(name, value);
    // A response to HEAD may omit its body, whose length is then not 0.
    if (hasLength(status) && (body.length > 0 || response.req.method !== 'HEAD'))
      response.setHeader('content-length', body.length);
    if (statusMessage) response.writeHead(status, statusMessage);
    else response.writeHead(status);
    response.end(body);
    // HTTP/2 ignores `end` if the client has left, so a handler that later awaits Fastify's reply would never continue.
    if (response.req?.aborted) markEnded(response);
    if (isHandlerRunning) this.mute();
  }

  /** Passes the status of the next response to `review`, and sends the result instead if there is one. */
  review(review: (status: number) => HttpResponse | undefined): void {
    const { response } = this;
    let isReviewed = false;
    for (const name of ['writeHead', 'write', 'end']) {
      wrap(response, name, (args, original) => {
        const replacement = !isReviewed && review(Number(name === 'writeHead' ? args[0] : response.statusCode));
        isReviewed = true;
        if (!replacement) return original(...args);
        this.send(replacement);
        this.mute();
        return response;
      });
    }
  }

  /** After `send`: code that is still running can no longer write, and gets no error for trying. */
  mute(): void {
    const skip = () => this.response;
    const methods = { end: skip, writeHead: skip, setHeader: skip, appendHeader: skip, removeHeader: skip };
    Object.assign(this.response, methods, { write: () => false });
  }

  /** Calls the handler's `finish` and `close` listeners early, also later ones, because COMMIT is waiting for it. */
  private readonly finishForHandler = (): void => {
    if (!this.original) return;
    this.response.off('newListener', this.finishSoon).once('newListener', this.finishSoon);
    notifyHandler(this.response, this.outerListeners);
  };

  private readonly finishSoon = (): void => inNextTurn(this.finishForHandler);

  /** Returns the headers that were added or changed since the handler started. */
  private newHeaders(): HeaderList {
    const headers: HeaderList = [];
    for (const name of this.response.getHeaderNames()) {
      const value = this.response.getHeader(name) ?? [];
      if (name in this.outerHeaders && String(value) === String(this.outerHeaders[name])) continue;
      for (const item of Array.isArray(value) ? value : [value]) headers.push([name, String(item)]);
    }
    return headers;
  }
}

/** Rejects what Node's own writeHead rejects. Express 4 lets any value through. */
function checkStatus(status: number): number {
  const code = status | 0;
  if (isValidStatus(code)) return code;
  throw Object.assign(new RangeError(`Invalid status code: ${status}`), { code: 'ERR_HTTP_INVALID_STATUS_CODE' });
}

/**
 * Sets headers on the response. Accepts the forms that writeHead does: an object, a list of pairs, or a list of
 * alternating names and values.
 */
function setHeaders(response: ServerResponse, headers?: HeaderMap | string[] | string[][]): void {
  if (!Array.isArray(headers)) {
    for (const name in headers) if (headers[name] !== undefined) response.setHeader(name, headers[name]);
    return;
  }
  const list = (Array.isArray(headers[0]) ? headers.flat() : headers) as string[];
  const seen = new Set<string>();
  for (let index = 0; index < list.length; index += 2) {
    const name = list[index].toLowerCase();
    if (seen.has(name)) response.appendHeader(name, list[index + 1]);
    else response.setHeader(name, list[index + 1]);
    seen.add(name);
  }
}
