// Runs clients/sql_cases.json, which the Python package's scanner passes too.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { accessOf, mayWriteUntagged, releasesSessionLock, takesSessionLock } from '../dist/database/sql-text/access.js';
import { parse } from '../dist/database/sql-text/commands.js';

const { cases } = JSON.parse(readFileSync(new URL('../../sql_cases.json', import.meta.url), 'utf8'));
const CONTROL = {
  commit: 'end',
  rollback: 'end',
  ends: 'end',
  savepoint: 'savepoint',
  release: 'release',
  'rollback to': 'rollback to',
};
const OMITTED = {
  control: [],
  may_write: false,
  takes_session_lock: false,
  releases_session_lock: false,
  settings: [],
};

for (const { sql, ...expected } of cases) {
  test(JSON.stringify(sql), () => {
    const commands = parse(sql);
    const decidesWrites = !expected.takes_session_lock && !expected.releases_session_lock;
    const found = {
      control: commands.flatMap(({ kind }) => CONTROL[kind] ?? []),
      may_write: decidesWrites && (accessOf(sql).writes || mayWriteUntagged(sql)),
      takes_session_lock: takesSessionLock(sql),
      releases_session_lock: releasesSessionLock(sql),
      settings: commands.flatMap(({ assignments = [] }) => assignments.map(({ name, isLocal }) => [name, isLocal])),
    };
    assert.deepEqual(found, { ...OMITTED, ...expected });
  });
}
