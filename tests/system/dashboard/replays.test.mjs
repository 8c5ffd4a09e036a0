// A replay does what its dialog showed and ends with its outcome, and a delivery's page tells the truth about its attempts.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, afterEach, before, test } from 'node:test';

import { violations } from './axe.mjs';
import { partner, secrets } from './events.mjs';
import { Stage } from './stage.mjs';

const more = (/** @type {string} */ application) => `
[source.gocardless]
provider = "gocardless"
secrets = [{ env = "PARTNER" }]

[source.shared]
provider = "hmac"
secrets = [{ env = "PARTNER" }]
tenant_from = "json:/tenant"
on_conflict = "park"
hmac = { header = "x-partner-signature", prefix = "sha256=", delivery_id = "header:x-partner-delivery", event_type = "json:/type" }

[[forward]]
name = "ledger"
from = "gocardless"
to = "${application}/ledger"
sign = "provider"
secret = { env = "PARTNER" }
attempts = 1

[[forward]]
name = "crm"
from = "partner"
events = ["contact.*"]
to = "${application}/crm"
sign = "none"
retry = ["1h"]
`;

/** @type {Stage} */
let stage;
before(async () => (stage = await Stage.open({ more })));
afterEach(() => stage.closeSessions());
after(() => stage?.close());

const open = (options = {}) => stage.dashboard('anna', { reducedMotion: 'reduce', ...options });
const rows = (/** @type {string} */ from) => Number(stage.sql(`select count(*) from hookgate.${from}`));
const accepted = (/** @type {string} */ text) => stage.application.accepted.filter(({ path, body }) => `${path} ${body}`.includes(text)).length;

/** Sends a partner's event, and waits until `shipping` has given up on it. @type {(type: string, id: string) => Promise<string>} */
async function sendDead(type, id) {
  const sent = await stage.send(partner(JSON.stringify({ type, data: { id } }), { id }));
  await stage.until(`${id} is dead`, () => rows(`dead where delivery = '${sent.id}'`) === 1);
  return sent.id;
}

