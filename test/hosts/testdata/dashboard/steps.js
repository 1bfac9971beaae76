// What the steps of an operator share. PAGE is the link that signs in.
const assert = require('node:assert');
const { accessible } = require('./browser.js');

const base = new URL(process.env.PAGE ?? '').origin;

/** Returns the helpers for a page. @param {import('playwright-core').Page} page */
function helpers(page) {
  /** Opens a page and checks its accessibility. @param {string} path */
  async function open(path) {
    await page.goto(base + path, { waitUntil: 'load' });
    await accessible(page, path);
  }

  /**
   * Presses a button and agrees to what the dialog shows.
   * @param {string} button @param {RegExp} shows @param {string} [agree]
   * @param {import('playwright-core').Locator} [within] the part of the page with the button
   */
  async function change(button, shows, agree = button, within = page.locator('main')) {
    await within.getByRole('button', { name: button, exact: true }).first().click();
    const dialog = page.locator('#dialog');
    await dialog.getByText(shows).first().waitFor();
    await accessible(page, `dialog ${agree}`);
    await dialog.getByRole('button', { name: agree, exact: true }).click();
    await dialog.waitFor({ state: 'hidden' });
  }

  /** Waits for a text on the page, which is not loaded again. @param {string | RegExp} text */
  const sees = (text) => page.locator('main').getByText(text).filter({ visible: true }).first().waitFor();

  /** Opens a page, and fails if it is wider than the screen. @param {string} path */
  async function fits(path) {
    await open(path);
    const wide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert(wide <= 0, `${path} is ${wide} pixels too wide`);
  }

  return { open, change, sees, fits };
}

module.exports = { base, helpers };
