// Builds the package into ./dist. The code is compiled once, to CommonJS, and the ES modules re-export it, so that an
// application that loads both forms has one copy of the package's state and classes.
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename } from 'node:path';
import { fileURLToPath } from 'node:url';
import { copyManual } from './copy-manual.js';

/** @param {string} path */
const source = (path) => fileURLToPath(new URL(path, import.meta.url));

rmSync('dist', { recursive: true, force: true });
// This is TypeScript 7. The name `typescript` is version 6, whose JavaScript API the linters need.
const tsc = fileURLToPath(new URL('bin/tsc', import.meta.resolve('@typescript/native/package.json')));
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
copyManual(source('../..'), 'dist');

// For a Git URL, a package manager builds the repository's root in one of these temporary folders, and always packs its
// README.md, which is the extension's. In any other folder, that file is part of someone's checkout, and must stay.
const TEMPORARY_CLONES = [
  /\/_cacache\/tmp\/git-clone\w{6}$/, // npm
  /\/tmp\/_tmp_\d+_\w+$/, // pnpm 10
  /\/\.tmp\w{6}$/, // pnpm 12
  /\/\.tmp\/[\w.]+\.prepare$/, // Yarn 1
  /\/xfs-[\da-f]{8}$/, // Yarn 4
];
if (TEMPORARY_CLONES.some((pattern) => pattern.test(process.cwd().replaceAll('\\', '/')))) {
  // pnpm can link the file to its store, so it is replaced instead of overwritten.
  rmSync('README.md', { force: true });
  copyFileSync(source('README.md'), 'README.md');
}
