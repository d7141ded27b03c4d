// Reports the outcome of each request with a key to the option `onOutcome`.
import { GoneError } from '../database/errors.js';
import { classify } from '../database/server-errors.js';
import { ignore, type Log } from '../support/warnings.js';
import type { OutcomeEvent, RequestOutcome, RouteSettings } from './options.js';
import type { HttpResponse } from './response.js';
import { isServerError } from './status.js';

const BY_REASON: Record<string, RequestOutcome | undefined> = {
  idempotency_in_progress: 'in_progress',
  idempotency_request_mismatch: 'mismatch',
  idempotency_gone: 'gone',
  idempotency_abandoned: 'gone',
  idempotency_outcome_unknown: 'unknown',
};
const GONE = new GoneError();

/** One request's report. Only its first outcome counts, and only after `expect`. */
export class Report {
  scope: string | null = null;
  key: string | null = null;
  /** Set once the handler has started, after which an error may be its own. */
  hasRun = false;
  #onOutcome?: (event: OutcomeEvent) => unknown;
  readonly #options: RouteSettings<never>;

  constructor(
    options: RouteSettings<never>,
    private readonly log: Log,
  ) {
    this.#options = options;
  }

  get isExpected(): boolean {
    return this.#onOutcome !== undefined;
  }

  /** Notes whether the request is protected and carries a key. */
  expect(hasKey: boolean): void {
    this.#onOutcome = hasKey ? this.#options.onOutcome : undefined;
  }

  /** Calls `onOutcome`, at most once. Never throws, and does not wait for the callback. */
  send(outcome: RequestOutcome): void {
    const onOutcome = this.#onOutcome;
    if (!onOutcome) return;
    this.#onOutcome = undefined;
    const { operation, mode } = this.#options;
    const call = async () => onOutcome({ outcome, operation, scope: this.scope, key: this.key, mode: mode! });
    call().catch(this.log).catch(ignore); // The application's log function has failed too.
  }

  /** Reports a replay, or `gone` if the stored response is the marker of one that was not kept. */
  sendReplay({ status, body }: HttpResponse): void {
    this.send(status === GONE.httpStatus && body.includes(`"${GONE.reason}"`) ? 'gone' : 'replayed');
  }

  /** Reports the outcome for an error that kept the handler from running. */
  sendError(error: unknown): void {
    const { reason = '', httpStatus = 500 } = classify(error) ?? {};
    this.send(BY_REASON[reason] ?? (isServerError(httpStatus) ? 'failed' : 'rejected'));
  }
}
