// Tests that charts, searches and counts agree with the database, and that an operator can follow and unblock an object.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';

import { violations } from './axe.mjs';
import { github, partner, stripe } from './events.mjs';
import { Stage } from './stage.mjs';

/** `orders` retries only when an operator asks. `mirror` retries at once. @param {string} application */
const more = (application) => `
[[forward]]
name = "orders"
from = "partner"
events = ["order.*"]
to = "${application}/orders"
sign = "none"
retry = ["1h", "1h", "1h", "1h"]
block_for = "1d"
breaker = false

[[forward]]
name = "crm"
from = "github"
to = "${application}/crm"
sign = "none"
order = "none"

[[forward]]
name = "mirror"
from = "partner"
events = ["stock.*"]
to = "${application}/mirror"
sign = "none"
retry = ["10ms", "1h"]
block_for = "1d"
breaker = false

[[forward]]
name = "ledger"
from = "stripe"
events = ["charge.*"]
to = "${application}/ledger"
sign = "none"
attempts = 1
`;

let stage;
let page;
const faults = [];
before(async () => {
  stage = await Stage.open({ more });
  page = await stage.dashboard('anna', { reducedMotion: 'reduce' });
  page.on('pageerror', (error) => faults.push(error.stack));
});
afterEach(async () => {
  stage.application.refuses = () => false;
  stage.application.waits = () => undefined;
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  assert.deepEqual(faults.splice(0), []);
});
after(() => stage.close());

const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const link = (name) => page.getByRole('link', { name, exact: true });
const says = (text) => page.getByText(text, { exact: true }).waitFor();
const figure = (name) => page.locator('.figures > div').filter({ hasText: name }).locator('dd').first().textContent();
const parameter = (name) => new URLSearchParams(page.url().split('?')[1]).get(name);
const visitList = (query) => stage.visit(page, `deliveries?${query}`, 'Deliveries');
const number = (query) => Number(stage.sql(query));
const rowsOf = (table, handler) => `hookgate.${table} x where x.subscription in (
  select u.id from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler where h.name = '${handler}')`;

/** Waits until a handler has this many rows in a table. */
function has(handler, count, table, condition = 'true') {
  return stage.until(`${handler} has ${count} ${table}`, () => number(`select count(*) from ${rowsOf(table, handler)} and ${condition}`) === count);
}

async function send(id, type, data) {
  return (await stage.send(partner(JSON.stringify({ type, data }), { id }))).id;
}

/** Moves the time of receipt of all waiting GitHub deliveries back, as if they had waited that long. */
function age(minutes) {
  const earlier = (id) => `(lpad(to_hex(('x' || left(replace(${id}::text, '-', ''), 12))::bit(48)::bigint - ${minutes * 60_000}), 12, '0')
    || right(replace(${id}::text, '-', ''), 20))::uuid`;
  stage.sql(`
    update hookgate.deliveries set id = ${earlier('id')}, received_at = received_at - interval '${minutes} minutes'
     where id in (select delivery from ${rowsOf('jobs', 'crm')});
    update hookgate.jobs set delivery = ${earlier('delivery')} where delivery in (select delivery from ${rowsOf('jobs', 'crm')})`);
}

/** Checks the totals and every bar of a handler's attempts against the database, and opens each bar. */
async function checkAttempts(handler) {
  const chart = page.getByRole('slider', { name: 'Attempts' });
  const visit = () => stage.visit(page, `handlers/${handler}?range=15m`, handler);
  const ended = `(select *, date_bin('15 s', ended_at, 'epoch') as bar from ${rowsOf('attempts', handler)}) a`;
  const counts = `count(*) filter (where outcome = 'ok'), count(*) filter (where outcome = 'failed')`;

  await visit();
  assert.equal(`${await figure('Jobs done')}|${await figure('Failed attempts')}`, stage.sql(`select ${counts} from ${ended}`));

  const bars = stage.sql(`select extract(epoch from bar)::bigint, ${counts}, string_agg(distinct delivery::text, ',') from ${ended} group by bar`);
  for (const [start, done, failed, deliveries] of bars.split('\n').map((line) => line.split('|'))) {
    await visit();
    const time = await page.evaluate((seconds) => new Date(seconds * 1000).toTimeString().slice(0, 8), start);
    await chart.press('End');
    while (!(await chart.getAttribute('aria-valuetext')).startsWith(time)) await chart.press('ArrowLeft');
    assert.match(await chart.getAttribute('aria-valuetext'), new RegExp(`: ${done} done, ${failed} failed$`));

    await chart.press('Enter');
    const ids = deliveries.split(',');
    await page.getByText(new RegExp(`^${ids.length} deliver(y matches|ies match)$`)).waitFor();
    const listed = await page.locator('.long tr[data-key]').evaluateAll((rows) => rows.map((row) => row.dataset.key));
    assert.deepEqual(listed.sort(), ids.sort());
  }
}

