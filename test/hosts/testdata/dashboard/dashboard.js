// What an operator does with the page. PAGE is the link that signs in, SKEP the program that
// makes machines.
const assert = require('node:assert');
const { execFileSync } = require('node:child_process');
const { accessible, run } = require('./browser.js');
const { base, helpers } = require('./steps.js');

const { PAGE, SKEP } = /** @type {Record<string, string>} */ (process.env);

/** @type {import('playwright-core').Page} */
let page;
/** @type {ReturnType<typeof helpers>} */
let { open, change, sees, fits } = /** @type {any} */ ({});

const steps = {
  async 'a link signs in one browser'() {
    await page.goto(PAGE);
    assert.equal(page.url(), `${base}/ui/services`);
    await accessible(page, 'services');
    const other = await /** @type {import('playwright-core').Browser} */ (page.context().browser()).newPage();
    assert.equal((await other.goto(PAGE))?.status(), 401);
    await other.context().close();
  },

  async 'the list says why a service waits'() {
    await sees('1 service needs attention');
    await sees(/no suitable node/);
  },

  async 'by keyboard alone'() {
    await page.keyboard.press('/');
    await page.keyboard.type('talk');
    await page.locator('tr', { hasText: 'stuck' }).first().waitFor({ state: 'detached' }); // a second row may say why
    await page.keyboard.press('Enter');
    await page.keyboard.press('Enter');
    await page.getByRole('heading', { name: 'talk' }).waitFor();
    await page.waitForLoadState(); // of the script that handles keys
    await page.keyboard.press('?');
    await page.getByRole('dialog', { name: 'Keyboard' }).waitFor();
    await page.keyboard.press('Escape');
    await page.keyboard.press('u');
    await page.getByRole('heading', { name: 'Services', exact: true }).waitFor();
    await page.waitForLoadState();
    await page.keyboard.press('g');
    await page.keyboard.press('n');
    await page.getByRole('heading', { name: 'Nodes' }).waitFor();
  },

  async 'a service is scaled, updated, rolled back and restarted'() {
    await open('/ui/services');
    await page.getByRole('link', { name: 'talk' }).click();
    await page.getByLabel('Number of tasks').fill('3');
    await change('Scale', /skep service scale talk=3/);
    await sees('talk.3');
    const service = page.url();
    await open(`${new URL(service).pathname}/settings?values=1`);
    await page.getByLabel('Environment').fill('COLOUR=blue');
    await change('Show the difference', /--env-add COLOUR=blue/, 'Update');
    await page.locator('.fields').getByText('blue').waitFor();
    await change('Roll back', /skep service rollback talk/);
    await page.locator('.fields').getByText('green').waitFor();
    await change('Restart', /skep service update --force talk/);
  },

  async 'a service has graphs of its usage'() {
    await page.getByRole('link', { name: 'Tasks' }).last().click();
    await page.locator('.graphs canvas').first().waitFor();
    await page.locator('figcaption b', { hasText: 'B' }).first().waitFor();
  },

  async 'logs are live, and can be searched'() {
    await page.getByRole('link', { name: 'Logs', exact: true }).click();
    await sees(/^line \d+$/);
    await accessible(page, 'logs');
    await page.getByLabel('Search all lines of the log').fill('line 1');
    await page.locator('.lines mark').first().waitFor();
    await page.locator('.lines p', { hasNotText: 'line 1' }).first().waitFor({ state: 'detached' });
  },

  async 'a terminal in a task on another node'() {
    await open('/ui/tasks?q=everywhere');
    await page.getByRole('link', { name: 'Terminal in everywhere.w1' }).click();
    await page.locator('.xterm-rows', { hasText: '#' }).waitFor();
    await page.keyboard.type('echo $((6 * 7))\n');
    await page.locator('.xterm-rows', { hasText: '42' }).waitFor();
    await accessible(page, 'terminal');
  },

  async 'a container of the manager has a log and a terminal'() {
    await open('/ui/containers');
    await page.getByRole('link', { name: 'Logs of plain' }).click();
    await sees('<b>not bold</b>');
    await page.getByRole('link', { name: 'Terminal', exact: true }).click();
    await page.locator('.xterm-rows', { hasText: '#' }).waitFor();
  },

  async 'secrets and configs are listed without their content'() {
    for (const list of ['secrets', 'configs']) {
      await open(`/ui/${list}`);
      await sees('motto');
      assert(!(await page.content()).includes('busy as a bee'));
    }
  },

  async 'a volume on a worker has its size, and leads to its service and its node'() {
    await open('/ui/volumes');
    const row = page.locator('tr', { hasText: 'ledger_of_all' });
    await row.getByRole('cell', { name: /^2(\.\d+)? MiB$/ }).waitFor();
    await accessible(page, 'volumes');
    await row.getByRole('link', { name: 'ledger' }).click();
    await page.getByRole('heading', { name: 'ledger' }).waitFor();
    await row.getByRole('link', { name: 'w1' }).click();
    await sees(/^A drain leaves .* ledger_of_all/);
  },

  async 'a stack is deployed, changed, rolled back and removed'() {
    const file = (/** @type {number} */ n) => `# two of a kind\nservices:\n  web:\n    image: localhost:5999/busybox\n    command: sleep infinity\n    stop_grace_period: 0s\n    deploy: {replicas: ${n}}\n`;
    await open('/ui/deploy');
    await page.getByLabel('Name').fill('shop');
    await page.getByLabel('Compose file').fill('services: {web: {image: busybox, env_file: /etc/passwd}}');
    await page.getByRole('button', { name: 'Show what would change' }).click();
    await page.getByRole('alert').getByText('/etc/passwd').waitFor(); // files of the server stay there
    await page.locator('#dialog').getByRole('button', { name: 'Close' }).click();
    await page.getByLabel('Compose file').fill(file(1));
    await change('Show what would change', /create service/, 'Deploy');
    await page.getByRole('heading', { name: 'shop' }).waitFor();
    await sees('1/1');
    await open('/ui/stacks/shop/file');
    assert.equal(await page.getByLabel('Compose file').inputValue(), file(1));
    await page.getByLabel('Compose file').fill(file(2));
    await change('Show what would change', /replicas/, 'Deploy');
    await sees('2/2');
    await open('/ui/stacks/shop/history');
    await change('Roll back', /skep stack rollback shop 1/);
    await sees('1/1');
    await change('Remove', /skep stack rm shop/);
    await page.getByRole('heading', { name: 'Stacks' }).waitFor();
  },

  async 'a node gets a label, is drained, and dies while one looks'() {
    await open('/ui/nodes');
    await page.getByRole('button', { name: 'Add a node' }).click();
    await page.locator('#dialog').getByText(/skep swarm join --token SWMTKN/).first().waitFor();
    await page.locator('#dialog').getByRole('button', { name: 'Close' }).click();
    await page.getByRole('link', { name: 'w1' }).click();
    await page.getByLabel('Labels of the node').fill('disk=ssd');
    await change('Show the difference', /--label-add disk=ssd w1/, 'Change');
    await sees('stuck.1');
    await change('Drain', /skep node update --availability drain --wait w1/);
    await sees(/^Drained: no task runs here/);
    await change('Activate', /--availability active/);
    await change('Pause', /--availability pause/);
    await change('Activate', /--availability active/);
    await change('Promote', /skep node promote w1/);
    await sees(/^manager$|^reachable/i);
    await change('Demote', /skep node demote w1/);
    await sees(/^worker$/i);
    await open('/ui/nodes');
    execFileSync(SKEP, ['machine', 'kill', 'w2']);
    await sees(/The node is down/);
    await open('/ui/services');
    await sees(/The node is down/);
  },

  async 'every screen, on a phone and in the dark'() {
    await page.setViewportSize({ width: 390, height: 844 });
    await page.emulateMedia({ colorScheme: 'dark' });
    await open('/ui/services');
    await page.getByRole('button', { name: 'Menu' }).click();
    const paths = await page.locator('#menu a').evaluateAll((all) => all.map((a) => new URL(/** @type {HTMLAnchorElement} */ (a).href).pathname));
    assert(paths.length > 8, `${paths}`);
    await open('/ui/tasks?q=talk');
    const task = await page.locator('main th a').first().getAttribute('href');
    const service = '/ui/services/talk';
    paths.push('/ui/deploy', '/ui/search?q=talk', service, `${service}/logs`, `${service}/settings`,
      '/ui/services/ledger', '/ui/nodes/w1', `${task}`, `${task}/logs`);
    for (const path of paths) await fits(path);
  },

  async 'a service and a dead node are removed'() {
    await open('/ui/services/stuck');
    await change('Remove', /skep service rm stuck/);
    await page.getByRole('heading', { name: 'Services', exact: true }).waitFor();
    await page.getByRole('link', { name: 'stuck' }).waitFor({ state: 'detached' });
    await open('/ui/nodes/w2');
    await change('Remove', /skep node rm w2/);
    await sees('2 nodes');
  },
};

run((p) => {
  page = p;
  ({ open, change, sees, fits } = helpers(p));
  return steps;
});
