// The pages for what a swarm does by itself, with the stack of upkeep.yaml. PAGE signs in an admin, and READER a client
// with the role read for that stack. The name late.… gets an address when the file DNS exists.
const assert = require('node:assert');
const { writeFileSync } = require('node:fs');
const { accessible, run } = require('./browser.js');
const { helpers } = require('./steps.js');

const { PAGE, READER, DNS } = /** @type {Record<string, string>} */ (process.env);
const stack = 'the-corner-shop';
const service = (/** @type {string} */ name) => `/ui/services/${stack}_${name}`;

run((page) => {
  const { open, change, sees, fits } = helpers(page);
  const row = (/** @type {string | RegExp} */ hasText) => page.locator('main tr', { hasText });
  const lacks = async (/** @type {string} */ text) => assert(!(await page.content()).includes(text), `the page has ${text}`);

  return {
    async 'a backup is requested'() {
      await page.goto(PAGE);
      await open('/ui/backups');
      await change('Back up', /skep backup run the-corner-shop_orders/);
    },

    async 'the list has addresses, schedules and the last lines of a crash'() {
      await open('/ui/services');
      await row('_storefront').getByRole('link', { name: /^www\.a-rather-long/ }).waitFor();
      await row('_nightly').getByText(/next run in \d+ /).waitFor();
      await sees('panic: no <b>database</b>');
    },

    async 'a warning is acknowledged'() {
      const warning = page.locator('li', { hasText: 'one manager' });
      await warning.getByRole('button', { name: 'Acknowledge' }).click();
      await sees('1 acknowledged warning');
      await page.reload();
      assert(await warning.isHidden());
    },

    async 'a job is run and paused'() {
      await open(service('nightly'));
      await change('Run now', /skep job run/);
      await page.getByRole('rowheader', { name: 'complete' }).waitFor();
      await change('Pause', /skep job pause/);
      await sees(/, paused/);
    },

    async 'values of variables are shown on request'() {
      await open(`${service('storefront')}/settings`);
      await lacks('swordfish');
      await open(`/ui/stacks/${stack}/file`);
      await sees(/# What the page has to show.*\$\{WORD\}.*memory: 128M/s);
      await lacks('swordfish');
      await page.getByRole('link', { name: 'Show the resolved form' }).click();
      await page.getByLabel('Compose file').filter({ hasText: 'swordfish' }).waitFor();
    },

    async 'a certificate that has failed is ordered again'() {
      await open('/ui/hostnames');
      await row('late.').getByText(/next attempt/).waitFor();
      await accessible(page, 'hostnames failed');
      writeFileSync(DNS, '');
      await change('Retry', /skep gateway retry late\./, 'Retry', row('late.'));
      await row('late.').getByText(/^until /).waitFor();
    },

    async 'a backup is restored'() {
      await open('/ui/backups');
      await change('Restore', /overwrites the data in the-corner-shop_orders_and_invoices/);
    },

    async 'an alert is muted, and receivers are tested and removed'() {
      await open('/ui/alerts');
      await lacks('hunter2');
      const alert = row('_payments lacks replicas');
      await alert.getByText('firing').waitFor();
      await alert.getByLabel('Length of the mute').selectOption('8 hours');
      await change('Mute', /skep alert mute --for 8h service\/the-corner-shop_payments/, 'Mute', alert);
      await alert.getByText('muted', { exact: true }).waitFor();
      await accessible(page, 'alerts muted');
      await change('Unmute', /skep alert unmute/);
      await alert.getByText('firing').waitFor();
      await row('broken').getByRole('button', { name: 'Test' }).click();
      await page.locator('#dialog').getByRole('button', { name: 'Send' }).click();
      await page.getByRole('alert').getByText('answers with 500').waitFor();
      await page.keyboard.press('Escape');
      await change('Test', /skep alert test on-call/, 'Send', row('on-call'));
      await change('Remove', /skep alert rm on-call/, 'Remove', row('on-call'));
      await page.locator('#receiver-on-call').waitFor({ state: 'detached' });
    },

    async 'requests have errors and latency'() {
      await open('/ui/requests');
      const cell = (/** @type {number} */ n, /** @type {RegExp} */ hasText) => row('_storefront').locator('td').nth(n).filter({ hasText });
      await cell(1, /^[1-9]/).waitFor(); // 5xx
      await cell(2, /^1 /).waitFor(); // 4xx
      await cell(3, /\d\sm?s$/).waitFor();
    },

    async 'nodes have disks, and the restore ends'() {
      await open('/ui/nodes');
      await row('w1').locator('td').nth(5).filter({ hasText: /iB of .*iB/ }).waitFor();
      await open('/ui/backups');
      await sees(/^Restored: the-corner-shop_orders_and_invoices/);
    },

    async 'a client leads to its refused request in the audit log'() {
      await page.goto(READER);
      await sees('_storefront');
      assert(await page.getByRole('link', { name: 'Audit log' }).isHidden());
      const reader = (/** @type {string} */ path) => page.goto(new URL(path, READER).href);
      for (const path of ['/ui/services', '/ui/hostnames', '/ui/requests', '/ui/backups', '/ui/alerts', service('nightly')]) {
        assert.equal((await reader(path))?.status(), 200, path);
        await sees(stack);
        assert.deepEqual(await page.locator('main form').getByRole('button').allInnerTexts(), [], path);
        for (const other of ['neighbour', 'panic: no', 'receiver-list']) await lacks(other);
      }
      for (const path of [`/ui/stacks/${stack}/file?resolved=1`, '/ui/access', '/ui/audit']) {
        assert.equal((await reader(path))?.status(), 403, path);
        await lacks('swordfish');
      }
      await open('/ui/access');
      await row('reader.sock').filter({ hasText: stack }).getByRole('link').click();
      await row('GET /skep/access/log').getByText(/needs the role admin/).waitFor();
      await lacks('/skep/usage'); // the page does not ask for what the role may not have
    },

    async 'these pages fit on a phone'() {
      const paths = ['services', 'alerts', 'hostnames', 'requests', 'backups?all=1', 'access', 'audit', `stacks/${stack}/file`];
      const all = [...paths.map((path) => `/ui/${path}`), service('nightly')];
      if (process.env.SHOTS) {
        all.push(service('payments'), service('storefront'), `${service('storefront')}/settings`, '/ui/nodes', '/ui/nodes/w1',
          '/ui/containers', '/ui/images', '/ui/volumes');
        for (const colorScheme of /** @type {const} */ (['light', 'dark'])) {
          await page.emulateMedia({ colorScheme });
          for (const path of all) await fits(path);
        }
      }
      await page.setViewportSize({ width: 390, height: 844 });
      await page.emulateMedia({ colorScheme: 'dark' });
      for (const path of all) await fits(path);
    },
  };
});
