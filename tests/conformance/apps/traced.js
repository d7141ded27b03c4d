// The headers that traced.py describes, for Node.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

const running = new Set();
const disconnects = new WeakMap();
const finish = (name) => running.delete(name) && console.log(`finished ${name}`);
// A framework may abandon a request without any event. Nothing can act on a request that has been collected.
const abandoned = new FinalizationRegistry(finish);
let collector;

function collect() {
  if (!running.size) return;
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
  collector.refresh();
}

function trace(request, response) {
  const name = request.headers['x-trace'];
  if (!name) return;
  running.add(name);
  abandoned.register(request, name);
  (collector ??= setTimeout(collect, 200).unref()).refresh();
  if (request.headers['x-gate']) disconnects.set(request, new Promise((resolve) => response.once('close', resolve)));
  const end = response.end;
  response.end = (...values) => {
    finish(name);
    return end.apply(response, values);
  };
  console.log(`arrived ${name}`);
}

export const traced = (server) => server.prependListener('request', trace);

/** Returns a promise if middleware must wait before it passes on this request of Node's. */
export const gateOf = (request) => disconnects.get(request);