test('after a pause, the charts count jobs when they ran, and each bar opens its deliveries', async () => {
  await stage.command('pause', { source: 'github' });
  for (let n = 0; n < 12; n += 1) await stage.send(github());
  // A day has its own partition, and the previous one may not exist.
  age(Math.min(40, number(`select floor(extract(epoch from min(received_at)) % 86400 / 60) from hookgate.deliveries`)));
  await stage.visit(page, 'handlers/crm?range=15m', 'crm');
  assert.equal(await figure('Jobs done'), '0');

  await stage.command('resume', { source: 'github' });
  await has('crm', 12, 'attempts');
  await stage.refresh(page);
  assert.equal(await figure('Jobs done'), '12', 'the open page follows the catch-up');
  await checkAttempts('crm');
  assert.deepEqual(await violations(page), []);

  await stage.until('all jobs are done', () => number('select count(*) from hookgate.jobs') === 0);
  await stage.visit(page, '?range=15m', 'Overview');
  assert.equal(await figure('Jobs done'), stage.sql(`select count(*) from hookgate.attempts where outcome = 'ok'`));
});

test('after an outage, the charts count every attempt, and a bar leaves out other handlers’ deliveries', async () => {
  stage.application.refuses = ({ path }) => path === '/mirror';
  for (let n = 0; n < 4; n += 1) await send(`stock-${n}`, 'stock.changed', { id: `S-${n}` });
  await send('other', 'note.added', { id: 'N-1' });
  await has('mirror', 8, 'attempts');

  stage.application.refuses = () => false;
  for (const lane of stage.sql(`select encode(lane, 'hex') from ${rowsOf('jobs', 'mirror')}`).split('\n')) await stage.command(`lanes/${lane}/retry`, {});
  await has('mirror', 0, 'jobs');
  await checkAttempts('mirror');
});

test('a browser whose clock is an hour slow shows the same totals', async () => {
  await stage.send(github());
  await has('crm', 0, 'jobs');
  const slow = await stage.dashboard('anna');
  await slow.clock.setSystemTime(Date.now() - 3_600_000);
  await stage.visit(slow, 'handlers/crm?range=15m', 'crm');

  const done = await slow.locator('.figures > div').filter({ hasText: 'Jobs done' }).locator('dd').first().textContent();
  assert.equal(Number(done), number(`select count(*) from ${rowsOf('attempts', 'crm')} and outcome = 'ok'`));
  await slow.context().close();
});

test('a search for a customer finds all of their events, and counts the failing ones', async () => {
  stage.application.refuses = ({ path }) => path === '/ledger';
  await stage.send(stripe('customer.updated', { customer: 'cus_sought', invoice: 'cus_sought' }));
  await stage.send(stripe('invoice.paid', { customer: 'cus_sought' }));
  await stage.send(stripe('charge.failed', { customer: 'cus_sought' }));
  await stage.send(stripe('charge.failed', { customer: 'cus_other' }));
  await has('ledger', 2, 'dead');

  await visitList('search=cus_sought');
  await says('3 deliveries match');
  await link('Failing 1').waitFor();
  assert.deepEqual(await violations(page), []);
  await link('Show only exact matches').click();
  await says('1 delivery matches');
});

test('the count of the unfiltered list is never shown as that of a search', async () => {
  await visitList('');
  await page.locator('.tally').getByText(/^\d+ deliveries$/).waitFor();
  await page.evaluate(() => {
    window.counts = new Set();
    const record = () => window.counts.add(document.querySelector('.tally b').textContent);
    new MutationObserver(record).observe(document.querySelector('.found'), { subtree: true, childList: true, characterData: true });
  });

  await page.keyboard.press('/');
  await page.keyboard.insertText('cus_sought');
  await says('3 deliveries match');
  const counts = await page.evaluate(() => [...window.counts]);
  assert.deepEqual(counts.filter((text) => /^\d+ deliver(y|ies) match/.test(text)), ['3 deliveries match']);
});

