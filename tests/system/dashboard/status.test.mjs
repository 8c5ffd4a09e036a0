// Tests that pages say only what is true about incidents, pauses and sources, and that rejected requests can be released.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { violations } from './axe.mjs';
import { github, secrets, shopify, stripe } from './events.mjs';
import { Stage } from './stage.mjs';

const more = (application) => `
[quarantine]
rate = "6000/m"

[source.keyed]
provider = "github"
secrets = [{ env = "GITHUB" }]
url_key = { env = "PARTNER" }

[source.former]
provider = "github"
secrets = [{ env = "GITHUB" }]
enabled = false

[[forward]]
name = "crm"
from = "github"
to = "${application}/crm"
sign = "none"
order = "none"

[[forward]]
name = "ledger"
from = "stripe"
to = "${application}/ledger"
sign = "none"
`;

/** Copies Stripe's rejected request. With this reason, requests wait for an operator although the secret is corrected. */
const copyRejectedRequest = (copies) => `
  update hookgate.refusals set reason = 'secret_corrected' where source = (select id from hookgate.sources where name = 'stripe');
  insert into hookgate.refusals
  select (left(id::text, 24) || lpad(to_hex(n), 12, '0'))::uuid, source, received_at, reason, peer, method, base, target, headers,
         body, data_key, bytes
    from hookgate.refusals, generate_series(1, ${copies}) n where reason = 'secret_corrected'`;

/** Makes a handler's failures three minutes older, so that no test waits for an outage to be recognised. */
const ageFailures = (handler) => `
  update hookgate.jobs set failing_since = failing_since - interval '3 minutes'
   where subscription in (select id from hookgate.subscriptions where handler = (select id from hookgate.handlers where name = '${handler}'));
  update hookgate.streaks set succeeded_at = succeeded_at - interval '3 minutes', failed_at = failed_at - interval '3 minutes'
   where handler = '${handler}'`;

/** An incident resolves a minute after its causes have gone. This makes it that long ago. */
const AGE_ABSENT_CAUSES = `
  update hookgate.open_incidents set state = jsonb_set(state, '{causes}', (
    select jsonb_agg(case when cause ->> 'absent_since' is null then cause
                          else cause || jsonb_build_object('absent_since', now() - interval '1 minute') end)
      from jsonb_array_elements(state -> 'causes') cause))`;

let stage;
let page;
before(() => openStage());
after(() => stage.close());

async function openStage(options) {
  stage = await Stage.open({ more, ...options });
  page = await stage.dashboard('anna', { reducedMotion: 'reduce' });
}

const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const card = (text) => page.locator('.troubles > li').filter({ hasText: text });
const dialog = () => page.getByRole('dialog');
const rowCount = (table) => Number(stage.sql(`select count(*) from hookgate.${table}`));
const saysAllGood = () => page.getByText('All good').isVisible();

/** Refreshes the page until it has the element, instead of waiting for the page's own timer. */
function refreshUntilVisible(locator) {
  const isVisible = async () => {
    await stage.refresh(page);
    return locator.isVisible();
  };
  return stage.until(String(locator), isVisible);
}

