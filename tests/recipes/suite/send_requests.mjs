// Usage: node send_requests.mjs LIBRARY SETTINGS REQUESTS, in a directory that has the libraries of package.json.
// SETTINGS is code that defines `api`. REQUESTS is a JSON array of [method, url, timeout in milliseconds, body],
// where the body is 'json' or a name in BODIES.
// Prints the last status, or null, and the pauses in seconds for each request. The pauses take no time.
import { createRequire } from 'node:module';
import { Readable } from 'node:stream';
import { pathToFileURL } from 'node:url';

const [library, settings, requests] = process.argv.slice(2);
const require = createRequire(`${process.cwd()}/`);
const load = async (name) => (await import(pathToFileURL(require.resolve(name)).href)).default;
const modules = { [library]: await load(library) };
if (library === 'axios') modules.axiosRetry = (await load('axios-retry')).default;

const ROWS = [Buffer.from('lamp\n'), Buffer.from('desk\n')];
const BODIES = {
  blob: () => new Blob(ROWS),
  stream: () => Readable.from(ROWS),
  web_stream: () => new Blob(ROWS).stream(),
  iterator: () => ROWS.values(),
  async *generator() {
    yield* ROWS;
  },
  async *broken_download() {
    yield ROWS[0];
    throw Object.assign(new Error('aborted'), { code: 'ECONNRESET' });
  },
  form() {
    const form = new FormData();
    form.set('file', new Blob(ROWS), 'rows.csv');
    return form;
  },
  // axios creates this kind of form in postForm.
  form_package() {
    const form = new (require('form-data'))();
    form.append('file', Buffer.concat(ROWS), 'rows.csv');
    return form;
  },
};

const { setTimeout: startTimer } = globalThis;
let pauses;
globalThis.setTimeout = (callback, delay, ...rest) => {
  // Shorter and longer timers are the timeouts of a request. Node's fetch has timers too.
  const isPause = delay >= 100 && delay < 20_000 && new Error().stack.split('\n')[2].includes('/node_modules/');
  if (isPause) pauses.push(delay / 1000);
  return startTimer(callback, isPause ? 0 : delay, ...rest);
};

const results = [];
for (const [method, url, timeout, kind] of JSON.parse(requests)) {
  pauses = [];
  const code = `${settings.replace('30_000', timeout)}; return api`;
  const api = new Function(...Object.keys(modules), code)(...Object.values(modules));
  const option = library === 'axios' ? 'data' : kind === 'json' ? 'json' : 'body';
  const body = { [option]: kind === 'json' ? { item: 1 } : BODIES[kind]() };
  const options = { method, headers: { 'Idempotency-Key': 'k' }, ...body };
  const response = await api(url, options).catch((error) => error.response);
  results.push([response?.status ?? response?.statusCode ?? null, pauses]);
}
console.log(JSON.stringify(results));
