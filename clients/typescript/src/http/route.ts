// What a route does in both modes: it finds a request's scope, key and fingerprint, and replays.
import type { KeyObject } from 'node:crypto';
import type { Pool } from 'pg';
import { isFinished, unfinishedError } from '../core/result.js';
import type { Row } from '../database/columns.js';
import { originalPool } from '../database/shared-transaction/pool.js';
import { Key } from '../database/statements.js';
import type { Log } from '../support/warnings.js';
import { acceptable } from './encoding.js';
import type { Report } from './events.js';
import { type Fingerprint, secretOf, withSecret } from './fingerprint/request.js';
import { addKeySource, checkKey, KEY_HEADER, parseKey, SAFE_METHODS } from './key.js';
import { checkOptions, DEFAULT_OPERATION, MAX_RESPONSE_BYTES, type RouteOptions, scopeName } from './options.js';
import type { HttpResponse } from './response.js';
import { toReplay } from './stored.js';
import { Binding } from './transaction-of.js';

/** What an adapter provides for one request. `request` is the argument of `scope`, `transactionOf` and `attemptOf`. */
export interface Incoming<Request> {
  readonly request: Request;
  readonly method: string;
  /** The framework's log. */
  readonly log?: Log;
  /** `name` is in lower case. */
  header(name: string): string | undefined;
  fingerprint(maxRequestBytes?: number): Promise<Fingerprint>;
}

export abstract class Route<Request extends object> {
  // Fastify's request refers to this object. Logging it must not show the options, which can include a secret.
  readonly #options: RouteOptions<Request>;
  readonly #secret?: KeyObject;

  constructor(options: RouteOptions<Request>) {
    checkOptions(options);
    addKeySource(options);
    this.#secret = secretOf(options);
    this.#options = options;
  }

  get options(): RouteOptions<Request> {
    return this.#options;
  }

  protected get pool(): Pool {
    return originalPool(this.options.pool);
  }

  logOf({ log }: Incoming<Request>): Log {
    return this.options.log ?? log ?? console.error;
  }

  /** Makes `transactionOf` return the pool, for a request that has no transaction. */
  protected bindPool(incoming: Incoming<Request>): void {
    new Binding(incoming.request, this.pool, this.logOf(incoming));
  }

  /** Returns false if it is known, without calling `keyFrom`, that the request runs without a key. */
  protected mayNeedKey(incoming: Incoming<Request>): boolean {
    if (SAFE_METHODS.has(incoming.method)) return false;
    return Boolean(this.options.required || this.options.keyFrom) || this.keyHeaderOf(incoming) !== undefined;
  }

  /**
   * Returns the request's scope and key, and tells `report`. Without a key, `scope` is called only with `needsScope`.
   * Throws `InvalidKeyError`, but only after `scope`, because `UNPROTECTED` also ignores an invalid key.
   */
  protected async identify(
    incoming: Incoming<Request>,
    report: Report,
    needsScope = false,
  ): Promise<{ scope?: string; key?: Key }> {
    const { options } = this;
    const { keyFrom, required, schema, operation = DEFAULT_OPERATION } = options;
    const mayNeed = this.mayNeedKey(incoming);
    const sent = !mayNeed ? undefined : keyFrom ? await options.keyFrom!(incoming.request) : this.keyHeaderOf(incoming);
    const needsKey = sent != null || (mayNeed && required);
    if (!needsKey && !needsScope) return {};
    report.expect(sent != null);
    const scope = scopeName(await options.scope(incoming.request), options);
    if (scope === undefined) report.expect(false);
    if (scope === undefined || !needsKey) return { scope };
    report.scope = scope;
    report.key = keyFrom ? checkKey(sent) : parseKey(sent, options.keyHeader);
    return { scope, key: new Key(schema, scope, operation, report.key) };
  }

  protected async fingerprint(incoming: Incoming<Request>): Promise<Fingerprint> {
    return withSecret(await incoming.fingerprint(this.options.maxRequestBytes), this.#secret);
  }

  /** Returns the response for the row of a key that this request has not acquired. Throws if the key has none. */
  protected async replay(incoming: Incoming<Request>, row: Row, report: Report): Promise<HttpResponse> {
    if (!isFinished(row)) throw unfinishedError(row);
    const { maxResponseBytes = MAX_RESPONSE_BYTES } = this.options;
    const response = toReplay(Number(row.status), row.response as string | null);
    const accepted = await acceptable(response, incoming.header('accept-encoding'), maxResponseBytes);
    report.sendReplay(accepted);
    return accepted;
  }

  private keyHeaderOf(incoming: Incoming<Request>): string | undefined {
    return incoming.header((this.options.keyHeader ?? KEY_HEADER).toLowerCase());
  }
}
