// Runs the steps of a test in Chromium, and has what all steps need.
const assert = require('node:assert');
const { join } = require('node:path');
const { chromium } = require('playwright-core');
const axe = require('axe-core');

/** @typedef {import('playwright-core').Page} Page */

/**
 * Fails if axe finds a serious fault in accessibility. With SHOTS set to a directory, it saves a picture there.
 * @param {Page} page
 * @param {string} what
 */
async function accessible(page, what) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => /** @type {any} */ (window).axe.run(document, { resultTypes: ['violations'] }));
  const serious = violations.filter((/** @type {any} */ v) => ['serious', 'critical'].includes(v.impact));
  assert.deepEqual(serious.map((/** @type {any} */ v) => `${v.id}: ${v.nodes.map((/** @type {any} */ n) => n.html).slice(0, 3)}`), [], what);
  if (process.env.SHOTS) {
    const dark = await page.evaluate(() => window.matchMedia('(prefers-color-scheme: dark)').matches);
    const name = `${page.viewportSize()?.width}-${dark ? 'dark' : 'light'}-${what.replace(/\W+/g, '-')}.png`;
    await page.screenshot({ path: join(process.env.SHOTS, name), fullPage: true });
  }
}

/**
 * Runs steps one after another in one page. An error in the browser's console fails the test.
 * @param {(page: Page) => Record<string, () => Promise<void>>} steps
 */
async function run(steps) {
  process.exitCode = 1; // also if a promise never settles
  const browser = await chromium.launch({
    executablePath: '/usr/bin/chromium',
    args: [
      '--disable-background-networking', '--disable-component-update', '--disable-sync', '--no-first-run',
      // With ignoreHTTPSErrors alone, each new connection first fails its handshake, and the request starts again.
      '--ignore-certificate-errors',
      ...process.env.NAMES ? ['--no-proxy-server', `--host-resolver-rules=${process.env.NAMES}`] : [],
    ],
  });
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ignoreHTTPSErrors: true });
  context.setDefaultTimeout(60_000);
  const page = await context.newPage();
  /** @type {string[]} */
  const errors = [];
  // Steps cause refusals and closed connections on purpose.
  page.on('console', (m) => { if (m.type() === 'error' && !/status of 4|net::ERR_/.test(m.text())) errors.push(m.text()); });
  page.on('pageerror', (e) => errors.push(e.message));
  page.on('requestfailed', (r) => { if (r.resourceType() === 'script') console.log(`${r.url()}: ${r.failure()?.errorText}`); });
  try {
    for (const [name, step] of Object.entries(steps(page))) {
      const began = Date.now();
      await step().catch(async (e) => {
        throw new Error(`${name}: at ${page.url()}\n${await page.locator('body').innerText()}`, { cause: e });
      });
      console.log(`${name}: ${Date.now() - began} ms`);
    }
    assert.deepEqual(errors, [], "errors in the browser's console");
    process.exitCode = 0;
  } finally {
    await browser.close();
  }
}

module.exports = { accessible, run };