test('an unfinished search shows its exact matches, and no tab says 0', async () => {
  const unfinished = { items: [], count: 0, next: 'more', reached: new Date().toISOString() };
  // The first page of each request ends early, and the next never arrives.
  await page.route(/\/deliver(ies|y-count)\?.*search=/, (route) => route.request().url().includes('cursor=') || route.fulfill({ json: unfinished }));
  const lastCount = page.waitForResponse(/delivery-count\?.*state=pending/);
  await visitList('search=cus_sought');
  await says('At least 1 delivery matches');
  await lastCount;
  assert.doesNotMatch(await page.getByRole('group', { name: 'Delivery counts' }).textContent(), /0/);
});

test('a filter that was typed without Enter applies to a tab and to a bulk action', async () => {
  stage.application.refuses = ({ path }) => path === '/shipping';
  for (const [n, type] of ['parcel.lost', 'parcel.lost', 'parcel.late'].entries()) await send(`parcel-${n}`, type, { id: `P-${n}` });
  await has('shipping', 3, 'dead');
  const type = async (query, label, text) => {
    await visitList(query);
    await button('More filters').click();
    await page.getByLabel(label, { exact: true }).pressSequentially(text);
  };

  await type('source=partner', 'Event type', 'parcel.lost');
  await page.getByRole('link', { name: /^Dead/ }).click();
  await says('2 deliveries match');
  assert.deepEqual(['event', 'state'].map(parameter), ['parcel.lost', 'dead']);

  await type('source=partner&state=dead', 'Search', 'parcel.late');
  await button('Replay all that match…').click();
  await page.getByRole('dialog').getByText('containing “parcel.late”').waitFor();

  // A person holds the button down for a moment.
  await type('source=partner&state=dead', 'Event type', 'parcel.lost');
  await button('Dismiss all that match…').click({ delay: 150 });
  await button('Dismiss', page.getByRole('dialog', { name: 'Dismiss 2 dead jobs?' })).click();
  await link('Dismissed 2').waitFor();
  await has('shipping', 1, 'dead', 'dismissed_at is null');
});

test('the tabs follow the jobs that a replay has queued', async () => {
  await visitList('event=parcel.late');
  await link('Dead 1').waitFor();
  // With a clock that stands still, no count expires.
  await page.evaluate(() => (Date.now = ((now) => () => now)(Date.now())));
  let release;
  stage.application.waits = () => new Promise((resolve) => (release = resolve));
  await page.getByText('parcel-2').click();
  await button('Replay…').click();
  await button('Replay').click();
  await link('Pending 1').waitFor();
  await link('Dead 0').waitFor();

  await stage.until('the job runs', () => release);
  release();
  await link('Done 1').waitFor();
  await link('Pending 0').waitFor();
});

test('a delivery with a dead and a retrying job has the badge of its tab', async () => {
  stage.application.refuses = ({ path }) => path === '/shipping' || path === '/orders';
  await send('both', 'order.split', { id: 'O-0' });
  for (const state of ['dead', 'retrying']) {
    await visitList(`event=order.split&state=${state}`);
    await link('Dead 1').waitFor();
    await link('Retrying 1').waitFor();
    await page.locator('td.state').getByText(state).waitFor();
  }
});

test('an object’s page shows what waits behind what, and unblocks it', async () => {
  const card = page.getByRole('listitem').filter({ hasText: 'orders is blocked' });
  const job = (id) => page.getByRole('row').filter({ has: page.getByText(id, { exact: true }) }).getByRole('listitem').filter({ hasText: 'orders' });
  const delivered = () => stage.application.accepted.filter(({ path, body }) => path === '/orders' && body.includes('O-1')).map(({ body }) => JSON.parse(body).type);
  stage.application.refuses = ({ path, body }) => path === '/orders' && /paid|packed/.test(body);
  const ids = {};
  for (const name of ['created', 'paid', 'packed', 'shipped']) ids[name] = await send(`evt-${name}`, `order.${name}`, { id: 'O-1' });
  await has('orders', 1, 'jobs', `failures > 0 and delivery = '${ids.paid}'`);

  await visitList('event=order.shipped');
  await link('O-1').click();
  await card.getByText('2 events are waiting').waitFor();
  assert.deepEqual(await page.locator('a.event').allTextContents(), ['order.created', 'order.paid', 'order.packed', 'order.shipped']);
  assert.match(await job('evt-created').textContent(), /^done/);
  assert.match(await job('evt-paid').textContent(), /^retrying.*vat_id/);
  assert.match(await job('evt-shipped').textContent(), /^pending.*waits behind order.paid evt-paid/);
  assert.deepEqual(await violations(page), []);

  await button('Skip', card).click();
  await page.getByRole('dialog').getByText('evt-paid').waitFor();
  await button('Skip', page.getByRole('dialog')).click();
  await job('evt-shipped').getByText('waits behind order.packed evt-packed').waitFor();
  await job('evt-paid').filter({ hasText: /^dead/ }).waitFor();

  await stage.visit(page, `deliveries/${ids.shipped}`, 'order.shipped');
  await link('Object history').click();
  await card.getByText('1 event is waiting').waitFor();
  stage.application.refuses = () => false;
  await button('Retry', card).click();
  await card.waitFor({ state: 'detached' });
  await stage.until('the others are delivered', () => delivered().length === 3);
  assert.deepEqual(delivered(), ['order.created', 'order.packed', 'order.shipped']);
});

