/** @typedef {{ state: 'done' | 'pending' | 'unknown' | 'expired', sent: unknown, status?: number, text?: string }} Result */
/** @typedef {{ headers?: Record<string, string>, tries?: number, timeoutMs?: number, maxAgeMs?: number }} Options */

const RETRIED = ['idempotency_in_progress', 'idempotency_unavailable', 'idempotency_not_performed'];
/** @type {Map<string, Promise<Result>>} */
const running = new Map();

/**
 * POSTs `body` as JSON, with one key per user and intent until the response is final. If an earlier request of this
 * intent is unfinished, sends that one instead. `maxAgeMs` must be less than the server's retention.
 * @type {(user: string, intent: string, url: string, body: unknown, options?: Options) => Promise<Result>}
 */
export function sendOnce(user, intent, url, body, options = {}) {
  if (!user) throw new TypeError('sendOnce needs the ID of the signed-in user');
  const name = `send-once:${user}:${intent}`;
  const result = running.get(name) ?? send(name, url, body, options).finally(() => running.delete(name));
  running.set(name, result);
  return result;
}

/** @type {(name: string, url: string, body: unknown, options: Options) => Promise<Result>} */
async function send(name, url, body, { headers, tries = 5, timeoutMs = 10_000, maxAgeMs = 12 * 3_600_000 }) {
  const stored = localStorage.getItem(name);
  const pending = stored ? { ...JSON.parse(stored), resent: true } : { key: crypto.randomUUID(), url, sent: body, since: Date.now() };
  const record = JSON.stringify(pending);
  localStorage.setItem(name, record); // Before the first byte is sent.
  const { key, url: target, sent, since } = JSON.parse(record);
  const forget = () => localStorage.getItem(name)?.includes(key) && localStorage.removeItem(name);
  let mayHaveRun = stored !== null;
  for (let n = 0; n < tries; n++) {
    if (n) await new Promise((resume) => setTimeout(resume, Math.random() * 500 * 2 ** n));
    if (Date.now() - since > maxAgeMs) return forget(), { state: 'expired', sent };
    let status = 504, text = '', replayed = false, code = ''; // No response counts as a gateway timeout.
    try {
      const response = await fetch(target, {
        method: 'POST', body: JSON.stringify(sent), redirect: 'manual', signal: AbortSignal.timeout(timeoutMs),
        headers: { ...headers, 'content-type': 'application/json', 'idempotency-key': key },
      });
      [text, status, replayed] = [await response.text(), response.status, response.headers.get('idempotent-replayed') === 'true'];
      code = String(JSON.parse(text).error.code).match(/^idempotency_.*/)?.[0] ?? '';
    } catch { /* There is no response, or it has no error code. */ }
    if (code ? RETRIED.includes(code) : !replayed && (status >= 500 || status === 408 || status === 429)) {
      mayHaveRun ||= status !== 429;
      continue;
    }
    mayHaveRun ||= localStorage.getItem(name) !== record; // Another tab has sent it too.
    // A 4xx that is not a replay, such as that of an expired session, says nothing about earlier requests.
    const isFinal = !code && status >= 200 && (status < 300 || (status < 500 && (replayed || !mayHaveRun)));
    if (isFinal) forget();
    return { state: isFinal ? 'done' : 'unknown', sent, status, text };
  }
  return { state: 'pending', sent };
}
