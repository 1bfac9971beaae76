// What the tests of signing in share. The OpenID provider listens at the address HOST, with the certificate in the
// directory TLS. SKEP is the command line, which reaches a manager.
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { createServer } = require('node:https');
const { pathToFileURL } = require('node:url');
const { promisify } = require('node:util');

const { HOST, TLS, SKEP } = /** @type {Record<string, string>} */ (process.env);

/** Runs a command and returns its output. @param {string} line @param {string} [input] */
async function skep(line, input = '') {
  const running = promisify(execFile)(SKEP, line.split(' '));
  running.child.stdin?.on('error', () => {}).end(input); // most commands do not read it
  return (await running).stdout;
}

/** Starts oidc-provider, which is certified by the OpenID Foundation, and returns its URL. @param {string} dashboard */
async function serveProvider(dashboard) {
  const { default: Provider } = await import(pathToFileURL(require.resolve('oidc-provider')).href);
  const server = createServer({ cert: readFileSync(`${TLS}/cert.pem`), key: readFileSync(`${TLS}/key.pem`) });
  await once(server.listen(0, HOST).unref(), 'listening');
  const issuer = `https://${HOST}:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
  /** @type {Record<string, string[]>} */
  const groups = { developer: ['staff', 'shop'], visitor: ['guests'] };
  const provider = new Provider(issuer, {
    clients: [{ client_id: 'skep', client_secret: 'the secret', redirect_uris: [`${dashboard}/ui/sign-in/callback`] }],
    claims: { profile: ['preferred_username', 'groups'] },
    findAccount: (/** @type {unknown} */ _, /** @type {string} */ id) => (
      { accountId: id, claims: () => ({ sub: id, preferred_username: id, groups: groups[id] }) }),
  });
  server.on('request', provider.callback());
  return issuer;
}

module.exports = { serveProvider, skep };
