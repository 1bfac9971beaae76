// What programs do with dockerode, each answer looked at.
const assert = require('node:assert');
const { PassThrough } = require('node:stream');
const { text } = require('node:stream/consumers');
const { setTimeout } = require('node:timers/promises');
const net = require('node:net');
const Docker = require('dockerode');

const docker = new Docker(); // from DOCKER_HOST

// Both streams of what Docker frames, each as a text.
async function streams(from) {
  const out = new PassThrough(), err = new PassThrough();
  docker.modem.demuxStream(from, out, err);
  from.on('end', () => { out.end(); err.end(); });
  return Promise.all([text(out), text(err)]);
}

function reachable(host, port) {
  return new Promise((resolve) => {
    const s = net.connect(port, host, () => { s.destroy(); resolve(true); });
    s.on('error', () => resolve(false));
  });
}

process.exitCode = 1; // also if what is waited for never comes
(async () => {
  const out = new PassThrough();
  const said = text(out);
  const [end, done] = await docker.run('busybox', ['sh', '-c', 'echo hello; exit 3'], out, { Tty: true });
  out.end();
  assert.deepEqual([end.StatusCode, await said], [3, 'hello\r\n']);
  await done.remove();

  const shell = await docker.createContainer({ Image: 'busybox', Cmd: ['cat'], OpenStdin: true, StdinOnce: true });
  const typed = await shell.attach({ stream: true, stdin: true, stdout: true, stderr: true, hijack: true });
  await shell.start();
  typed.end('typed\n');
  assert.deepEqual(await streams(typed), ['typed\n', '']);
  await shell.remove();

  const web = await docker.createContainer({
    Image: 'nginx', name: 'node-web', ExposedPorts: { '80/tcp': {} },
    HostConfig: { PortBindings: { '80/tcp': [{ HostPort: '' }] } },
  });
  await web.start();
  const port = (await web.inspect()).NetworkSettings.Ports['80/tcp'][0].HostPort;
  for (let tries = 0; !await reachable(process.env.HOST_IP, port); tries++) {
    assert(tries < 300, `port ${port} does not answer`);
    await setTimeout(100);
  }

  const exec = await web.exec({ Cmd: ['sh', '-c', 'cat; echo bad >&2; exit 4'], AttachStdin: true, AttachStdout: true, AttachStderr: true });
  const both = await exec.start({ hijack: true, stdin: true });
  both.end('typed\n');
  assert.deepEqual(await streams(both), ['typed\n', 'bad\n']);
  assert.equal((await exec.inspect()).ExitCode, 4);

  const logs = await web.logs({ follow: true, stdout: true, stderr: true });
  const [, notices] = await Promise.all([web.stop({ t: 5 }), streams(logs)]);
  assert.match(notices.join(''), /start worker process/);
  await web.remove();
  await assert.rejects(web.inspect(), { statusCode: 404 });
  process.exit(0);
})().catch((e) => { console.error(e); process.exit(1); });
