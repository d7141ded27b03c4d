// Loads the package again, as a bundler or pnpm does.
import { createRequire } from 'node:module';
import { dirname } from 'node:path';

const require = createRequire(import.meta.url);
const dist = dirname(require.resolve('pg-idempotency'));

/** Returns a new copy of each entry point, such as '' or '/fetch'. They belong together. */
export function loadCopy(...entries) {
  for (const path of Object.keys(require.cache)) if (path.startsWith(dist)) delete require.cache[path];
  return entries.map((entry) => require(`pg-idempotency${entry}`));
}
