// Tests what an operator sees of an outage: the charts, the handler's state, a pause, and the test alert.
// The cases build on each other.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { violations } from './axe.mjs';
import { github } from './events.mjs';
import { Stage } from './stage.mjs';

const BACKLOG = 40;

/** The breaker stays open for the whole test, so only "Retry now" can end the outage. */
const more = (application) => `
[breaker]
open_for = "10m"
longest = "10m"

[[forward]]
name = "crm"
from = "github"
to = "${application}/crm"
sign = "none"
order = "none"
concurrency = 2
`;

/** An outage of three hours ago. The responses took 32 ms, and the slowest 1 s. Handler 0 stands for all handlers. */
const EARLIER_OUTAGE = `
  insert into hookgate.handler_history (grain, handler, at, pending, oldest_seconds, response_times)
  select 60, handler, now_minute - interval '3 hours', pending, 600, array_fill(0, '{20}') || 9800 || array_fill(0, '{19}') || 200
    from date_trunc('minute', now()) now_minute,
         (values (0, 1500), ((select id from hookgate.handlers where name = 'billing'), 1200)) backlogs (handler, pending)`;

/** The progress is measured against the sampled backlog. This saves waiting for the gateway's next sample. */
const BACKLOG_SAMPLE = `
  insert into hookgate.handler_history (grain, handler, at, pending, response_times)
  select 60, id, date_trunc('minute', now()), ${BACKLOG}, '{}' from hookgate.handlers where name = 'crm'
      on conflict (grain, handler, at) do update set pending = excluded.pending`;

let stage;
let page;
before(async () => {
  stage = await Stage.open({ more });
  page = await stage.dashboard('anna', { reducedMotion: 'reduce' });
});
after(() => stage.close());

const button = (name) => page.getByRole('button', { name, exact: true });
const plot = (name, of = page) => of.getByRole('slider', { name });
const outage = (of = page) => of.getByRole('group', { name: 'Outage of crm' });
const figure = (name) => page.locator('.figures > div').filter({ hasText: name });
const parameter = (name) => new URLSearchParams(page.url().split('?')[1]).get(name);
const selectedRange = () => page.getByRole('group', { name: 'Time range' }).locator('[aria-current]');

/** Moves through a chart with the keys, and returns the index of the first interval whose values match. */
async function findInterval(name, pattern) {
  await plot(name).press('Home');
  return plot(name).evaluate((chart, source) => {
    for (let n = 0; n < 60; n += 1) {
      if (new RegExp(source).test(chart.ariaValueText)) return n;
      chart.dispatchEvent(new KeyboardEvent('keydown', { key: 'ArrowRight' }));
    }
    return -1;
  }, pattern.source);
}

/** Refreshes the page until `holds` is true, instead of waiting for the page's own timer. */
function refreshUntil(what, holds) {
  const holdsAfterRefresh = async () => {
    await stage.refresh(page);
    return holds();
  };
  return stage.until(what, holdsAfterRefresh);
}

test('the backlog, the oldest job and the response time follow the range, for all handlers and for one', async () => {
  stage.sql(EARLIER_OUTAGE);
  await stage.visit(page, '', 'Overview');
  assert.equal(await figure('Response time').count(), 0);

  await page.getByRole('link', { name: '6 h' }).click();
  await figure('Response time').waitFor();
  assert.match(await figure('Response time').innerText(), /\s(2\d|3\d) ms\s+last 6 h\s+p99: (0\.9|1) s/);
  const interval = await findInterval('Backlog', /1,500 pending jobs/);
  assert.ok([28, 29].includes(interval), `three hours ago is in the middle, not at ${interval}`);
  assert.equal(await findInterval('Oldest pending job', /10 min/), interval);
  assert.equal(await findInterval('Response time', /ms p50, \d+ ms p95, [\d.]+ s p99/), interval);

  await page.getByRole('link', { name: 'billing', exact: true }).click();
  await page.getByRole('heading', { level: 1, name: 'billing' }).waitFor();
  assert.equal(await findInterval('Backlog', /1,200 pending jobs/), interval);
  await stage.visit(page, 'handlers/shipping?range=6h', 'shipping');
  assert.equal(await findInterval('Backlog', /: [1-9]/), -1);
});