test('the Blocked tab keeps a lane while its retry is due or running, and Skip names its job', async () => {
  const lane = page.getByRole('row', { name: /^O-2/ });
  stage.application.refuses = ({ path }) => path === '/orders';
  const first = await send('evt-first', 'order.created', { id: 'O-2' });
  const second = await send('evt-second', 'order.shipped', { id: 'O-2' });
  await has('orders', 1, 'jobs', `failures > 0 and delivery = '${first}'`);
  await stage.visit(page, 'lanes?state=blocked', 'Lanes');
  await lane.getByText('Next attempt in').waitFor();
  assert.deepEqual(await violations(page), []);

  let release;
  stage.application.waits = () => new Promise((resolve) => (release = resolve));
  await stage.command('pause', { handler: 'orders' });
  await button('Retry', lane).click();
  await lane.getByText('A retry is due.').waitFor();
  await stage.command('resume', { handler: 'orders' });
  await stage.until('the retry runs', () => release);
  await stage.refresh(page);
  await lane.getByText('A retry is running.').waitFor();
  stage.application.waits = () => undefined;
  release();
  await has('orders', 2, 'attempts', `delivery = '${first}'`);

  // Someone else skips the job while the dialog is open.
  await button('Skip', lane).click();
  await page.getByRole('dialog').getByText('evt-first').waitFor();
  await stage.command(`lanes/${stage.sql(`select encode(lane, 'hex') from hookgate.jobs where delivery = '${first}' and failures > 0`)}/skip`, {});
  await has('orders', 1, 'jobs', `failures = 1 and delivery = '${second}'`);
  await button('Skip', page.getByRole('dialog')).click();
  await page.getByText('already skipped').waitFor();
  await has('orders', 0, 'dead', `delivery = '${second}'`);

  await lane.getByRole('link', { name: 'O-2' }).click();
  await page.getByRole('heading', { name: 'History of O-2' }).waitFor();
});

test('the history of a key that covers several objects starts with the one that the user came from', async () => {
  const ids = [];
  for (const id of [11, 12, 11]) {
    const payload = { action: 'queued', workflow_job: { id, run_id: 5, status: 'queued' } };
    ids.push((await stage.send(github({ event: 'workflow_job', payload }))).id);
  }
  const listed = () => page.locator('a.event').evaluateAll((links) => links.map(({ hash }) => hash.split('/').at(-1)));

  await stage.visit(page, `deliveries/${ids[0]}`);
  await link('Object history').click();
  await page.getByRole('heading', { name: /History of .*workflow_job\/11/ }).waitFor();
  assert.deepEqual(await listed(), [ids[0], ids[2]]);

  await page.getByRole('link', { name: 'Show all objects' }).click();
  await page.getByRole('link', { name: /workflow_job\/12/ }).waitFor();
  assert.deepEqual(await listed(), ids);
});

test('Compare shows an empty list as it is, and marks the delivery that failed with its error', async () => {
  stage.application.refuses = ({ path, body }) => path === '/shipping' && body.includes('[]');
  const first = await send('full', 'box.packed', { id: 'B-1', items: [1] });
  const second = await send('empty', 'box.packed', { id: 'B-2', items: [] });
  await stage.until('both have ended', () => !stage.sql(`select 1 from hookgate.jobs where delivery in ('${first}', '${second}')`));

  await stage.visit(page, `compare?first=${first}&second=${second}`, 'Compare deliveries');
  const items = page.getByRole('row', { name: 'data.items' });
  assert.deepEqual(await items.getByRole('cell').allTextContents(), ['data.items', '[1]', '[]']);
  assert.deepEqual([await items.locator('.succeeded').textContent(), await items.locator('.failed').textContent()], ['[1]', '[]']);
  await page.locator('.compared > div').last().getByText('column "vat_id" does not exist').waitFor();
  assert.deepEqual(await violations(page), []);
});
