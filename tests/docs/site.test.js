/* global document, getComputedStyle, innerWidth, location */
// Checks the built site in headless Chromium. The tier 'site' runs it in target/site, and sets CHROMIUM and ROOT.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { extname, join } from 'node:path';
import { after, test } from 'node:test';
import { chromium } from 'playwright-core';

const TYPES = { '.css': 'text/css', '.html': 'text/html', '.js': 'text/javascript', '.svg': 'image/svg+xml' };
// Hosts serve a project's site below a path, where absolute links break.
const PREFIX = '/project/';

const server = createServer(async (request, response) => {
  const path = decodeURIComponent(new URL(request.url, base).pathname);
  const body = path.startsWith(PREFIX) && (await readFile(join('html', path.slice(PREFIX.length))).catch(() => false));
  const headers = { 'content-type': TYPES[extname(path)] ?? 'text/plain', 'cache-control': 'max-age=3600' };
  response.writeHead(body ? 200 : 404, headers).end(body || '');
}).listen(0, '127.0.0.1');
await once(server, 'listening');
const base = `http://127.0.0.1:${server.address().port}${PREFIX}`;

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  // A request for another host is reported, but never leaves the machine.
  args: ['--disable-gpu', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
});
after(() => browser.close().finally(() => server.close()));

/** Opens a tab. After the test, asserts that it had no error and requested nothing outside the site. */
async function openTab(t, width) {
  const page = await browser.newPage({ viewport: { width, height: 800 } });
  const problems = [];
  page.setDefaultTimeout(120_000);
  page.on('request', (request) => request.url().startsWith(base) || problems.push(`${request.url()} is requested`));
  page.on('response', (response) => response.ok() || problems.push(`${response.url()} is missing`));
  page.on('pageerror', (error) => problems.push(`${page.url()}: ${error.message}`));
  t.after(async () => {
    await page.close();
    assert.deepEqual(problems, []);
  });
  return page;
}

const read = (path) => readFileSync(join(process.env.ROOT, path), 'utf8');
const manual = readdirSync(join(process.env.ROOT, 'docs')).filter((name) => name.endsWith('.md'));

/** Returns the addresses of a search's results. */
async function search(page, query) {
  await page.goto(`${base}api-python.html`);
  await page.getByPlaceholder('Search').fill(query);
  await page.keyboard.press('Enter');
  await page.getByText(/Search finished|did not match/).waitFor();
  return page.locator('ul.search > li > a').evaluateAll((links) => links.map((link) => link.href));
}

test('every page loads only files of the site, has no broken link, and fits a phone', async (t) => {
  const page = await openTab(t, 360);
  const all = readdirSync('html', { recursive: true }).filter((name) => /^[^_].*\.html$/.test(name));
  // The pages that show one source file differ only in their title and code, so the longest title stands for all.
  const isCode = (name) => /^source\/.*\.\w+\.html$/.test(name);
  const names = [...all.filter((name) => !isCode(name)), all.filter(isCode).sort((a, b) => b.length - a.length)[0]];
  assert.ok(names.includes('reference.html'));
  const tooWide = [];
  const links = new Set();
  for (const name of names) {
    await page.goto(base + name);
    const { overflow, targets } = await page.evaluate(() => ({
      // The theme clips what leaves the article, so the document's own width would not show it.
      overflow: [...document.querySelectorAll('html, article, table')].some(
        (element) => element.getBoundingClientRect().left + element.scrollWidth > innerWidth,
      ),
      targets: [...document.links].filter((link) => link.origin === location.origin).map((link) => link.pathname),
    }));
    if (overflow) tooWide.push(name);
    for (const target of targets) links.add(decodeURIComponent(target));
  }
  assert.deepEqual(tooWide, []);
  assert.deepEqual([...links].filter((path) => !existsSync(join('html', path.replace(PREFIX, '')))), []);
});

