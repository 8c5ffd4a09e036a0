// Tests a handler's page, the charts, the cards of problems, and the list of deliveries with its filters and selection.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { github, partner, stripe } from './events.mjs';
import { Stage } from './stage.mjs';

const LONG_NAME = 'customer.subscription.pending_update_expired.for_a_very_long_time';
const ERROR_PAGE = '<!DOCTYPE html><html><head><title>Down for repairs</title></head><body><h1>Sorry</h1></body></html>';

let stage;
let page;
before(async () => {
  stage = await Stage.open();
  stage.application.complaint = ERROR_PAGE;
  stage.application.refuses = ({ path, body }) => path === '/shipping' && body.includes('lost-');
  for (const id of ['fine-1', 'lost-1', 'lost-2', 'lost-3']) await stage.send(parcel(id));
  page = await stage.dashboard('anna');
  await page.getByText('shipping has 3 dead jobs').waitFor();
});
after(() => stage.close());

/** @param {string} id */
function parcel(id, type = 'parcel.sent') {
  return partner(JSON.stringify({ type, data: { id } }));
}

/** @param {string} name */
function row(name) {
  return page.getByRole('row', { name });
}

test('a handler’s page has its figures, and its chart can be read with the pointer and the keys', async () => {
  await stage.visit(page, 'handlers/shipping?range=30d', 'shipping');
  const figure = (name) => page.locator('.figures > div').filter({ hasText: name }).locator('dd').first().textContent();
  assert.deepEqual([await figure('Jobs done'), await figure('Failed attempts')], ['1', '3']);
  assert.match(await figure('Mean delay'), /\d m?s$/);

  const plot = page.getByRole('slider', { name: 'Attempts' });
  const legend = page.getByRole('figure').filter({ has: plot }).locator('figcaption');
  /** The newest two intervals hold all attempts, even if one has just ended. */
  const failed = async () => Number(/(\d+) failed/.exec(await legend.textContent())[1]);
  await plot.press('End');
  const newest = await failed();
  await plot.press('ArrowLeft');
  assert.equal(newest + (await failed()), 3);
  await plot.hover({ position: { x: 1, y: 20 } });
  assert.equal(await plot.getAttribute('aria-valuenow'), '0');
  assert.match(await legend.textContent(), /^0 done0 failed/);

  await stage.visit(page, 'handlers/payout', 'payout');
  assert.equal(await figure('Mean delay'), '–', 'nothing was measured');
});

test('deliveries are filtered by handler, show their error, and the selected ones are replayed', async () => {
  await stage.visit(page, 'deliveries?state=dead', 'Deliveries');
  await row('lost-1').getByText(/^shipping: 500 Internal Server Error: [^<]*Sorry/).waitFor();
  await page.getByLabel('Handler').selectOption('archive');
  await page.getByText('No delivery matches').waitFor();
  await page.getByLabel('Handler').selectOption('shipping');
  await row('lost-3').getByRole('checkbox').check();
  await row('lost-1').getByRole('checkbox').click({ modifiers: ['Shift'] });
  await page.getByRole('button', { name: 'Replay 3 selected…' }).waitFor();
  await row('lost-2').getByRole('checkbox').uncheck();

  stage.application.refuses = () => false;
  await page.getByRole('button', { name: 'Replay 2 selected…' }).click();
  await page.getByLabel('To confirm, type 2').fill('2');
  await page.getByRole('button', { name: 'Start the replay' }).click();
  for (const id of ['lost-1', 'lost-3']) await row(id).waitFor({ state: 'detached' });
  const shipped = () => stage.application.accepted.filter(({ path }) => path === '/shipping').map(({ body }) => JSON.parse(body).data.id);
  await stage.until('both are shipped', () => shipped().length === 3);
  assert.deepEqual(shipped().sort(), ['fine-1', 'lost-1', 'lost-3']);
  assert.equal(await page.getByRole('button', { name: /selected/ }).count(), 0);
});