/** Checks the page with axe. If SCREENSHOTS names a folder, also saves the page in both themes and at phone width. */
async function checkPage(name) {
  assert.deepEqual(await violations(page), []);
  if (!process.env.SCREENSHOTS) return;

  for (const [colorScheme, width] of [['light', 390], ['dark', 1280], ['light', 1280]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 860 });
    await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${colorScheme}-${width}.png` });
  }
}

test('the overview survives a request that times out', async () => {
  const json = { type: 'urn:hookgate:problem:database-unavailable', detail: 'The database did not answer.' };
  const timeOut = (route) => route.fulfill({ status: 503, json });

  await page.route('**/api/v1/backlog', timeOut, { times: 1 });
  await stage.visit(page, '', 'Overview');
  await page.getByText('All good').waitFor();

  await page.route('**/api/v1/backlog', timeOut);
  await refreshUntilVisible(card('The overview could not be refreshed'));
  assert.ok(await page.getByRole('link', { name: 'crm' }).isVisible());
  assert.equal(await saysAllGood(), false);
  await checkPage('stale');
  await page.unroute('**/api/v1/backlog');
});

test('only a URL that works is offered for pasting, and Copy works without the Clipboard API', async () => {
  await stage.visit(page, 'sources/former', 'former disabled');
  assert.doesNotMatch(await page.locator('main').innerText(), /Paste this URL|\/in\/former/);
  await stage.visit(page, 'sources/keyed', 'keyed');
  assert.match(await page.locator('main').innerText(), /Replace YOUR-URL-KEY.*\/in\/keyed\/YOUR-URL-KEY/s);
  await checkPage('keyed');

  await stage.visit(page, 'sources/stripe', 'stripe');
  await page.evaluate(() => {
    delete Navigator.prototype.clipboard;
    document.addEventListener('copy', ({ target }) => (window.copied = target.value));
  });
  await button('Copy').first().click();
  await button('Copied').waitFor();
  assert.equal(await page.evaluate(() => window.copied), 'https://hooks.acme.example/in/stripe');
});

test('a mistyped tenant has no page', async () => {
  await stage.visit(page, 'tenants/acmee', 'No such tenant');
  assert.equal(await button('Pause').count(), 0);
});

test('a change that could not be sent is not said to be retried', async () => {
  await stage.visit(page, 'handlers/crm', 'crm');
  await page.route('**/api/v1/pause', (route) => route.abort(), { times: 1 });
  await button('Pause').click();
  await page.getByLabel('Ends').selectOption('In 1 minute');
  await button('Pause', dialog()).click();
  await dialog().getByText('Check whether the change was made').waitFor();
});

test('pages show every pause that holds them, and Resume names those that remain', async () => {
  const { name } = await stage.command('endpoints', { name: 'store.acme', tenant: 'acme', secret: 'a-shared-secret' });
  await stage.command('pause', { source: 'store', reason: 'migration', for: '2h' });
  for (const hash of ['sources/store', `endpoints/${name}`]) {
    await stage.visit(page, hash, 'store');
    assert.match(await card('store is paused').innerText(), /By anna .*, ends in [12] h: migration/);
  }
  await checkPage('endpoint');
  await button('Resume').click();
  await page.getByText('store is resumed').waitFor();

  await stage.command('pause', { handler: 'crm' });
  await stage.command('pause', { all: true });
  await stage.visit(page, '', 'Overview');
  assert.equal(await saysAllGood(), false);
  await stage.visit(page, 'handlers/crm', 'crm');
  await button('Resume', card('crm is paused')).click();
  await page.getByText('Still paused: Everything.').waitFor();
  await card('Everything is paused').waitFor();

  await stage.visit(page, 'handlers', 'Handlers');
  assert.doesNotMatch(await page.locator('main').innerText(), /undefined/);
  await checkPage('handlers');
  await button('Resume', card('Everything is paused')).click();
  await page.getByText('Everything is resumed').waitFor();
});

test('a resumed handler shows its progress and the time left', async () => {
  await stage.command('pause', { handler: 'crm' });
  await Promise.all(Array.from({ length: 8 }, () => stage.send(github())));
  stage.sql(`insert into hookgate.handler_history (grain, handler, at, pending, response_times)
             select 60, id, date_trunc('minute', now()) + n * interval '1 minute', 8, '{}'
               from hookgate.handlers, generate_series(0, 1) n where name = 'crm'
                 on conflict (grain, handler, at) do update set pending = excluded.pending`);

  // The application responds to two requests, and then waits for the test.
  const rest = Promise.withResolvers();
  let requests = 0;
  stage.application.waits = ({ path }) => path === '/crm' && ++requests > 2 && rest.promise;
  await stage.visit(page, 'handlers/crm', 'crm');
  await stage.command('resume', { handler: 'crm' });
  const progress = card('crm is catching up after a pause');
  await refreshUntilVisible(progress.getByText('6 of 8 jobs'));
  assert.match(await progress.innerText(), /Time left\s+about \d/);
  await checkPage('resumed');

  rest.resolve();
  await refreshUntilVisible(page.locator('main').filter({ hasNot: progress }));
});

test('one bad event with others behind it is neither an outage nor all good', async () => {
  await stage.send(stripe('customer.updated'));
  stage.application.refuses = ({ path, body }) => path === '/ledger' && body.includes('cus_bad');
  for (const customer of ['cus_bad', 'cus_1', 'cus_1', 'cus_1']) await stage.send(stripe('invoice.updated', { customer, invoice: 'in_1' }));

  await stage.visit(page, '', 'Overview');
  await refreshUntilVisible(card('with 3 events waiting behind it'));
  assert.equal(await saysAllGood(), false);
  await checkPage('blocked');

  // After an earlier event has failed too, with no success in between, the gateway suspects an outage.
  const addEarlierFailure = `update hookgate.streaks set failed_delivery = gen_random_uuid()
    where handler = 'ledger' and failed_at is not null returning handler`;
  await stage.until('the failure is stored', () => stage.sql(addEarlierFailure));
  await refreshUntilVisible(page.getByRole('group', { name: 'Outage of ledger' }));
  await page.getByRole('heading', { name: 'ledger keeps failing on 1 event, with 3 events waiting' }).waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /\bdown\b/);

  stage.application.refuses = () => false;
  await stage.command('handlers/ledger/retry');
  await stage.visit(page, 'audit', 'Audit');
  await page.getByText('chose “Retry now” for ledger').waitFor();
});

test('the audit log names the key and the event of a lane action', async () => {
  stage.application.refuses = ({ path }) => path === '/billing';
  const { id } = await stage.send(stripe('invoice.paid', { invoice: 'in_halted' }));
  const lane = await stage.until('the lane halts', () => stage.sql("select encode(lane, 'hex') from hookgate.lanes where state = 'halted'"));
  await stage.command(`lanes/${lane}/skip`);
  stage.application.refuses = () => false;

  await stage.visit(page, 'audit', 'Audit');
  const entry = page.getByRole('row', { name: /skipped invoice\.paid evt_\w+ in a lane of billing for stripe with the key \w+/ });
  assert.equal(await entry.getByRole('link').getAttribute('href'), `#/deliveries/${id}`);
});

