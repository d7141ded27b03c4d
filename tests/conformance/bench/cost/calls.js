// The TypeScript worker, on a node-postgres pool. See processes.py.
import { createInterface } from 'node:readline';
import * as byHand from './by_hand.js';

const { load, pool, row } = byHand;
let request, effects;
const provider = async () => (effects++, { id: 'ch_1' });
const insert = (tx) => row(tx, 'insert', 'lamp');
const order = (tx) => (effects++, insert(tx));

const withPackage = ({ attempt, consume, once }) => ({
  consume: (key) => consume(pool, 'ada', key, request, order),
  once: (key) => once(pool, 'ada', 'http:v1', key, request, order),
  attempt: (key) => attempt(pool, 'ada', 'http:v1', key, request, provider),
  record: (key) => attempt(pool, 'ada', 'http:v1', key, request, provider, { record: insert }),
});
const BY_HAND = {
  consume: (key) => byHand.consume(key, request, order),
  once: (key) => byHand.once(key, request, order),
  attempt: (key) => byHand.attempt(key, request, provider),
  record: (key) => byHand.attempt(key, request, provider, insert),
};
const call = (process.env.BY_HAND ? BY_HAND : withPackage(await load('index')))[process.env.CALL];

for await (const line of createInterface(process.stdin)) {
  effects = 0;
  const value = JSON.parse(line);
  if (Array.isArray(value)) for (const key of value) await call(key);
  else request = value;
  console.log(effects);
}
