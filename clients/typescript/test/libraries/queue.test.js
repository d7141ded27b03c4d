// A job that a handler enqueues with graphile-worker commits together with the handler's row, the key and the response.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Logger, runOnce } from 'graphile-worker';
import { connection, count, name, newPool, select, until } from '../support/database.js';

const APP = fileURLToPath(new URL('queue-app.js', import.meta.url));
const SESSIONS = "SELECT count(*)::int FROM pg_stat_activity WHERE datname = $1 AND application_name = 'queue_app'";

/** Returns the application's output, and the numbers of rows and jobs. `end` is its signal or exit status. */
async function run(faults, end) {
  const options = { encoding: 'utf8', timeout: 300_000 };
  const child = spawnSync(process.execPath, [APP, JSON.stringify(connection), ...faults], options);
  assert.equal(child.signal ?? child.status, end, child.stderr);
  await until(async () => !(await select(SESSIONS, name)));
  return [child.stdout.trim(), await count('ada'), await select('SELECT count(*)::int FROM graphile_worker.jobs')];
}

test('a job is neither lost nor repeated', async () => {
  assert.deepEqual(await run(['error', 'kill before the commit'], 'SIGKILL'), ['the handler failed', 0, 0]);
  assert.deepEqual(await run(['kill after the commit'], 'SIGKILL'), ['', 1, 1]);
  assert.deepEqual(await run(['no fault'], 0), ['201 true', 1, 1]);

  const receipts = [];
  const taskList = { receipt: (payload) => void receipts.push(payload) };
  await runOnce({ pgPool: newPool(), taskList, logger: new Logger(() => () => {}), noHandleSignals: true });
  assert.deepEqual(receipts, [{ item: 'book' }]);
});
