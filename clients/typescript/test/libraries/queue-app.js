// The application of queue.test.js. Each argument after the connection is the fault of a request with a fixed key.
import { makeWorkerUtils } from 'graphile-worker';
import pg from 'pg';
import { afterCommit, transactionalPool } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';

const [connection, ...faults] = process.argv.slice(2);
const pool = transactionalPool(new pg.Pool({ ...JSON.parse(connection), application_name: 'queue_app' }));
const queue = await makeWorkerUtils({ pgPool: pool });

const order = idempotency({ pool, mode: 'transaction', scope: () => 'ada' })(async (request) => {
  const fault = request.headers.get('fault');
  const reach = (point) => point === fault && process.kill(process.pid, 'SIGKILL');
  afterCommit(request, () => reach('kill after the commit'));
  await pool.query("SELECT place('ada', 'book')");
  await queue.addJob('receipt', { item: 'book' });
  reach('kill before the commit');
  if (fault === 'error') throw new Error('the handler failed');
  return new Response(null, { status: 201 });
});

for (const fault of faults) {
  const request = new Request('http://localhost/', { method: 'POST', headers: { 'idempotency-key': 'k', fault } });
  await order(request).then(
    ({ status, headers }) => console.log(`${status} ${headers.has('idempotent-replayed')}`),
    (error) => console.log(error.cause.message),
  );
}
await queue.release();
await pool.end();