test('a partly dead delivery replays only its dead event, and its timeline says so', async () => {
  stage.application.refuses = ({ path, body }) => path === '/ledger' && body.includes('EV1');
  const events = [1, 2, 3].map((n) => ({ id: `EV${n}`, resource_type: 'payments', action: 'paid_out', links: { payment: `PM${n}` } }));
  const body = JSON.stringify({ events });
  const headers = { 'content-type': 'application/json', 'webhook-signature': createHmac('sha256', secrets.PARTNER).update(body).digest('hex') };
  const { id } = await stage.send({ source: 'gocardless', body, headers });
  await stage.until('all jobs have ended', () => rows('dead') === 1 && rows('jobs') === 0);
  stage.application.refuses = () => false;

  const page = await open();
  await stage.visit(page, `deliveries/${id}`, 'payments');
  await page.getByRole('button', { name: 'Replay…' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByText('Event 1: dead, and will run again').waitFor();
  await dialog.getByText('Events 2, 3: finished, and will not run').waitFor();
  assert.match(await dialog.locator('.subject').innerText(), /gocardless[^]*"EV1"/);
  assert.deepEqual(await violations(page), []);

  await dialog.getByRole('button', { name: 'Replay' }).click();
  await page.locator('.timeline').getByText('anna replayed it for ledger').waitFor();
  await page.getByText('Handled by').waitFor();
  assert.equal(accepted('/ledger'), 3);
});

test('a finished delivery runs again only if the operator asks for that', async () => {
  const { id } = await stage.send(partner(JSON.stringify({ type: 'order.paid', data: { id: 'finished' } })));
  await stage.until('both handlers are done', () => accepted('finished') === 2 && rows('jobs') === 0);

  const page = await open();
  await stage.visit(page, `deliveries?handler=shipping&preview=${id}`, 'Deliveries');
  await page.getByRole('button', { name: 'Replay…' }).click();
  const dialog = page.getByRole('dialog', { name: 'Nothing to replay' });
  assert.deepEqual([await dialog.getByLabel('shipping').isChecked(), await dialog.getByLabel('archive').isChecked()], [true, false]);

  await dialog.getByLabel('Also run finished handlers again').click();
  await page.getByRole('button', { name: 'Replay', exact: true }).click();
  await stage.until('one handler runs again', () => accepted('finished') >= 3 && rows('jobs') === 0);
  assert.equal(accepted('finished'), 3);
});

test('a delivery that changes behind the dialog gets a new plan', async () => {
  stage.application.refuses = ({ path }) => path === '/shipping';
  const id = await sendDead('order.changed', 'changed');
  stage.application.refuses = () => false;

  const page = await open();
  await stage.visit(page, `deliveries/${id}`, 'order.changed');
  await page.getByRole('button', { name: 'Replay…' }).click();
  await page.getByRole('dialog').getByText('dead, and will run again').waitFor();
  await stage.command(`deliveries/${id}/replay`);
  await stage.until('the other replay has run', () => rows('jobs') === 0);

  await page.getByRole('button', { name: 'Replay', exact: true }).click();
  await page.getByRole('dialog', { name: 'Nothing to replay' }).getByText('has changed since it was shown').waitFor();
});

test('a replay confirmed as 3 runs those 3 despite a wrong clock, and links to each outcome', async () => {
  stage.application.refuses = ({ path }) => path === '/shipping';
  for (const id of ['fixed-1', 'broken-1', 'fixed-2']) await sendDead('parcel.sent', id);

  const page = await open();
  await page.clock.setSystemTime(Date.now() + 2 * 3_600_000);
  await stage.visit(page, 'deliveries?state=dead&event=parcel.sent&since=1h', 'Deliveries');
  await page.getByRole('row', { name: 'fixed-2' }).waitFor();
  await page.getByRole('button', { name: 'Replay all that match…' }).click();
  await page.getByLabel('To confirm, type 3').fill('3');
  await sendDead('parcel.sent', 'later');

  stage.application.refuses = ({ body }) => body.includes('broken');
  await page.getByRole('button', { name: 'Start the replay' }).click();
  const failed = page.getByRole('link', { name: '1 failed again' });
  await failed.waitFor();
  await page.getByRole('link', { name: '2 succeeded' }).waitFor();
  await page.locator('main .badge', { hasText: 'failed again' }).waitFor();
  assert.deepEqual(await violations(page), []);

  await failed.click();
  await page.getByText('1 delivery matches').waitFor();
  await page.getByRole('row', { name: 'broken-1' }).waitFor();
  assert.equal(rows('dead'), 2);
});

test('a delivery’s page has one count of failures', async () => {
  stage.application.refuses = ({ path }) => path === '/crm';
  const { id } = await stage.send(partner(JSON.stringify({ type: 'contact.added', data: { id: 'contact' } })));
  for (const attempts of [1, 2, 3]) {
    await stage.until('an attempt has failed', () => rows(`jobs where delivery = '${id}' and state = 'waiting' and attempt = ${attempts}`) === 1);
    if (attempts < 3) await stage.command(`deliveries/${id}/replay`);
  }

  const page = await open();
  await stage.visit(page, `deliveries/${id}`, 'contact.added');
  await page.getByRole('heading', { name: 'crm failed 3 times' }).waitFor();
  assert.deepEqual((await page.locator('main').innerText()).match(/failed (once|\d+ times)/g), ['failed 3 times']);
});

test('a tenant gets a link to an earlier delivery only if it is its own', async () => {
  const send = async (/** @type {string} */ tenant, /** @type {string} */ type) =>
    (await stage.send({ ...partner(JSON.stringify({ type, tenant }), { id: 'same-id' }), source: 'shared' })).id;
  const first = await send('acme', 'first');
  const conflicts = { acme: await send('acme', 'second'), initech: await send('initech', 'second') };

  for (const [tenant, id] of Object.entries(conflicts)) {
    const page = await stage.dashboard();
    await page.getByLabel('Token').fill((await stage.command('tenant-tokens', { tenant, name: 'portal' })).token);
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByRole('button', { name: 'Log out' }).waitFor();
    await stage.visit(page, `deliveries/${id}`, 'second');
    await page.getByText('It does not run until you replay it').waitFor();

    const links = await page.getByRole('link', { name: 'See the earlier one' }).evaluateAll((found) => found.map((link) => link.getAttribute('href')));
    assert.deepEqual(links, tenant === 'acme' ? [`#/deliveries/${first}`] : []);
  }
});
