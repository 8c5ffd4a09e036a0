// A source's repair, against a stand-in for GitHub's API on loopback.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { after, afterEach, before, test } from 'node:test';

import { github } from './events.mjs';
import { Stage } from './stage.mjs';

const HOSTILE = '<img src=x>';
const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

const hook = { id: 1, active: true, events: ['*'], config: { url: 'https://hooks.acme.example/in/github', content_type: 'json' } };
/** @type {{id: number, guid: string, event: string, delivered_at: string, status_code: number, webhook: ReturnType<typeof github>}[]} */
const deliveries = [];

const provider = createServer(async (request, response) => {
  const { pathname } = new URL(request.url ?? '', 'http://localhost');
  const resent = pathname.match(/(\d+)\/attempts$/);
  response.writeHead(resent ? 202 : 200, { 'content-type': 'application/json' });
  response.end(JSON.stringify(resent ? {} : pathname.endsWith('/hooks') ? [hook] : deliveries.toReversed()));
  if (resent) await stage.send(deliveries[Number(resent[1])].webhook);
});

/**
 * Lists an event whose webhook is not sent, and returns its id.
 *
 * @param {string} event
 */
function lose(event) {
  const webhook = github();
  const guid = webhook.headers['x-github-delivery'];
  deliveries.push({ id: deliveries.length, guid, event, delivered_at: new Date().toISOString(), status_code: 502, webhook });
  return guid;
}

/** @type {Stage} */
let stage;
before(async () => {
  stage = await Stage.open();
  await once(provider.listen(0, '127.0.0.1'), 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (provider.address());
  // The stand-in takes any token.
  const repair = `token = { env = "PARTNER" }\nrepository = "acme/shop"\nmethod = "resend"\napi_url = "http://127.0.0.1:${port}"`;
  stage.configure((/** @type {string} */ toml) => `${toml}\n[source.github.repair]\n${repair}\n`);
  await stage.command('reload', {});
});
afterEach(() => stage.closeSessions());
after(async () => {
  await stage.close();
  provider.close();
});

test('a plan lists the events that never arrived, and its button recovers them', async () => {
  const page = await stage.session('anna');
  await stage.visit(page, 'sources/github', 'github');
  await page.getByRole('heading', { name: /complete up to .*\d\d:\d\d, 0 events recovered$/ }).waitFor();
  const lost = [lose('push'), lose(HOSTILE)];

  await page.getByRole('button', { name: 'Preview' }).click();
  const recover = page.getByRole('button', { name: 'Recover 2 events' });
  await recover.waitFor();
  const planned = await page.getByRole('group', { name: 'Latest reconciliation' }).innerText();
  for (const part of [...lost, HOSTILE, '2 events listed, 2 missing.']) assert.ok(planned.includes(part), planned);
  assert.equal(await page.locator('main img').count(), 0);

  lose('push');
  await recover.click();
  await page.getByText('2 events listed, 2 missing, 2 recovered.').waitFor();
  for (const hash of ['', 'sources']) {
    await stage.visit(page, hash);
    await page.getByRole('cell', { name: /complete up to .*, 2 events recovered$/ }).waitFor();
  }
});

test('a disabled endpoint, its missing event and its gap are shown, and an operator dismisses the gap', async () => {
  hook.active = false;
  const page = await stage.session('anna', { bypassCSP: true, viewport: { width: 390, height: 844 } });
  await stage.visit(page, 'sources/github', 'github');
  await page.getByRole('button', { name: 'Reconcile now' }).click();
  await page.getByRole('heading', { name: /except for 1 gap, 2 events recovered, 1 missing, the endpoint has a problem/ }).waitFor();
  await page.getByRole('cell', { name: deliveries[2].guid }).waitFor();
  assert.ok(await page.locator('main').evaluate((main) => main.scrollWidth <= main.clientWidth), 'it fits a phone');
  await page.evaluate(axe);
  const { violations } = await page.evaluate('axe.run(".repair", { resultTypes: ["violations"] })');
  assert.deepEqual(violations, []);

  const reader = await stage.dashboard('reader');
  await reader.getByRole('listitem').filter({ hasText: 'has a gap' }).getByRole('link', { name: 'View' }).click();
  await reader.getByRole('heading', { name: /^Events may be lost from/ }).waitFor();
  assert.equal(await reader.getByRole('region', { name: 'Reconciliation' }).getByRole('button').count(), 0);

  await page.getByRole('button', { name: 'Dismiss…' }).click();
  await page.getByLabel('Reason').fill('checked');
  await page.getByRole('dialog').getByRole('button', { name: 'Dismiss' }).click();
  await page.getByRole('heading', { name: /\d\d:\d\d, 2 events recovered, 1 missing/ }).waitFor();
  await stage.visit(page, 'audit', 'Audit');
  assert.match(await page.locator('main').innerText(), /dismissed 1 gap of github: .* to .*\s+checked/);
});