test('incidents and notices are one line each, and an incident can be acknowledged and muted', async () => {
  stage.application.refuses = ({ path }) => path === '/archive';
  const { id } = await stage.send(parcel('retried'));
  await stage.command('breakers/open', { name: `${stage.application.url}#shipping`, for: '1h' });
  await stage.visit(page, '', 'Overview');
  const cards = page.getByRole('region', { name: 'Needs attention' }).getByRole('listitem');
  const shipping = cards.filter({ hasText: 'shipping' });
  await shipping.getByRole('heading', { name: 'shipping is not called' }).waitFor();
  await shipping.getByText('shipping has 1 dead job').waitFor();
  await cards.getByRole('heading', { name: 'archive keeps failing on 1 event: 500', exact: true }).waitFor();
  assert.equal(await cards.count(), 3);
  for (const card of await cards.all()) assert.ok((await card.boundingBox()).height < 50);

  await shipping.getByRole('button', { name: 'Acknowledge' }).click();
  await shipping.getByText('Acknowledged by').waitFor();
  await shipping.getByRole('button', { name: 'Mute…' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Mute' }).click();
  await page.getByText('1 incident is muted').waitFor();
  await shipping.getByRole('button', { name: 'Unmute' }).click();
  await shipping.getByText('Acknowledged by').waitFor();

  assert.doesNotMatch((await cards.allTextContents()).join(), /</);
  await stage.command('jobs/cancel', { delivery: id, running: true });
  await stage.command('breakers/close', { name: `${stage.application.url}#shipping` });
  stage.application.refuses = () => false;
});

test('one search finds a key, text in a body, and a refused request', async () => {
  await stage.send(stripe('invoice.paid', { invoice: 'in_sought' }));
  await stage.send(stripe('invoice.voided', { invoice: 'in_sought_too' }));
  await stage.send(stripe('invoice.paid', { invoice: 'in_sought', secret: 'forged' }));
  const refused = page.getByRole('region', { name: 'More results' }).getByRole('link', { name: 'The signature does not match' });
  await stage.visit(page, 'deliveries?search=in_sought', 'Deliveries');
  await refused.waitFor();
  await row('invoice.paid').waitFor();
  await row('invoice.voided').waitFor();
  await page.getByLabel('Search', { exact: true }).fill('fine-1');
  await refused.waitFor({ state: 'detached' });
});

test('on a phone the places are one row, and an event’s name is whole', async () => {
  await stage.send(parcel('long', LONG_NAME));
  await page.setViewportSize({ width: 360, height: 740 });
  await stage.visit(page, 'deliveries', 'Deliveries');
  const tops = await page.locator('nav .place').evaluateAll((links) => links.map((link) => link.offsetTop));
  assert.equal(new Set(tops).size, 1);
  const name = page.getByRole('link', { name: /^customer\./ });
  assert.equal(await name.textContent(), LONG_NAME);
  const [inner, outer] = [await name.boundingBox(), await page.getByRole('cell').filter({ has: name }).boundingBox()];
  assert.ok(inner.x + inner.width <= outer.x + outer.width + 1 && inner.y + inner.height <= outer.y + outer.height + 1);
  assert.ok(outer.x + outer.width <= 360);
});

test('the card of a halted lane has its cause', async () => {
  stage.application.complaint = 'no such customer';
  stage.application.refuses = ({ path }) => path === '/billing';
  await stage.send(stripe('invoice.paid'));
  await stage.visit(page, 'handlers/billing', 'billing');
  await page.getByRole('heading', { name: 'halted lane' }).click();
  await page.getByRole('listitem').filter({ hasText: 'halted lane' }).getByText('no such customer').waitFor();
});

test('the card of a template’s refusals leads to the endpoint', async () => {
  const { url } = await stage.command('endpoints', { name: 'store.acme', secret: 'the right one' });
  const forged = github({ source: url.split('/in/')[1] });
  await stage.until('the endpoint is served', async () => (await stage.send(forged)).status === 401);
  await stage.visit(page, '', 'Overview');
  const line = page.getByRole('listitem').filter({ hasText: 'store: 1 request rejected' });
  await line.getByRole('heading').click();
  await line.getByRole('link', { name: 'store.acme' }).waitFor();
});

test('a tenant who logs in at an operator’s page gets their deliveries', async () => {
  const { token } = await stage.command('tenant-tokens', { tenant: 'acme', name: 'portal' });
  const own = await stage.dashboard();
  await stage.visit(own, 'audit', 'Log in');
  await own.getByLabel('Token').fill(token);
  await own.getByRole('button', { name: 'Log in' }).click();
  await own.getByRole('heading', { name: 'Deliveries', exact: true }).waitFor();
});

test('on a phone, an endpoint’s name is whole, and the navigation shows the current page', async () => {
  const name = `store.${'long'.repeat(12)}`;
  await stage.command('endpoints', { name });
  await page.setViewportSize({ width: 390, height: 800 });
  await stage.visit(page, 'endpoints', 'Endpoints');
  for (const words of [name, 'Endpoints']) {
    const { x, width } = await page.getByRole('link', { name: words }).boundingBox();
    assert.ok(x >= 0 && x + width <= 390, `${words} ends at ${x + width}`);
  }
});

test('if a proxy’s session has ended, or a script did not load, the page says so and offers a reload', async () => {
  const answers = [{ status: 302, headers: { location: '/login' } }, { status: 401, body: '<h1>Sign in</h1>' }, { status: 403 }];
  for (const answer of answers) {
    await stage.visit(page, 'handlers', 'Handlers');
    await page.route('**/*', (route) => route.fulfill(answer));
    await page.getByRole('link', { name: 'Audit' }).click();
    await page.getByRole('heading', { name: 'A proxy in front of the gateway rejected the request.' }).waitFor();
    await page.unroute('**/*');
  }
  await page.route('**/pages/sources.js', (route) => route.abort(), { times: 1 });
  await page.getByRole('link', { name: 'Sources' }).click();
  await page.getByRole('heading', { name: 'This page could not be loaded.' }).waitFor();
  await page.getByRole('button', { name: 'Reload' }).click();
  await page.getByRole('heading', { name: 'Sources' }).waitFor();
});