test('every mermaid block becomes a diagram', async (t) => {
  const page = await openTab(t, 1280);
  let total = 0;
  for (const name of manual) {
    const blocks = read(`docs/${name}`).match(/^```mermaid$/gm)?.length;
    if (!blocks) continue;
    await page.goto(base + name.replace(/md$/, 'html'));
    await page.locator('.diagram > svg').nth(blocks - 1).waitFor();
    total += blocks;
  }
  assert.ok(total > 0);
});

for (const [query, result] of [
  ['debit_once', 'reference-accounts.html#debit-once'],
  ['set_retention', 'python/pg_idempotency.html#pg_idempotency.set_retention'],
  ['transactionalPool', 'typescript/index.html#ts-index-transactionalpool'],
]) {
  test(`the search finds ${query}`, async (t) => {
    const found = await search(await openTab(t, 1280), query);
    assert.ok(found.slice(0, 5).includes(base + result), found.join('\n'));
  });
}

for (const [query, explanation] of [
  ['409', 'The first request is still running'],
  ['422', 'The key was used for a different request'],
  ['22023', 'The key was used with a different request'],
  ['42501', 'The role has no grant for the scope'],
  ['SQLSTATE 55P03', 'Another transaction or an attempt holds the key'],
]) {
  test(`the search explains ${query}`, async (t) => {
    const page = await openTab(t, 1280);
    await search(page, query);
    const firstResults = page.locator('ul.search > li:nth-child(-n + 5)');
    // Each summary arrives separately.
    const count = await firstResults.count();
    if (count) await firstResults.locator('.context').nth(count - 1).waitFor();
    assert.match((await firstResults.allTextContents()).join('\n'), new RegExp(explanation));
  });
}

test('a specialist page is not in the sidebar, but the landing page and the search lead to it', async (t) => {
  const page = await openTab(t, 1280);
  await page.goto(`${base}index.html`);
  const targets = (area) => page.locator(`${area} a`).evaluateAll((links) => links.map((link) => link.href));
  const [sidebar, article] = [await targets('.sidebar-tree'), await targets('article')];
  assert.ok(!sidebar.includes(`${base}citus.html`));
  const pages = manual.filter((name) => name !== 'index.md').map((name) => base + name.replace(/md$/, 'html'));
  assert.deepEqual(pages.filter((url) => !sidebar.includes(url) && !article.includes(url)), []);
  assert.ok((await search(page, 'coordinator')).some((url) => url.startsWith(`${base}citus.html`)));
});

test('on a desktop, 88 columns of code fit, and a longer line wraps instead of scrolling', async (t) => {
  const page = await openTab(t, 1280);
  await page.goto(`${base}quick-start.html`);
  const [short, full, long] = await page.locator('article pre').first().evaluate((block) =>
    [1, 17, 40].map((words) => {
      block.textContent = `${'word '.repeat(words)}end`;
      return { width: block.scrollWidth, height: block.scrollHeight };
    }),
  );
  assert.deepEqual(full, short);
  assert.equal(long.width, short.width);
});

test('on a phone, code wraps, and only printed output scrolls', async (t) => {
  const page = await openTab(t, 360);
  const scrolling = [];
  for (const name of manual) {
    await page.goto(base + name.replace(/md$/, 'html'));
    const blocks = page.locator('article div:not(.highlight-text, .highlight-mermaid) > .highlight > pre');
    const tooWide = await blocks.evaluateAll((all) =>
      all.filter((block) => block.scrollWidth > block.clientWidth).map((block) => block.textContent.slice(0, 40)),
    );
    scrolling.push(...tooWide.map((start) => `${name}: ${start}`));
  }
  assert.deepEqual(scrolling, []);

  await page.goto(`${base}sql-quick-start.html`);
  const scrolls = (language) =>
    page.locator(`.highlight-${language} pre`).first().evaluate((block) => {
      block.textContent = ' column |'.repeat(20);
      return block.scrollWidth > block.clientWidth;
    });
  assert.deepEqual({ sql: await scrolls('sql'), text: await scrolls('text') }, { sql: false, text: true });
});

test("a phone shows a term's meaning at full width, with its column's heading", async (t) => {
  const page = await openTab(t, 360);
  await page.goto(`${base}concepts.html`);
  const meaning = page.locator('td', { hasText: 'The ID that the client chooses' });
  const { x, width } = await meaning.boundingBox();
  assert.ok(x >= 0 && x + width <= 360 && width > 240, `the meaning is at ${x}, and ${width} wide`);
  assert.match(await meaning.evaluate((cell) => getComputedStyle(cell, '::before').content), /Meaning/);
});

test('a button copies a code block', async (t) => {
  const page = await openTab(t, 1280);
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await page.goto(`${base}index.html`);
  const button = page.locator('.highlight-py button');
  assert.equal(await button.count(), 1);
  await button.click();
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  assert.equal(copied, read('docs/index.md').match(/^```py\n(.*?)\n```$/ms)[1]);
});

test("each of GitHub's alerts becomes a callout", () => {
  const count = (text, pattern) => text.match(pattern)?.length ?? 0;
  const alerts = manual.map((name) => [name, count(read(`docs/${name}`), /^ *> \[!\w+\]$/gm)]);
  const html = (name) => readFileSync(join('html', name.replace(/md$/, 'html')), 'utf8');
  assert.ok(alerts.some(([, number]) => number));
  assert.deepEqual(manual.map((name) => [name, count(html(name), /class="admonition-title"/g)]), alerts);
});

test('the API pages start with the entry point, and show no private name', () => {
  const html = (name) => readFileSync(join('html', name), 'utf8').match(/<article.*<\/article>/s)[0];
  const first = (name) => html(name).match(/<dt class="sig[^>]* id="[\w.]*\.(\w+)"|<h3>(\w+)/).slice(1).join('');
  const starts = {
    'python/pg_idempotency.html': 'once',
    'python/pg_idempotency.django.html': 'idempotent',
    'typescript/index.html': 'once',
    'typescript/fastify.html': 'idempotency',
    'typescript/nestjs.html': 'idempotency',
  };
  const pages = readdirSync('html', { recursive: true }).filter((name) => /^(python|typescript)\/./.test(name));
  const isPrivate = /(?<=pg_idempotency[\w.]*\.|>)_[a-z][\w.]*|\bsrc\/[\w/.]+/g;
  const privateNames = pages.flatMap((name) => html(name).match(isPrivate) ?? []);
  assert.deepEqual(
    { starts: Object.fromEntries(Object.keys(starts).map((name) => [name, first(name)])), privateNames },
    { starts, privateNames: [] },
  );
});

test("a heading has GitHub's anchor", async (t) => {
  const page = await openTab(t, 1280);
  await page.goto(`${base}reference-accounts.html#debit_once`);
  assert.equal(await page.locator(':target').count(), 1);
});

test('the references cover the public modules', () => {
  for (const entry of Object.keys(JSON.parse(read('clients/typescript/package.json')).exports)) {
    if (entry !== './package.json') assert.ok(existsSync(`html/typescript/${entry.slice(2) || 'index'}.html`), entry);
  }
  for (const file of readdirSync(join(process.env.ROOT, 'clients/python/src/pg_idempotency'))) {
    const module = file.match(/^([a-z_]+)(\.py)?$/)?.[1];
    // The main module exports the errors, and 'management' has a Django command.
    if (!module || /^(_.*|errors|management)$/.test(module)) continue;
    assert.ok(existsSync(`html/python/pg_idempotency.${module}.html`), module);
  }
});
