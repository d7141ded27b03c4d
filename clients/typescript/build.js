// Builds the package into ./dist. The code is compiled once, to CommonJS, and the ES modules re-export it, so that an
// application that loads both forms has one copy of the package's state and classes.
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename } from 'node:path';
import { fileURLToPath } from 'node:url';

/** @param {string} path */
const source = (path) => fileURLToPath(new URL(path, import.meta.url));

rmSync('dist', { recursive: true, force: true });
const tsc = createRequire(import.meta.url).resolve('typescript/bin/tsc');
execFileSync(process.execPath, [tsc, '--project', source('.'), '--outDir', 'dist'], { stdio: 'inherit' });
writeFileSync('dist/package.json', '{ "type": "commonjs" }\n');

for (const entry of Object.values(JSON.parse(readFileSync('package.json', 'utf8')).exports)) {
  if (!entry.import) continue;
  const text = `export * from './${basename(entry.default)}';\n`;
  writeFileSync(entry.import, text);
  writeFileSync(entry.import.replace(/mjs$/, 'd.mts'), text);
}

copyFileSync(source('../../sql/hosted/idempotency.sql'), 'dist/idempotency.sql');
copyFileSync(source('src/install.sql'), 'dist/install.sql');
copyFileSync(source('../../LICENSE'), 'dist/LICENSE');
