// What tests do with testcontainers, each answer looked at.
const assert = require('node:assert');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { GenericContainer, Network, Wait } = require('testcontainers');

process.exitCode = 1; // also if what is waited for never comes
(async () => {
  const network = await new Network().start();
  const web = await new GenericContainer('nginx')
    .withExposedPorts(80).withNetwork(network).withNetworkAliases('web')
    .withCopyContentToContainer([{ content: 'copied', target: '/usr/share/nginx/html/page' }])
    .start(); // waits for the port, inside and outside
  const page = await fetch(`http://${web.getHost()}:${web.getMappedPort(80)}/page`);
  assert.equal(await page.text(), 'copied');
  const { output, exitCode } = await web.exec(['sh', '-c', 'echo out; exit 5']);
  assert.deepEqual([output, exitCode], ['out\n', 5]);

  const visitor = await new GenericContainer('busybox').withNetwork(network)
    .withCommand(['sh', '-c', 'wget -q -O - http://web/page; echo; echo seen; exec sleep 1000'])
    .withWaitStrategy(Wait.forLogMessage('seen')).start();
  setTimeout(() => {}, 30000); // a stream of logs alone does not keep the process
  let said = '';
  for await (const line of await visitor.logs()) {
    said += line;
    if (said.includes('seen')) break;
  }
  assert.match(said, /copied/);

  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'context-'));
  fs.writeFileSync(path.join(dir, 'Dockerfile'), 'FROM busybox\nRUN --mount=type=tmpfs,target=/t echo built > /made\nCMD ["sleep", "1000"]\n');
  const image = await GenericContainer.fromDockerfile(dir).withBuildkit().build('by-node:1', { deleteOnExit: false });
  fs.rmSync(dir, { recursive: true });
  const made = await image.start();
  assert.equal((await made.exec(['cat', '/made'])).output, 'built\n');
  await made.stop({ timeout: 0 });

  await visitor.stop({ timeout: 0 });
  await web.stop({ timeout: 5000 });
  await network.stop();
  process.exit(0);
})().catch((e) => { console.error(e); process.exit(1); });
