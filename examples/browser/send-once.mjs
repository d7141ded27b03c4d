/**
 * @typedef {{ sent: unknown, status?: number, text?: string }} Details
 * @typedef {Details & ({ state: 'done' | 'pending' | 'unknown' } | { state: 'unconfirmed', startOver(): void })} Result
 * @typedef {{ key: string, since: number, resent?: boolean, unconfirmed?: boolean }} Entry
 */

/**
 * @typedef {object} Options
 * @property {Record<string, string>} [headers] Further headers, such as a CSRF token. They are not stored.
 * @property {number} [tries] The number of requests per call, with a random, growing pause between them. Default: 5.
 * @property {number} [timeoutMs] The time limit of each request, and of the wait after a 429. Default: 10 seconds.
 * @property {number} [maxAgeMs] How long a key may be sent. It must be less than the operation's retention.
 *   Default: 12 hours.
 */

const RETRIED = [
  'idempotency_in_progress', 'idempotency_unavailable', 'idempotency_not_performed', 'idempotency_outcome_unknown',
];
const KEY_IS_SPENT = ['idempotency_request_mismatch', 'idempotency_gone', 'idempotency_abandoned'];
/** @type {Map<string, { url: string, json?: string, result: Promise<Result> }>} */
const running = new Map();

/**
 * POSTs `body` as JSON, with one key per user and intent until the response is final. A changed body is sent with the
 * same key, so the server runs it only if no earlier request has.
 * @type {(user: string, intent: string, url: string, body: unknown, options?: Options) => Promise<Result>}
 */
export function sendOnce(user, intent, url, body, options = {}) {
  if (!user) throw new TypeError('sendOnce needs the ID of the signed-in user');
  const name = `send-once:${user}:${intent}`;
  const json = JSON.stringify(body);
  const other = running.get(name);
  if (!other) {
    const result = send(name, url, json, options).finally(() => running.delete(name));
    running.set(name, { url, json, result });
    return result;
  }
  if (other.url === url && other.json === json) return other.result;
  // This may be an edit of the running request, so if that succeeds, only the user can decide to send both.
  const sent = json && JSON.parse(json);
  return other.result.then(({ state, status = 0 }) =>
    state === 'done' && status < 300
      ? { state: 'unconfirmed', sent, startOver() {} }
      : sendOnce(user, intent, url, sent, options));
}

/** @type {(name: string, url: string, body: string | undefined, options: Options) => Promise<Result>} */
async function send(name, url, body, { headers, tries = 5, timeoutMs = 10_000, maxAgeMs = 12 * 3_600_000 }) {
  const sent = body && JSON.parse(body);
  /** @type {() => Entry | null} */
  const stored = () => JSON.parse(localStorage.getItem(name) ?? 'null');
  const earlier = stored();
  const entry = earlier ? { ...earlier, resent: true } : { key: crypto.randomUUID(), since: Date.now() };
  localStorage.setItem(name, JSON.stringify(entry)); // Before the first byte is sent.

  // Another tab can replace the entry at any time, and its key must survive.
  const ownEntry = () => (stored()?.key === entry.key ? stored() : null);
  const forget = () => void (ownEntry() && localStorage.removeItem(name));
  /** @type {(response?: { status: number, text: string }) => Result} */
  const unconfirmed = (response) => {
    if (ownEntry() || !stored()) localStorage.setItem(name, JSON.stringify({ ...entry, unconfirmed: true }));
    return { state: 'unconfirmed', sent, ...response, startOver: forget };
  };

  let mayHaveRun = earlier !== null, waitMs = 0;
  for (let n = 0; n < tries && waitMs <= timeoutMs; n++) {
    if (n) await new Promise((resume) => setTimeout(resume, waitMs + Math.random() * 500 * 2 ** n));
    if (ownEntry()?.unconfirmed || Date.now() - entry.since > maxAgeMs) return unconfirmed();
    const { status, text, replayed, code, retryAfter } =
      await post(url, body, { ...headers, 'idempotency-key': entry.key }, timeoutMs);
    const isFinalFailure = status >= 500 && (replayed || code === 'idempotency_outcome_unknown');
    if (isFinalFailure || KEY_IS_SPENT.includes(code)) return unconfirmed({ status, text });
    if (code ? RETRIED.includes(code) : !replayed && (status >= 500 || status === 408 || status === 429)) {
      mayHaveRun ||= status !== 429;
      waitMs = status === 429 ? millisecondsUntil(retryAfter) : 0;
      continue;
    }
    mayHaveRun ||= localStorage.getItem(name) !== JSON.stringify(entry); // Another tab has sent the key too.
    // A 4xx that is not a replay, such as that of an expired session, says nothing about earlier requests.
    const isFinal = !code && status >= 200 && (status < 300 || replayed || !mayHaveRun);
    if (isFinal) forget();
    return { state: isFinal ? 'done' : 'unknown', sent, status, text };
  }
  return { state: 'pending', sent };
}

/**
 * Sends one request. `code` is the reason of an error from the idempotency package, or empty.
 * @type {(url: string, body: string | undefined, headers: Record<string, string>, timeoutMs: number) =>
 *   Promise<{ status: number, text: string, replayed: boolean, code: string, retryAfter: string }>}
 */
async function post(url, body, headers, timeoutMs) {
  let status = 504, text = '', replayed = false, code = '', retryAfter = ''; // No response counts as a gateway timeout.
  try {
    const response = await fetch(url, {
      method: 'POST', body, redirect: 'manual', signal: AbortSignal.timeout(timeoutMs),
      headers: body ? { ...headers, 'content-type': 'application/json' } : headers, // Fastify rejects empty JSON.
    });
    [text, status, replayed] = [await response.text(), response.status, response.headers.get('idempotent-replayed') === 'true'];
    retryAfter = response.headers.get('retry-after') ?? '';
    code = String(JSON.parse(text).error.code).match(/^idempotency_.*/)?.[0] ?? '';
  } catch { /* There is no response, or it has no error code. */ }
  return { status, text, replayed, code, retryAfter };
}

/**
 * Parses `Retry-After`, which is a number of seconds or a date.
 * @type {(retryAfter: string) => number}
 */
function millisecondsUntil(retryAfter) {
  return Math.max(0, Number(retryAfter) * 1000 || Date.parse(retryAfter) - Date.now() || 0);
}
