// How users sign in to the page of a manager. MANAGERS are the addresses of two, and TOKEN is that of the access
// "watch". provider.js has the other variables.
const assert = require('node:assert');
const { accessible, run } = require('./browser.js');
const { serveProvider, skep } = require('./provider.js');

const { MANAGERS, TOKEN, HOST, TLS } = /** @type {Record<string, string>} */ (process.env);
const [first, second] = MANAGERS.split(' ').map((addr) => `https://${addr}:2376`);

run((page) => {
  const alert = (/** @type {string | RegExp} */ text) => page.getByRole('alert').getByText(text).waitFor();
  const signedInAs = (/** @type {string} */ name) => page.locator('header').getByText(`${name} on m`).waitFor();
  const services = () => page.locator('main th[scope=row] > a').allInnerTexts();

  /** Waits until a manager has applied a change that ends the session. @param {string} manager */
  async function signedOut(manager) {
    for (const end = Date.now() + 60_000; !page.url().endsWith('/ui/sign-in'); await page.waitForTimeout(100)) {
      assert(Date.now() < end, 'the session goes on');
      await page.goto(`${manager}/ui/`).catch(() => {}); // the manager closes the connections of the session
    }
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
    await page.goto(`${second}/ui/`);
    await page.getByRole('link', { name: `Sign in with ${HOST}` }).click();
    await page.locator('[name=login]').fill(name);
    await page.locator('[name=password]').fill('any');
    await page.keyboard.press('Enter');
    await page.getByRole('button', { name: 'Continue' }).click();
  }

  return {
    async 'a password signs in at all managers, until it is changed'() {
      await page.route(/fonts\.googleapis/, (route) => route.abort()); // of the provider's pages
      await skep('access password oncall --password-stdin', 'the first password\n');
      await page.goto(`${first}/ui/`);
      await accessible(page, 'sign-in');
      await byPassword('oncall', 'not the password');
      await alert('the name or the password is wrong');
      await accessible(page, 'sign-in refused');
      await byPassword('oncall', 'the first password');
      await signedInAs('oncall');
      await page.context().addCookies((await page.context().cookies()).map((c) => ({ ...c, domain: new URL(second).hostname })));
      await page.goto(`${second}/ui/`);
      await signedInAs('oncall');
      await skep('access password oncall --password-stdin', 'the second password');
      await signedOut(second);
    },

    async 'a token has its role'() {
      await page.getByText('Use a token').click();
      await page.getByLabel('Token').fill(TOKEN);
      await page.keyboard.press('Enter');
      await signedInAs('watch');
      await page.goto(`${second}/ui/services/bank_web`);
      const restart = page.getByRole('button', { name: 'Restart', includeHidden: true });
      await restart.waitFor({ state: 'attached' });
      assert(await restart.isHidden());
      await restart.dispatchEvent('click');
      await page.locator('#dialog').getByRole('button', { name: 'Restart' }).click();
      await alert(/needs the role operate/);
      await page.keyboard.press('Escape');
      await page.getByRole('button', { name: 'Sign out' }).click();
      await page.waitForURL('**/ui/sign-in');
      await page.goto(`${second}/ui/`);
      assert(page.url().endsWith('/ui/sign-in'));
    },

    async 'groups of the provider have roles'() {
      const settings = `access oidc --issuer ${await serveProvider(second)} --client-id skep --client-secret-stdin`;
      await assert.rejects(skep(settings, 'the secret'), /certificate signed by unknown authority/);
      assert((await skep(`${settings} --ca ${TLS}/cert.pem`, 'the secret')).includes(`${second}/ui/sign-in/callback`));
      await skep('access create all-staff --group staff --role read');
      await skep('access create shop-team --group shop --role operate --stack shop');
      assert(!(await skep('access ls --format json')).includes('the secret'));

      await byProvider('visitor');
      await alert('visitor is in no group that has access to this swarm (groups: guests)');
      await accessible(page, 'sign-in provider');
      await byProvider('developer');
      await signedInAs('developer (shop-team)');
      assert.deepEqual(await services(), ['shop_web']);
      await page.getByRole('link', { name: 'shop_web' }).click();
      await page.getByLabel('Number of tasks').fill('2');
      await page.getByRole('button', { name: 'Scale' }).click();
      await page.locator('#dialog').getByRole('button', { name: 'Scale' }).click();
      await page.locator('main').getByText('shop_web.2').waitFor();
    },

    async "a removed group's members have their other roles"() {
      await skep('access rm shop-team');
      await signedOut(second);
      await page.getByRole('link', { name: `Sign in with ${HOST}` }).click();
      await signedInAs('developer (all-staff)');
      assert.deepEqual((await services()).sort(), ['bank_web', 'shop_web']);
      await skep('access oidc --remove');
      await signedOut(second);
    },
  };
});