test('the range stays when you change pages, and Back restores the earlier one', async () => {
  const open = (name) => page.getByRole('navigation').getByRole('link', { name }).click();
  await page.getByRole('link', { name: '24 h' }).click();
  await selectedRange().getByText('24 h').waitFor();
  await open('Audit');
  await page.getByRole('heading', { name: 'Audit' }).waitFor();
  await page.reload();
  await open('Overview');
  await selectedRange().getByText('24 h').waitFor();
  assert.equal(parameter('range'), '24h');
  assert.match(await page.getByRole('row', { name: /^stripe/ }).getByRole('link', { name: '0' }).getAttribute('href'), /since=24h/);

  await page.getByRole('link', { name: '1 h' }).click();
  await selectedRange().getByText('1 h').waitFor();
  await page.goBack();
  await selectedRange().getByText('24 h').waitFor();
});

test('a handler that is down shows its cause, its backlog and its next test', async () => {
  stage.application.refuses = ({ path }) => path === '/crm';
  await Promise.all(Array.from({ length: BACKLOG }, () => stage.send(github())));

  for (const hash of ['?range=1h', 'handlers/crm']) {
    await stage.visit(page, hash);
    // Errors from the application open the breaker only after 20 seconds.
    const nextTest = outage().getByText(/in \d+ min/);
    await refreshUntil('the breaker is open', () => nextTest.isVisible());
    assert.match(await outage().innerText(), /Cause\s+status 500.*Backlog\s+40 jobs\s+Next test\s+in \d+ min\s+Retry now/s);
    assert.deepEqual(await violations(page), []);
  }

  assert.match(await page.getByRole('listitem').filter({ has: outage() }).innerText(), /^crm is down.*column "vat_id" does not exist/s);

  const reader = await stage.dashboard('reader');
  await outage(reader).waitFor();
  assert.equal(await outage(reader).getByRole('button').count(), 0);
  await reader.context().close();
});

test('"Retry now" says so if it changed nothing', async () => {
  await page.route('**/handlers/crm/retry', (route) => route.fulfill({ json: { handler: 'crm', retried: 0 } }), { times: 1 });
  await button('Retry now').click();
  await page.getByText('Nothing changed.').waitFor();
  assert.equal(await page.getByText('Requested a test of crm').count(), 0);
});

test('"Retry now" ends the outage, and the page shows the progress until the backlog is gone', async () => {
  // The application responds to ten requests, and then waits for the test.
  let release;
  const released = new Promise((resolve) => (release = resolve));
  let requests = 0;
  stage.application.waits = ({ path }) => path === '/crm' && ++requests > 10 && released;
  stage.application.refuses = () => false;

  stage.sql(BACKLOG_SAMPLE);
  await button('Retry now').click();
  await page.getByText('Requested a test of crm').waitFor();
  await refreshUntil('a quarter is done', () => outage().getByText('30 of 40 jobs').isVisible());
  assert.match(await outage().innerText(), /Progress\s+25%.*Time left\s+(about \d|estimating)/s);
  assert.equal(await outage().getByRole('progressbar').evaluate(({ position }) => position), 0.25);
  assert.deepEqual(await violations(page), []);

  release();
  await refreshUntil('it has caught up', () => outage().isHidden());
});

test('a bar opens its deliveries with a click, with Enter and with a second tap', async () => {
  const listsBar = async (count, of = page) => {
    await of.getByText(new RegExp(`^${count} deliver(y matches|ies match)$`)).waitFor();
  };
  await stage.visit(page, '?range=30d', 'Overview');
  const bar = await findInterval('Deliveries', /: [1-9]/);
  const [, count] = /(\d+) received/.exec(await plot('Deliveries').getAttribute('aria-valuetext'));
  const barPosition = async (of) => ({ x: ((await plot('Deliveries', of).boundingBox()).width * (bar + 0.5)) / 60, y: 100 });

  await plot('Deliveries').click({ position: await barPosition(page) });
  await listsBar(count);
  assert.equal(Date.parse(parameter('before')) - Date.parse(parameter('after')), 12 * 3_600_000);

  await stage.visit(page, 'handlers/crm?range=30d', 'crm');
  await plot('Attempts').press('Home');
  await plot('Attempts').press('Enter');
  await listsBar(0);
  assert.equal(parameter('handler'), 'crm');

  const phone = await stage.session('reader', { hasTouch: true, viewport: { width: 390, height: 844 } });
  await stage.visit(phone, '?range=30d', 'Overview');
  await plot('Deliveries', phone).tap({ position: await barPosition(phone) });
  await phone.getByText(`${count} received`).waitFor();
  await plot('Deliveries', phone).tap({ position: await barPosition(phone) });
  await listsBar(count, phone);
  await phone.context().close();
});