test('a source’s rejected requests are released in any number, whatever the browser’s clock says', async () => {
  const forgery = shopify();
  await stage.send({ ...forgery, body: `${forgery.body} ` });
  await stage.send(stripe('invoice.paid', { secret: secrets.STRIPE_NEXT }));
  await stage.until('both are quarantined', () => rowCount('refusals') === 2);
  stage.sql(copyRejectedRequest(1000));
  stage.configure((toml) => toml.replace('{ env = "STRIPE" }', '{ env = "STRIPE" }, { env = "STRIPE_NEXT" }'));
  await stage.command('reload');

  await stage.visit(page, 'sources/shopify', 'shopify');
  await card('1 request rejected in the last hour').waitFor();
  await checkPage('rejecting');

  await page.clock.setSystemTime(Date.now() - 3_600_000);
  await stage.visit(page, '', 'Overview');
  await card('stripe').getByRole('link', { name: 'View' }).first().click();
  await button('Release…').click();
  await dialog().getByRole('heading', { name: 'Release 1,001 rejected requests?' }).waitFor();

  // This request arrives after the plan, so it is not counted as still rejected.
  await stage.send(stripe('invoice.paid', { secret: 'forged' }));
  await stage.until('it is quarantined', () => rowCount('refusals') === 1003);

  let calls = 0;
  await page.route('**/refusals/release', (route) => (++calls === 2 ? route.abort() : route.continue()));
  await button('Release', dialog()).click();
  await dialog().getByText('The gateway can’t be reached').waitFor();
  assert.match(await dialog().innerText(), new RegExp(`\\s${1003 - rowCount('refusals')} requests released`));
  await checkPage('release');

  await button('Release', dialog()).click();
  await page.locator('#notices').getByText('1,001 requests released, 0 still rejected').waitFor({ timeout: 360_000 });
  assert.equal(rowCount('refusals'), 2);
});

test('the audit log says how many requests were released, and how many are still rejected', async () => {
  await stage.command('refusals/release', { filter: { source: 'shopify' } });
  await stage.visit(page, 'audit', 'Audit');
  await page.getByText('released 0 of 1 rejected shopify request; 1 still rejected').waitFor();
});

test('an outage keeps its cause while it is muted, and is listed after it resolves', async () => {
  // This waits for several of the gateway's checks. The tests above need the real time until a handler is down.
  await stage.close();
  await openStage({ speedup: 5 });

  // Without an alert forward, as here, incidents are tracked too.
  stage.application.refuses = ({ path }) => path === '/crm';
  await Promise.all(Array.from({ length: 5 }, () => stage.send(github())));
  await stage.until('they fail', () => rowCount('jobs where failures > 0') >= 5);
  stage.sql(ageFailures('crm'));
  await stage.visit(page, '', 'Overview');
  const outage = card('crm is down');
  await refreshUntilVisible(button('Acknowledge', outage));

  await button('Acknowledge', outage).click();
  await button('Mute…', outage).click();
  await button('Mute', dialog()).click();
  await button('Unmute', outage).waitFor();
  assert.match(await outage.innerText(), /Cause\s+status 500.*Retry now/s);
  assert.equal(await saysAllGood(), false);
  await checkPage('muted');
  await button('Unmute', outage).click();
  await outage.getByText('Acknowledged by anna').waitFor();

  await stage.until('a poll has seen it', () => rowCount("open_incidents where state #>> '{impact,cause}' = 'status 500'"));
  stage.application.refuses = () => false;
  await stage.command('handlers/crm/retry');
  await stage.until('the incident resolves', () => !stage.sql(`${AGE_ABSENT_CAUSES} returning id`).includes('handler_failing:crm'));
  await stage.visit(page, 'incidents', 'Past incidents');
  const row = page.getByRole('row', { name: /^crm: A handler is failing/ });
  await row.waitFor();
  assert.match(await row.innerText(), /\s\d+ (s|min)( \d+ s)?\s+5\s+status 500/);
  await checkPage('history');
});
