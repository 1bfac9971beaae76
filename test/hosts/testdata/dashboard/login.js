// How users sign in to the service wiki, which admits alice and the group shop. provider.js has the variables.
const assert = require('node:assert');
const { accessible, run } = require('./browser.js');
const { serveProvider, skep } = require('./provider.js');

const { HOST, TLS } = /** @type {Record<string, string>} */ (process.env);
const dashboard = 'https://swarm.example.test:2376';
const wiki = 'https://wiki.example.test/cgi-bin/env?a=1&b=%2F';

run((page) => {
  const alert = (/** @type {string} */ text) => page.getByRole('alert').getByText(text).waitFor();
  const atForm = () => page.url().startsWith(`${dashboard}/ui/sign-in/service?`);

  /** Returns what the task got, after the browser has arrived there. */
  async function variables() {
    await page.waitForURL(wiki);
    return page.locator('body').innerText();
  }

  /** @param {string} name @param {string} password */
  async function byPassword(name, password) {
    await page.getByLabel('Name').fill(name);
    await page.getByLabel('Password').fill(password);
    await page.keyboard.press('Enter');
  }

  /** @param {string} name */
  async function byProvider(name) {
    await page.context().clearCookies();
    await page.goto(wiki);
    await page.getByRole('link', { name: `Sign in with ${HOST}` }).click();
    await page.locator('[name=login]').fill(name);
    await page.locator('[name=password]').fill('any');
    await page.keyboard.press('Enter');
    await page.getByRole('button', { name: 'Continue' }).click();
  }

  return {
    async 'a password opens the page that was asked for'() {
      await skep('access password alice --password-stdin', 'the password');
      await page.goto(wiki.replace('https', 'http'));
      assert(atForm());
      await accessible(page, 'sign-in service');
      await byPassword('alice', 'not the password');
      await alert('the name or the password is wrong');
      await byPassword('alice', 'the password');
      assert.match(await variables(), /^HTTP_X_SKEP_USER=alice$/m);
    },

    async 'the application gets no credential and no forged user'() {
      const got = await page.evaluate(async (url) => {
        document.cookie = 'own=1';
        return (await fetch(url, { method: 'POST', headers: { X_Skep_User: 'root', 'X-Skep-Groups': 'root' } })).text();
      }, wiki);
      assert.deepEqual(got.match(/^HTTP_(COOKIE|X_SKEP).*/gm)?.sort(), ['HTTP_COOKIE=own=1', 'HTTP_X_SKEP_NAME=alice', 'HTTP_X_SKEP_USER=alice']);
      assert.equal(await page.evaluate(() => document.cookie), 'own=1');
    },

    async 'the session opens no other host name and no dashboard'() {
      await page.context().addCookies((await page.context().cookies(wiki)).map((c) => ({ ...c, domain: 'docs.example.test' })));
      await page.goto('https://docs.example.test/');
      assert(atForm());
      await page.goto(page.url().replace('docs.example.test', 'elsewhere.test'));
      await alert('elsewhere.test is not among the host names');
      await page.goto(`${dashboard}/ui/`);
      await byPassword('alice', 'the password');
      await alert('alice has no role in this swarm');
    },

    async 'signing out leads to the form again'() {
      await page.goto(wiki);
      await variables();
      await page.goto('https://wiki.example.test/.skep/sign-out');
      assert.equal(await page.evaluate(async (url) => (await fetch(url)).status, wiki), 401);
      await page.goto(wiki);
      assert(atForm());
    },

    async 'a group of the provider needs no access to the swarm'() {
      await skep(`access oidc --issuer ${await serveProvider(dashboard)} --client-id skep --client-secret-stdin ` +
        `--ca ${TLS}/cert.pem --scope offline_access`, 'the secret');
      await byProvider('visitor');
      await alert('visitor may not open wiki.example.test');
      await byProvider('developer');
      assert.deepEqual((await variables()).match(/^HTTP_X_SKEP.*/gm)?.sort(),
        ['HTTP_X_SKEP_GROUPS=shop', 'HTTP_X_SKEP_NAME=developer', 'HTTP_X_SKEP_USER=oidc:developer']);
    },

    async 'a changed label ends the session'() {
      await skep('service update -d --http-login alice wiki');
      for (const end = Date.now() + 60_000; !atForm(); await page.waitForTimeout(100)) {
        assert(Date.now() < end, 'the session goes on');
        await page.goto(wiki);
      }
    },
  };
});