test('an interval that has response times but no backlog sample yet is not drawn as zero', async (t) => {
  t.after(() => page.unrouteAll({ behavior: 'ignoreErrors' }));
  await page.route('**/handler-history?*', (route) => {
    const first = Date.parse(new URL(route.request().url()).searchParams.get('after'));
    const interval = (n) => new Date(first + n * 15_000).toISOString();
    const responseTime = { p50_seconds: 1, p95_seconds: 1, p99_seconds: 1 };
    const items = [
      { at: interval(58), pending: 428, oldest_pending_seconds: 90, response_time: responseTime },
      { at: interval(59), pending: 0, oldest_pending_seconds: null, response_time: responseTime },
    ];
    return route.fulfill({ json: { items, response_time: responseTime } });
  });

  await stage.visit(page, 'handlers/crm?range=15m', 'crm');
  assert.match(await plot('Backlog').getAttribute('aria-valuetext'), /: – pending jobs/);
  assert.match(await plot('Oldest pending job').getAttribute('aria-valuetext'), /: – age/);
  assert.match(await plot('Response time').getAttribute('aria-valuetext'), /: 1 s p50/);
});

test('a handler says that its source is paused, why and until when', async () => {
  await stage.command('pause', { source: 'github', reason: 'new secret', for: '1h' });
  const note = /^Its source github is paused, ends in (59 min|1 h): new secret$/;

  await stage.visit(page, 'handlers', 'Handlers');
  await page.getByRole('row', { name: /^crm/ }).getByText(note).waitFor();
  assert.equal(await page.getByRole('row', { name: /^billing/ }).getByText(note).count(), 0);

  await stage.visit(page, 'handlers/crm', 'crm');
  assert.deepEqual(await violations(page), []);
  await page.getByText(note).getByRole('link', { name: 'github' }).click();
  await page.getByRole('heading', { level: 1, name: 'github' }).waitFor();
  await stage.command('resume', { source: 'github' });
});

test('the page of a silent source shows its incident', async () => {
  stage.configure((toml) => toml.replace('[source.shopify]\n', '[source.shopify]\nmax_silence = "1h"\n'));
  await stage.command('reload');
  const makeSilent = `update hookgate.arrivals set last_at = now() - interval '2 hours'
    where source = (select id from hookgate.sources where name = 'shopify') returning source`;
  await stage.until('the source is tracked', () => stage.sql(makeSilent));

  const incident = page.getByRole('heading', { name: 'Source shopify has received nothing for 120 minutes' });
  await stage.visit(page, 'sources/shopify', 'shopify');
  await refreshUntil('the incident is shown', () => incident.isVisible());
  assert.deepEqual(await violations(page), []);

  await stage.visit(page, 'sources/stripe', 'stripe');
  assert.equal(await incident.count(), 0);
});

test('a pause takes a reason and an end', async () => {
  await stage.visit(page, 'handlers/crm', 'crm');
  await button('Pause').click();
  await page.getByLabel('Reason').fill('database migration');
  await page.getByLabel('Ends').selectOption('In 8 hours');
  assert.deepEqual(await violations(page), []);
  await page.getByRole('dialog').getByRole('button', { name: 'Pause' }).click();
  await page.getByText(/By anna .*, ends in [78] h: database migration/).waitFor();
});

test('a test alert says whether it was delivered, and why not', async () => {
  const send = async (result) => {
    await button('Send a test alert…').click();
    await button('Send').click();
    const dialog = page.getByRole('dialog', { name: result });
    const text = await dialog.innerText();
    await dialog.getByRole('button', { name: 'Close' }).click();
    return text;
  };
  await stage.visit(page, 'handlers', 'Handlers');
  assert.match(await send('No handler receives alerts'), /from = "hookgate"/);

  stage.configure((toml) => `${toml}\n[[forward]]\nname = "pager"\nfrom = "hookgate"\nto = "${stage.application.url}/pager"\nsign = "none"\n`);
  await stage.command('reload');
  assert.match(await send('The test alert was delivered'), /pager\s+delivered/);
  assert.ok(stage.application.accepted.some(({ path, body }) => path === '/pager' && body.includes('incident.test')));

  stage.application.refuses = ({ path }) => path === '/pager';
  assert.match(await send('The test alert did not reach every handler'), /pager\s+failed.*500/s);
});
