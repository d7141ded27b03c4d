// Buffers everything that a handler writes to a Node response, so that nothing is sent before COMMIT.
import type { OutgoingHttpHeader, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import { ResponseNotStoredError } from '../errors.js';
import type { HttpResponse } from './response.js';

export type Headers = Record<string, OutgoingHttpHeader | undefined>;

export class HeldResponse {
  private readonly outerHeaders: Headers;
  private readonly outerStatus: number;
  private readonly saved = new Map<string, PropertyDescriptor | undefined>();
  private started = false;
  private ended = false;

  /** `outerHeaders` were set before the handler, for example for CORS. They are sent, but not stored. */
  constructor(
    private readonly response: ServerResponse,
    outerHeaders: Headers,
  ) {
    this.outerHeaders = { ...outerHeaders };
    for (const [name, value] of Object.entries(outerHeaders)) {
      if (Array.isArray(value)) this.outerHeaders[name] = [...value];
    }
    this.outerStatus = response.statusCode;
  }

  /** Starts buffering. `onEnd` receives the complete response. */
  hold(maxBytes: number, onEnd: (response: HttpResponse) => void, onError: (error: Error) => void): void {
    const { response } = this;
    const chunks: Buffer[] = [];
    let size = 0;
    const append = ([data, encoding]: unknown[]) => {
      if (!this.started) response.writeHead(response.statusCode);
      if (data != null && typeof data !== 'function' && size <= maxBytes) {
        const chunk = Buffer.from(data as string, typeof encoding === 'string' ? (encoding as BufferEncoding) : undefined);
        chunks.push(chunk);
        size += chunk.length;
        if (size > maxBytes) onError(new ResponseNotStoredError(`the response exceeds maxResponseBytes (${maxBytes})`));
      }
      return size <= maxBytes;
    };
    const interrupted = (cause?: unknown) => {
      if (!this.ended) onError(new ResponseNotStoredError('the response stream was interrupted', { cause }));
      return response;
    };
    // A disconnect stops a piped stream. A handler that has not begun its response can still finish.
    response.once('close', () => this.started && interrupted());
    this.replace({
      headersSent: false,
      writableEnded: false,
      flushHeaders: () => append([]),
      destroy: interrupted,
      writeHead: (status: number, ...rest: unknown[]) => {
        response.statusCode = status;
        setHeaders(response, rest.find((argument) => typeof argument === 'object') as OutgoingHttpHeaders | undefined);
        this.started = true;
        return Object.assign(response, { headersSent: true });
      },
      write: (...args: unknown[]) => {
        const accepted = !this.ended && append(args);
        const callback = args.find(isCallback);
        if (callback && accepted) setImmediate(callback);
        return accepted;
      },
      end: (...args: unknown[]) => {
        const callback = args.find(isCallback);
        if (callback) response.once('finish', callback);
        if (!this.ended && append(args)) {
          onEnd({ status: response.statusCode, headers: this.handlerHeaders(), body: Buffer.concat(chunks) });
        }
        this.ended = true;
        return Object.assign(response, { writableEnded: true });
      },
    });
  }

  /** Stops buffering and discards the handler's response. */
  reset(): void {
    // Reverse order lets V8 keep the object's optimized layout.
    for (const [name, descriptor] of [...this.saved].reverse()) {
      if (descriptor) Object.defineProperty(this.response, name, descriptor);
      else Reflect.deleteProperty(this.response, name);
    }
    this.saved.clear();
    if (this.response.headersSent) return;
    for (const name of this.response.getHeaderNames()) this.response.removeHeader(name);
    setHeaders(this.response, this.outerHeaders);
    this.response.statusCode = this.outerStatus;
  }

  /** Sends a response. A handler that is still running can no longer write, and gets no error for trying. */
  send({ status, headers, body }: HttpResponse): void {
    const { response } = this;
    const handlerRunning = this.saved.size > 0 && !this.ended;
    this.reset();
    if (response.headersSent) return; // Other middleware has responded, for example after a timeout.
    setHeaders(response, headers.filter(([name]) => name !== 'transfer-encoding' && name !== 'trailer').flat());
    if (status !== 204 && status !== 304) response.setHeader('content-length', body.length);
    response.sendDate = true; // removeHeader('date') turns it off.
    response.writeHead(status);
    response.end(body);
    if (handlerRunning) {
      const skip = () => response;
      this.replace({ write: () => false, end: skip, writeHead: skip, setHeader: skip, removeHeader: skip });
    }
  }

  private handlerHeaders(): HttpResponse['headers'] {
    const headers: HttpResponse['headers'] = [];
    for (const [name, value = []] of Object.entries(this.response.getHeaders())) {
      if (name in this.outerHeaders && String(value) === String(this.outerHeaders[name])) continue;
      for (const item of Array.isArray(value) ? value : [value]) headers.push([name, String(item)]);
    }
    return headers;
  }

  private replace(properties: Record<string, unknown>): void {
    for (const [name, value] of Object.entries(properties)) {
      this.saved.set(name, Object.getOwnPropertyDescriptor(this.response, name));
      Object.defineProperty(this.response, name, { value, configurable: true, writable: true });
    }
  }
}

const isCallback = (argument: unknown): argument is () => void => typeof argument === 'function';

/** Accepts the forms that writeHead does: an object, or a list of alternating names and values. */
function setHeaders(response: ServerResponse, headers?: Headers | string[]): void {
  if (!Array.isArray(headers)) {
    for (const [name, value] of Object.entries(headers ?? {})) if (value !== undefined) response.setHeader(name, value);
    return;
  }
  const seen = new Set<string>();
  for (let index = 0; index < headers.length; index += 2) {
    const name = headers[index].toLowerCase();
    if (seen.has(name)) response.appendHeader(name, headers[index + 1]);
    else response.setHeader(name, headers[index + 1]);
    seen.add(name);
  }
}
