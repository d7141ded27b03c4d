// Runs the examples of docs/typescript.md.
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Searches upward, because `make test` runs these tests in a copy of the package, below the repository's root. */
function findPage(directory) {
  const path = join(directory, 'docs/typescript.md');
  return existsSync(path) || directory === dirname(directory) ? path : findPage(dirname(directory));
}

const page = readFileSync(findPage(dirname(fileURLToPath(import.meta.url))), 'utf8');

/** Returns the first code block after the heading. */
export const codeBlock = (heading) => new RegExp(`^#+ ${heading}$.*?^\`\`\`js\n(.*?)^\`\`\``, 'ms').exec(page)[1];

/** Runs the code as the body of an async function, with the given variables. */
export const runCode = (code, variables) =>
  new Function(...Object.keys(variables), `return (async () => {${code}\n})()`)(...Object.values(variables));
