// Copies the manual into the package, whose messages name its pages. clients/python/hatch_build.py does the same,
// because neither build can rely on the other's language. tests/conformance/test_installed_manual.py compares them.
import { spawnSync } from 'node:child_process';
import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';

const SOURCES = ['docs', 'examples', 'CHANGELOG.md'];
const COPIED_FILE = /\.(ini|json|md|mjs|py|rs|sql|svg|toml|ts|txt|yml)$/;
// What running an example leaves in its folder.
const SKIPPED = /^(\..*|dist|node_modules|package-lock\.json|site-packages|target)$/;
// Matches code as well as links, so that text in code that resembles a link is consumed first.
const CODE_OR_LINK = /^ *(`{3,}).*?^ *\1 *$|`[^`\n]*`|\[((?:[^[\]]|\[[^\]]*\])*)\]\(([^)\s#:]+)(?:#[^)\s]*)?\)/gms;

/**
 * @param {string} root
 * @param {string} name
 * @returns {string[]}
 */
function filesIn(root, name) {
  const path = join(root, name);
  if (SKIPPED.test(posix.basename(name)) || !existsSync(path)) return [];
  const entry = lstatSync(path);
  if (entry.isDirectory()) return readdirSync(path).flatMap((child) => filesIn(root, `${name}/${child}`));
  return entry.isFile() && COPIED_FILE.test(name) ? [name] : [];
}

/**
 * In a checkout, returns only the tracked files, because someone who runs an example may have added a secret to it.
 * @param {string} root
 */
function sourcesIn(root) {
  if (!existsSync(join(root, '.git'))) return SOURCES;
  const { stdout } = spawnSync('git', ['ls-files', '-z', '--', ...SOURCES], { cwd: root, encoding: 'utf8' });
  if (stdout) return stdout.split('\0').slice(0, -1);
  console.warn(`git ls-files failed in ${root}, so the package will also contain untracked files of docs and examples`);
  return SOURCES;
}

/**
 * Replaces each link that would leave the package with its text and its path in the repository.
 * @param {string} name
 * @param {string} page
 */
const withoutOutsideLinks = (name, page) =>
  page.replace(CODE_OR_LINK, (whole, _fence, text, path) => {
    if (!path) return whole;
    const target = posix.join(posix.dirname(name), path);
    return SOURCES.includes(target.split('/')[0]) ? whole : `${text} (\`${target}\` in the repository)`;
  });

/**
 * @param {string} root The repository.
 * @param {string} destination
 */
export function copyManual(root, destination) {
  if (!existsSync(join(root, 'docs'))) console.warn(`${root} has no folder docs, so the package will lack the manual`);
  for (const name of sourcesIn(root).flatMap((source) => filesIn(root, source))) {
    const content = readFileSync(join(root, name));
    mkdirSync(dirname(join(destination, name)), { recursive: true });
    writeFileSync(join(destination, name), name.endsWith('.md') ? withoutOutsideLinks(name, `${content}`) : content);
  }
}
