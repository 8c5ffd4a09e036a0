// People sign in at a real OpenID provider, or through a proxy. The dashboard is under a path prefix.
import assert from 'node:assert/strict';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { after, afterEach, before, test } from 'node:test';

import { Provider } from 'oidc-provider';

import { partner, secrets } from './events.mjs';
import { Stage, TIMEOUT_SECONDS } from './stage.mjs';

const HOSTILE = '<img src=x onerror=window.hit=1>';
/** @type {Record<string, string[]>} */
const GROUPS = { anna: ['choir', 'on-call'], guest: [HOSTILE] };
/** There is a client for each algorithm, named after it. */
const ALGORITHMS = ['RS256', 'PS384', 'ES384', 'EdDSA'];

const front = createServer();
const issuer = createServer();
/** @type {Stage} */
let stage;
let home = '';
/** The headers that the proxy adds. */
let vouched = {};

/** @type {(server: import('node:http').Server) => Promise<number>} */
const listen = async (server) => (await once(server.listen(0, '127.0.0.1'), 'listening')) && server.address().port;

before(async () => {
  stage = await Stage.open();
  home = `http://127.0.0.1:${await listen(front)}/ops/`;
  front.on('request', (asked, answer) => {
    if (!asked.url.startsWith('/ops/')) return answer.end('another application');
    const url = new URL(asked.url.slice('/ops/'.length), stage.gateway.operator);
    const passed = request(url, { method: asked.method, headers: { ...asked.headers, ...vouched } });
    asked.pipe(passed).on('response', (back) => back.pipe(answer.writeHead(back.statusCode, back.headers)));
  });
  // To a browser, `localhost` is another site than 127.0.0.1.
  const url = `http://localhost:${await listen(issuer)}`;
  issuer.on('request', provide(url));
  const more = `
[operator.groups]\noperate = ["on-call"]
[operator.oidc]\nissuer = "${url}"\nurl = "${home}"\nclient_id = "RS256"\nclient_secret = { env = "GITHUB" }
scopes = ["email", "groups"]\n`;
  await reload(/$/, more);
});
afterEach(() => stage.closeSessions());
after(async () => {
  for (const server of [front, issuer]) server.close().closeAllConnections();
  await stage.close();
});

/**
 * The provider, with a login page of its own, because the package's loads fonts from the internet.
 *
 * @param {string} url
 */
