// Fingerprints are stored, so they must equal those of every earlier release. These tests need no database.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { mock, test } from 'node:test';
import { Busboy } from '@fastify/busboy';
import { fingerprint, observeBody } from 'pg-idempotency/http';
import { cases, generator } from '../support/random.js';
import * as reference from './reference.js';

const { below, pick, list } = generator();
const MULTIPART = 'multipart/form-data; boundary=b';

async function compute(type, body, url = '/', cut = below(body.length + 1)) {
  const headers = { 'content-type': type, 'idempotency-key': 'k' };
  // The buffer is sized by this header, which a platform may have left unchanged after decoding the body.
  if (body.length) headers['content-length'] = String(pick([0, body.length, below(2 * body.length)]));
  const request = Object.assign(Readable.from([body.subarray(0, cut), body.subarray(cut)]), { headers, url });
  observeBody(request);
  await finished(request.resume());
  return fingerprint(request);
}

async function checkJson(body) {
  const expected = reference.json(body);
  assert.equal((await compute('application/json', body)).body, expected, body.toString().slice(0, 500));
  return expected.startsWith('json');
}

const CHARACTERS = [
  ...'aab !#:{[,/\x7fé\u2028\uffff😀',
  ...'" \\ / b f n r t u0000 u0022 u005C u0061 u000a uD83D ude00'.split(' ').map((escape) => `\\${escape}`),
];
const SCALARS = 'true false null 0 -0 10 1.50 1e999 -2.5E-07 1E+2'.split(' ').concat('9'.repeat(80));
const space = () => pick(['', '', '', ' ', '\r\n\t']);
const string = () => `"${list(3, () => pick(CHARACTERS)).join('')}"`;
function value(depth) {
  const kind = below(depth ? 5 : 2);
  if (kind < 2) return space() + (kind ? string() : pick(SCALARS)) + space();
  if (kind === 2) return `[${list(4, () => value(depth - 1))}${space()}]`;
  return `{${list(7, () => `${space()}${string()}${space()}:${value(depth - 1)}`)}${space()}}`;
}

test('generated JSON', async () => {
  for (let index = 0; index < cases(1500); index++) assert(await checkJson(Buffer.from(value(3))));
});

test('damaged JSON', async () => {
  for (let index = 0; index < cases(4000); index++) {
    const bytes = [...Buffer.from(value(2))];
    bytes.splice(
      below(bytes.length + 1),
      below(3),
      ...list(2, () => pick(Buffer.from('{}[]",:\\u0e.-+ t\0\n\xff', 'latin1'))),
    );
    await checkJson(Buffer.from(bytes));
  }
  for (const text of [
    '',
    ' ',
    '\ufeff1',
    '"\\u12',
    '"\\',
    '-',
    '01',
    '[1,]',
    '{"a":1,}',
    '{"a"}',
    '1 2',
    'nul',
    '{'.repeat(99),
  ]) {
    assert(!(await checkJson(Buffer.from(text))));
  }
});

test('the depth limit, also in a member that a duplicate overrides', async () => {
  for (const depth of [198, 199, 200, 201, 202, 300]) {
    for (const [open, close] of [
      ['[', ']'],
      ['{"b":1,"a":', '}'],
    ]) {
      for (const inner of ['1', '"s"', '[]', '{}', '{"b":1,"a":2}']) {
        const deep = open.repeat(depth) + inner + close.repeat(depth);
        for (const text of [deep, `{"a":${deep},"a":1}`, `{"a":1,"a":${deep}}`]) await checkJson(Buffer.from(text));
      }
    }
  }
});

test('JSON that takes many steps', async () => {
  const members = Array.from({ length: 20_000 }, () => `"${below(15_000)}":${value(1)}`);
  assert(await checkJson(Buffer.from(`{${members},"":"${'é\\n😀'.repeat(50_000)}"}`)));
});

test('forms, queries and paths', async () => {
  const piece = () => pick([...'aab&&==+%-~/ \xff\0', '%41', '%2b', '%26', '%3D', '%f', '%FF', '%g0']);
  for (let index = 0; index < cases(2000); index++) {
    const text = list(index % 1000 ? 20 : 200_000, piece).join('');
    const [body, form] = [Buffer.from(text, 'latin1'), reference.form(Buffer.from(text, 'latin1'))];
    const computed = await compute('application/x-www-form-urlencoded', body, `/${text}?${text}`);
    assert.deepEqual(computed, { method: '', path: reference.requote(`/${text}`), query: form, body: form }, text);
  }
});

test('multipart forms, whole and truncated', async () => {
  const file = () => pick(['', '', '; filename=""', '; filename="d/é.png"\r\nContent-Type: image/png', '; filename=a']);
  const header = () => pick(['', '', 'constructor: x\r\n', '__proto__: x\r\n']);
  const content = () => pick(['', 'x', '\r\n--', 'y'.repeat(40_000)]);
  const part = () =>
    `--b\r\n${header()}Content-Disposition: form-data; name="${pick(['a', 'a b', 'a-', 'é', ''])}"${file()}\r\n\r\n${content()}\r\n`;
  for (let index = 0; index < cases(300); index++) {
    const whole = Buffer.from(`${part()}${list(5, part).join('')}--b--\r\n${pick(['', 'epilogue'])}`);
    assert.equal((await compute(MULTIPART, whole)).body, await reference.multipart(whole, MULTIPART));
    await compute(MULTIPART, whole.subarray(0, below(whole.length))).catch((error) =>
      assert.equal(error.httpStatus, 400),
    );
  }
});

test('an exception in the multipart parser is a 400', async () => {
  const write = mock.method(Busboy.prototype, '_write', () => assert.fail('a fault in the parser'));
  await assert.rejects(compute(MULTIPART, Buffer.from('--b\r\n')), { httpStatus: 400 });
  write.mock.restore();
});

test('a large body needs at most ten times its size plus 16 MiB, and little heap', () => {
  const mebibytes = process.env.LONG === '1' ? 16 : 4;
  // A small young generation keeps the timing of garbage collection from dominating the measurement.
  const heapLimits = ['--max-old-space-size=64', '--max-semi-space-size=4'];
  const command = [...heapLimits, `${import.meta.dirname}/large.js`, String(mebibytes)];
  for (const line of execFileSync(process.execPath, command, { encoding: 'utf8' }).trim().split('\n')) {
    const { kind, addedMiB } = JSON.parse(line);
    assert(kind !== 'bytes' && addedMiB <= 10 * mebibytes + 16, line);
  }
});