function provide(url) {
  const pairs = [['rsa', { modulusLength: 2048 }], ['ec', { namedCurve: 'P-384' }], ['ed25519']];
  const provider = new Provider(url, {
    clients: ALGORITHMS.map((name) => ({
      client_id: name,
      client_secret: secrets.GITHUB,
      redirect_uris: [home],
      id_token_signed_response_alg: name,
    })),
    jwks: { keys: pairs.map((pair) => generateKeyPairSync(...pair).privateKey.export({ format: 'jwk' })) },
    enabledJWA: { idTokenSigningAlgValues: ALGORITHMS },
    pkce: { required: () => true },
    claims: { email: ['email', 'email_verified'], groups: ['groups'] },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@acme.example`, email_verified: true, groups: GROUPS[sub] }),
    }),
    renderError: (context, error) => (context.body = JSON.stringify(error)),
    features: {
      devInteractions: { enabled: false },
      rpInitiatedLogout: { logoutSource: (context) => (context.body = '<html><h1>Leave Acme?</h1>') },
    },
    ttl: { Interaction: 600, Session: 600, Grant: 600, AccessToken: 600, IdToken: 600 },
  });
  const callback = provider.callback();
  return async (asked, answer) => {
    if (!asked.url.startsWith('/interaction/')) return callback(asked, answer);
    const accountId = new URL(asked.url, url).searchParams.get('as');
    if (!accountId) {
      const links = [...Object.keys(GROUPS), 'nobody'].map((name) => `<a href="?as=${name}">${name}</a>`);
      return answer.writeHead(200, { 'content-type': 'text/html' }).end(links.join(' '));
    }
    if (!GROUPS[accountId]) return provider.interactionFinished(asked, answer, { error: 'access_denied' });
    const { params } = await provider.interactionDetails(asked, answer);
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return provider.interactionFinished(asked, answer, { login: { accountId }, consent: { grantId: await grant.save() } });
  };
}

/** @param {string} name */
async function signIn(name, hash = '') {
  const page = await (await stage.browser.newContext()).newPage();
  page.setDefaultTimeout(TIMEOUT_SECONDS * 1000);
  await page.goto(home + hash);
  await page.getByRole('button', { name: 'Sign in with single sign-on' }).click();
  await page.getByRole('link', { name, exact: true }).click();
  return page;
}

/** @type {(was: string | RegExp, now: string) => Promise<void>} */
function reload(was, now) {
  stage.configure((/** @type {string} */ toml) => toml.replace(was, now));
  return stage.command('reload');
}

test('a person signs in, returns to their page, is named in the audit trail, and logs out', async () => {
  const { id } = await stage.send(partner(JSON.stringify({ type: 'user.created' })));
  const page = await signIn('anna', `#/deliveries/${id}`);
  await page.getByRole('heading', { level: 1, name: 'user.created' }).waitFor();
  assert.equal(page.url(), `${home}#/deliveries/${id}`);
  const cookies = (await page.context().cookies()).filter(({ name }) => name.startsWith('hookgate'));
  assert.deepEqual(
    cookies.map(({ name, path, httpOnly, sameSite }) => [name, path, httpOnly, sameSite]),
    [['hookgate_session', '/ops', true, 'Strict']],
  );

  await page.evaluate(async (id) => (await import('./dashboard/api.js')).post(`deliveries/${id}/replay`), id);
  await page.goto(`${home}#/audit`);
  await page.getByRole('row', { name: /anna@acme\.example replayed user\.created from partner/ }).waitFor();
  await page.getByRole('row', { name: /anna@acme\.example signed in with the role operate/ }).waitFor();

  await page.getByRole('button', { name: 'Log out anna@acme.example' }).click();
  await page.getByRole('link', { name: 'Log out at the provider too' }).click();
  await page.getByRole('heading', { name: 'Leave Acme?' }).waitFor();
  const copy = await fetch(`${home}api/v1/session`, { headers: { cookie: `hookgate_session=${cookies[0].value}` } });
  assert.equal(copy.status, 401);
});

test('a refusal says why, as text', async () => {
  const guest = await signIn('guest');
  await guest.getByRole('alert').getByText(`none of your groups has a role here: ${HOSTILE}`).waitFor();
  await guest.getByText('[operator.groups]').waitFor();
  assert.equal(await guest.evaluate(() => window.hit), undefined);
  await guest.getByRole('link', { name: 'Log out at the provider too' }).click();
  await guest.getByRole('heading', { name: 'Leave Acme?' }).waitFor();
  assert.ok(new URL(guest.url()).searchParams.has('id_token_hint'));
  await (await signIn('nobody')).getByRole('alert').getByText('The identity provider denied access: access_denied').waitFor();
});

test('at another address than the registered one, the login page links to that', async () => {
  const page = await stage.dashboard();
  assert.equal(await page.getByRole('link', { name: home }).getAttribute('href'), home);
});

test('tokens of the other families of algorithms are accepted', async () => {
  for (const name of ALGORITHMS.slice(1)) {
    await reload(/client_id = "\w+"/, `client_id = "${name}"`);
    const page = await signIn('anna', '#/audit');
    await page.getByRole('heading', { level: 1, name: 'Audit' }).waitFor();
    await page.close();
  }
});

test('behind a proxy that names people, nobody logs in', async () => {
  const proxy = 'peers = ["127.0.0.1"]\nuser_header = "remote-user"\ngroups_header = "remote-groups"\nlogout_url = "/out"';
  await reload('[operator.oidc]', `[operator.proxy]\n${proxy}\n[operator.oidc]`);
  const page = await (await stage.browser.newContext()).newPage();
  vouched = { 'remote-user': 'ben', 'remote-groups': 'choir' };
  await page.goto(home);
  await page.getByRole('alert').getByText('none of your groups has a role here: choir').waitFor();
  assert.equal(await page.getByRole('link', { name: 'Log out' }).getAttribute('href'), '/out');
  vouched = { 'remote-user': 'ben', 'remote-groups': 'choir,on-call' };
  await page.reload();
  await page.getByRole('heading', { name: 'Overview' }).waitFor();
  await page.evaluate(async () => (await import('./dashboard/api.js')).post('pause', { handler: 'billing' }));
  await page.getByRole('button', { name: 'Log out ben@proxy' }).click();
  await page.getByText('another application').waitFor();
});
