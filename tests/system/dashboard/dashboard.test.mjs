// Tests the dashboard's user workflows in a real browser.
import assert from 'node:assert/strict';
import { exec } from 'node:child_process';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { after, afterEach, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { partner, secrets, stripe } from './events.mjs';
import { Stage, tokens } from './stage.mjs';

const PAGES = {
  '': 'Overview',
  deliveries: 'Deliveries',
  held: 'Held',
  replays: 'Replays',
  refused: 'Rejected requests',
  lanes: 'Lanes',
  sources: 'Sources',
  'sources/stripe': 'stripe',
  handlers: 'Handlers',
  breakers: 'Breakers',
  audit: 'Audit',
};

let stage;
before(async () => {
  stage = await Stage.open();
});
afterEach(() => stage.closeSessions());
after(() => stage.close());

const order = (id, more = {}) => JSON.stringify({ type: 'parcel.sent', data: { id }, ...more });

test('a token opens a session that no script can read', async () => {
  const page = await stage.dashboard();
  await page.getByLabel('Token').fill('a-token-that-is-not-known');
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByText('does not know the token').waitFor();

  await page.getByLabel('Token').fill(tokens.anna);
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('heading', { name: 'Overview' }).waitFor();
  const [cookie] = await page.context().cookies();
  assert.deepEqual([cookie.httpOnly, cookie.sameSite], [true, 'Strict']);
  assert.equal(await page.evaluate(() => document.cookie), '');
  assert.ok(!cookie.value.includes(tokens.anna));

  await page.reload();
  await page.getByRole('heading', { name: 'Overview' }).waitFor();
  await page.getByRole('button', { name: 'Log out' }).click();
  await page.getByLabel('Token').waitFor();
  await page.reload();
  await page.getByLabel('Token').waitFor();
});

test('behind a password and under a prefix, the cookie stays below the prefix and a logout ends its copies', async (t) => {
  const basic = `Basic ${btoa('ops:pw')}`;
  const elsewhere = [];
  let challenges = 0;
  const proxy = createServer((asked, answer) => {
    const path = /^\/hookgate(?:\/|$)(.*)/.exec(asked.url)?.[1];
    if (path === undefined) {
      elsewhere.push(asked.headers.cookie ?? '');
      return answer.writeHead(200, { 'set-cookie': 'city=Z\u00fcrich' }).end('another application');
    }
    if (asked.headers.authorization !== basic) {
      if (asked.url.includes('api/') || asked.url.includes('log')) challenges += 1;
      return answer.writeHead(401, { 'www-authenticate': 'Basic realm="ops"' }).end();
    }
    const passed = request(new URL(path, stage.gateway.operator), { method: asked.method, headers: asked.headers });
    asked.pipe(passed).on('response', (back) => back.pipe(answer.writeHead(back.statusCode, back.headers)));
  }).listen(0, '127.0.0.1');
  t.after(() => proxy.close().closeAllConnections());
  await once(proxy, 'listening');
  const host = `http://127.0.0.1:${proxy.address().port}`;

  const page = await stage.dashboard(undefined, { httpCredentials: { username: 'ops', password: 'pw' } });
  await page.goto(`${host}/shop`);
  await page.goto(`${host}/hookgate#/sources`, { waitUntil: 'commit' });
  await page.getByLabel('Token').fill(tokens.anna);
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('heading', { name: 'Sources' }).waitFor();
  assert.equal(challenges, 0, 'the browser asked for the password again');
  await page.evaluate(() => fetch('/shop'));
  assert.ok(elsewhere.every((cookies) => !cookies.includes('hookgate')));

  const copy = (await page.context().cookies()).find(({ name }) => name === 'hookgate_session');
  const headers = { cookie: `${copy.name}=${copy.value}` };
  const status = async () => (await fetch(new URL('api/v1/session', stage.gateway.operator), { headers })).status;
  assert.equal(await status(), 200);
  await page.getByRole('button', { name: 'Log out' }).click();
  await page.getByLabel('Token').waitFor();
  assert.equal(await status(), 401);
});

test('a change needs more than the cookie', async () => {
  const page = await stage.dashboard('anna');
  const status = (headers) =>
    page.evaluate(async (headers) => {
      const { csrf } = await (await fetch('api/v1/session')).json();
      const sent = Object.fromEntries(Object.entries(headers).map(([name, value]) => [name, value.replace('CSRF', csrf)]));
      return (await fetch('api/v1/resume', { method: 'POST', body: '{"all":true}', headers: sent })).status;
    }, headers);
  assert.equal(await status({}), 403);
  assert.equal(await status({ 'hookgate-csrf': 'guessed' }), 403);
  assert.equal(await status({ 'hookgate-csrf': 'CSRF' }), 200);
});

test('a delivery appears while one watches, and the search finds it', async () => {
  const page = await stage.session('reader');
  await stage.visit(page, 'deliveries', 'Deliveries');
  await stage.send(partner(order('watched-1')));
  await stage.send(partner(order('watched-2')));
  await page.getByRole('row', { name: /watched-1/ }).waitFor();
  await page.getByRole('row', { name: /watched-2/ }).waitFor();

  await page.keyboard.press('/');
  await page.keyboard.type('watched-2');
  await page.getByRole('row', { name: /watched-1/ }).waitFor({ state: 'detached' });
  await page.getByRole('row', { name: /watched-2/ }).waitFor();
  assert.match(page.url(), /search=watched-2/);
  await page.reload();
  await page.getByRole('row', { name: /watched-2/ }).waitFor();
  assert.equal(await page.getByRole('row', { name: /watched-1/ }).count(), 0);
});

test('a body is shown without changing a digit', async () => {
  const body =
    '{"type":"parcel.sent","data":{"id":"digits","weight":1.10,"number":12345678901234567890,"far":1E+2,"text":"a\\u00e9\\/b"}}';
  const { id } = await stage.send(partner(body));
  const page = await stage.session('reader');
  await stage.visit(page, `deliveries/${id}`, 'parcel.sent');
  const formatted = await page.getByLabel('Formatted', { exact: true }).textContent();
  assert.equal(formatted.replace(/\n\s*|(?<=": |":) /g, '').replaceAll('": ', '":'), body);
  for (const digits of ['1.10', '12345678901234567890', '1E+2', '\\u00e9\\/b']) assert.ok(formatted.includes(digits), digits);
  await page.getByRole('link', { name: 'As received' }).click();
  assert.equal(await page.getByLabel('As received', { exact: true }).textContent(), body);
  await page.getByRole('link', { name: 'Bytes' }).click();
  assert.match(await page.getByLabel('Bytes', { exact: true }).textContent(), /^000000 {2}7b 22 74 79 70 65 22 3a .*\{"type":/);
});

test('a dead delivery says why, and a click runs it again', async () => {
  stage.application.refuses = ({ path, body }) => path === '/shipping' && body.includes('mended');
  const { id } = await stage.send(partner(order('mended')));
  const page = await stage.session('anna');
  await stage.visit(page, `deliveries/${id}`, 'parcel.sent');
  await page.getByText('is dead after 1 attempt').waitFor();
  await page.getByText('column "vat_id" does not exist').first().waitFor();

  stage.application.refuses = () => false;
  await page.getByRole('button', { name: 'Replay…' }).click();
  await page.getByRole('dialog').getByText('will run again, with all its attempts').waitFor();
  await page.getByRole('dialog').getByRole('button', { name: 'Replay' }).click();
  await page.getByText('Queued for shipping').first().waitFor();
  await page.getByText('Handled by').waitFor();
  assert.ok(stage.application.accepted.some(({ path, body }) => path === '/shipping' && body.includes('mended')));
});

test('many deliveries are replayed after a plan and a confirmation', async () => {
  const names = ['bulk-1', 'bulk-2', 'bulk-3'];
  stage.application.refuses = ({ path, body }) => path === '/shipping' && body.includes('bulk-');
  for (const name of names) await stage.send(partner(order(name)));
  const page = await stage.session('anna');
  await stage.visit(page, 'deliveries?source=partner&state=dead', 'Deliveries');
  for (const name of names) await page.getByRole('row', { name }).waitFor();
  stage.application.refuses = () => false;

  await page.getByRole('button', { name: 'Replay all that match…' }).click();
  const dialog = page.getByRole('dialog');
  const count = await dialog.getByLabel(/To confirm, type/).getAttribute('pattern');
  assert.equal(await page.evaluate(() => document.activeElement.name), 'count');
  assert.ok(Number(count) >= names.length, count);
  await dialog.getByLabel(/To confirm, type/).fill(`${count}0`);
  await dialog.getByRole('button', { name: 'Start the replay' }).click();
  assert.ok(await dialog.isVisible(), 'another number starts nothing');
  await dialog.getByLabel(/To confirm, type/).fill(count);
  await dialog.getByRole('button', { name: 'Start the replay' }).click();
  await page.getByText(`${count} of ${count}`).waitFor();
  const bodies = () => stage.application.accepted.filter(({ path }) => path === '/shipping').map(({ body }) => body);
  await stage.until('each runs again', () => names.every((name) => bodies().some((body) => body.includes(name))));
  await stage.visit(page, 'audit', 'Audit');
  await page.getByText(`replayed ${count} dead partner deliveries`).waitFor();
});

test('a plan needs a filter, and its message ends with the page', async () => {
  const page = await stage.session('anna');
  await stage.visit(page, 'replays', 'Replays');
  await page.getByRole('button', { name: 'Preview' }).click();
  const message = page.getByText('Choose at least one filter');
  await message.waitFor();
  await page.getByRole('link', { name: 'Handlers' }).click();
  await page.getByRole('heading', { level: 1, name: 'Handlers' }).waitFor();
  assert.equal(await message.count(), 0);
});

test('events that keep failing are on the overview with their cause, and a cancelled one is no failure', async () => {
  stage.application.refuses = ({ path, body }) => path === '/archive' && body.includes('failing-');
  const sent = await Promise.all(['failing-1', 'failing-2'].map((name) => stage.send(partner(order(name)))));
  const page = await stage.dashboard('anna');
  const trouble = page.getByRole('listitem').filter({ hasText: 'archive keeps failing on 2 events: 500' });
  await trouble.getByRole('heading').click();
  await trouble.getByText('column "vat_id" does not exist').waitFor();
  await page
    .getByRole('row', { name: 'archive' })
    .getByText(/ago$|now$/)
    .waitFor();

  // Cancel running jobs too, because a retry may be in progress.
  for (const { id } of sent) await stage.command('jobs/cancel', { delivery: id, running: true });
  await trouble.waitFor({ state: 'detached' });
  await page.getByRole('row', { name: 'archive' }).getByText('+2 cancelled').waitFor();
  assert.equal(await page.getByText(/archive has \d+ dead job/).count(), 0);
  stage.application.refuses = () => false;
});

test('a delivery says which pause or breaker holds it', async () => {
  const page = await stage.dashboard('anna');
  await stage.command('pause', { handler: 'shipping', reason: 'a migration' });
  const paused = await stage.send(partner(order('held-by-a-pause')));
  await stage.visit(page, `deliveries/${paused.id}`, 'parcel.sent');
  await page.getByText('shipping waits: it is paused by anna').waitFor();
  await page.getByRole('button', { name: 'Resume' }).click();
  await page.getByText('Handled by').waitFor();

  const name = `${stage.application.url}#shipping`;
  await stage.command('breakers/open', { name, for: '1h' });
  // The worker reads the breakers' states once a second. Wait until it has seen that this breaker is open.
  await new Promise((resolve) => setTimeout(resolve, 1500));
  const held = await stage.send(partner(order('held-by-a-breaker')));
  await stage.visit(page, `deliveries/${held.id}`, 'parcel.sent');
  // After midnight, the time comes with its day.
  await page.getByText(/^Opened by anna until .*\d\d:\d\d\.$/).waitFor();
  await page.getByRole('button', { name: 'Close breaker' }).click();
  await page.getByText('Handled by').waitFor();
});

test('an address without a delivery says so', async () => {
  const page = await stage.session('reader');
  await stage.visit(page, 'deliveries/foo', 'No such delivery');
  await stage.visit(page, 'refused/foo', 'No such rejected request');
  await stage.visit(page, 'sources/foo', 'No such source');
});

test('a person sees what a held job would do, and approves one and rejects the other', async () => {
  stage.application.refuses = () => false;
  const payout = (to) => partner(JSON.stringify({ type: 'payout.requested', data: { id: to }, cents: 129900 }));
  await stage.send(payout('acme'));
  await stage.send(partner(JSON.stringify({ type: 'payout.requested', data: { id: 'globex' }, note: 'x'.repeat(5000), cents: 1 })));
  const page = await stage.dashboard('anna');
  await page.getByText('payout has 2 held jobs').waitFor();
  await page.getByRole('link', { name: 'Decide' }).click();
  const job = (to) => page.getByRole('region', { name: /^Job / }).filter({ hasText: to });
  await job('acme').getByText('129900').waitFor();
  await job('globex').getByRole('link', { name: 'Read all of it' }).waitFor();
  const sent = () => stage.application.accepted.filter(({ path }) => path === '/payout').map(({ body }) => JSON.parse(body).data.id);
  assert.deepEqual(sent(), []);

  const dialog = page.getByRole('dialog');
  const decide = async (to, words, reason) => {
    await job(to).getByRole('button', { name: words }).click();
    await dialog.getByLabel('Reason').fill(reason);
    await dialog.getByRole('button', { name: words.replace('…', '') }).click();
    await job(to).waitFor({ state: 'detached' });
  };
  await decide('globex', 'Reject…', 'not our customer');
  await decide('acme', 'Approve…', 'agreed by phone');
  await stage.until('the approved one is sent', () => sent().length === 1);
  assert.deepEqual(sent(), ['acme']);

  await page.getByRole('link', { name: 'Rejected' }).click();
  await page.getByRole('row', { name: /payout.requested anna not our customer/ }).waitFor();
});

test('a person is shown a call that may have happened, and says that it did', async () => {
  let calls = 0;
  stage.application.refuses = ({ path }) => path === '/payout' && ++calls > 0;
  const sent = await stage.send(partner(JSON.stringify({ type: 'payout.requested', data: { id: 'initech' } })));
  const page = await stage.dashboard('anna');
  await page.getByRole('link', { name: 'Decide' }).click();
  const [job, dialog] = [page.getByRole('region', { name: /^Job / }).filter({ hasText: 'initech' }), page.getByRole('dialog')];
  await job.getByRole('button', { name: 'Approve…' }).waitFor();
  assert.equal(await job.getByRole('button', { name: 'Confirm…' }).count(), 0);
  await job.getByRole('button', { name: 'Approve…' }).click();
  await dialog.getByLabel('Reason').fill('agreed');
  await dialog.getByRole('button', { name: 'Approve' }).click();

  await job.getByRole('button', { name: 'Confirm…' }).click();
  await dialog.getByText(/the call with the idempotency key/).waitFor();
  await dialog.getByLabel('Reason').fill('the bank has it');
  await dialog.getByLabel('Result').fill('po_1');
  await dialog.getByRole('button', { name: 'Confirm' }).click();
  await dialog.getByText(/must be JSON/).waitFor();
  await dialog.getByLabel('Result').fill('{"id": 12345678901234567891}');
  const asked = page.waitForRequest(/confirm$/);
  await dialog.getByRole('button', { name: 'Confirm' }).click();
  assert.match((await asked).postData(), /"result":{"id":12345678901234567891}/);
  await job.waitFor({ state: 'detached' });
  await stage.visit(page, `deliveries/${sent.id}`, 'payout.requested');
  await page.getByText('was confirmed by anna: the bank has it').waitFor();
  assert.equal(calls, 1);
  stage.application.refuses = () => false;
});

test('the overview leads to a stopped lane, and resuming it delivers the event', async () => {
  const invoice = 'in_stopped';
  stage.application.refuses = ({ path, body }) => path === '/billing' && body.includes(invoice);
  const { id } = await stage.send(stripe('invoice.paid', { invoice }));
  const page = await stage.session('anna');
  await stage.visit(page, `deliveries/${id}`, 'invoice.paid halted');
  await stage.visit(page, '', 'Overview');
  const trouble = page.getByRole('listitem').filter({ hasText: 'billing has 1 halted lane' });
  await trouble.getByRole('link', { name: 'View' }).click();
  const lane = page.getByRole('row', { name: new RegExp(invoice) });
  await lane.getByText('column "vat_id" does not exist').waitFor();

  stage.application.refuses = () => false;
  await lane.getByRole('button', { name: 'Resume' }).click();
  await lane.waitFor({ state: 'detached' });
  await stage.until('the event arrives', () =>
    stage.application.accepted.some(({ path, body }) => path === '/billing' && body.includes(invoice)),
  );
});

test('a request that was refused for a missing secret is released once the secret is there', async () => {
  const invoice = 'in_released';
  const { status } = await stage.send(stripe('invoice.paid', { invoice, secret: secrets.STRIPE_NEXT }));
  assert.equal(status, 401);
  const page = await stage.dashboard('anna');
  const open = async () => {
    await stage.visit(page, 'refused', 'Rejected requests');
    await page.getByRole('link', { name: 'The signature does not match' }).first().click();
    await page.getByText(invoice).waitFor();
  };
  await open();
  assert.equal(await page.getByRole('button', { name: 'Release…' }).count(), 0);

  // Only a request that is several days old waits for an operator, and has this reason.
  stage.sql("update hookgate.refusals set reason = 'secret_corrected' where id = (select id from hookgate.refusals order by id desc limit 1)");
  stage.configure((toml) => toml.replace('{ env = "STRIPE" }', '{ env = "STRIPE" }, { env = "STRIPE_NEXT" }'));
  await stage.command('reload');
  await page.getByText('It would be accepted now').waitFor();
  await page.getByRole('button', { name: 'Release…' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Release' }).click();
  await page.getByRole('heading', { level: 1, name: 'invoice.paid' }).waitFor();
  await stage.until('the event arrives', () => stage.application.accepted.some(({ body }) => body.includes(invoice)));

  await stage.visit(page, 'refused', 'Rejected requests');
  await page.getByRole('row', { name: /The signature does not match.*released/ }).waitFor();
  await stage.visit(page, '', 'Overview');
  await page.getByRole('region', { name: 'Needs attention' }).waitFor();
  assert.equal(await page.getByText('rejected in the last hour').count(), 0);
});

test('who may only read sees no buttons that change something', async () => {
  // Make jobs fail, because some buttons, such as the one for replaying a job, appear only after a failure.
  stage.application.refuses = ({ path }) => path !== '/archive';
  const { id } = await stage.send(partner(order('for-the-reader')));
  await stage.send(stripe('invoice.paid', { invoice: 'in_reader' }));
  const changing = /^(?!Copy|Log out|More filters|Stop$).+/;
  const count = async (name) => {
    const page = await stage.dashboard(name);
    let buttons = 0;
    for (const [hash, heading] of Object.entries({ ...PAGES, [`deliveries/${id}`]: 'parcel.sent' })) {
      await stage.navigate(page, hash, heading);
      if (hash === `deliveries/${id}`) await page.getByText('is dead after').waitFor();
      if (hash === 'lanes') await page.getByText('in_reader').waitFor();
      buttons +=
        (await page.getByRole('button', { name: changing }).count()) +
        (await page.getByRole('link', { name: /Replay.*…/ }).count());
    }
    return buttons;
  };
  assert.equal(await count('reader'), 0);
  assert.ok((await count('anna')) > 10, 'the same pages have buttons for those who may use them');
  stage.application.refuses = () => false;
});

test('a copied curl command sends the body itself, or nothing', async () => {
  const page = await stage.dashboard('reader');
  const run = async (body, token) => {
    const { id } = await stage.send(partner(body));
    const command = await page.evaluate(
      async ([id, url]) => {
        const { curl } = await import('./dashboard/curl.js');
        return curl(await (await fetch(`api/v1/deliveries/${id}`)).json(), url, true);
      },
      [id, `${stage.application.url}/by-hand`],
    );
    await promisify(exec)(command, { env: { PATH: process.env.PATH, HOOKGATE_TOKEN: token } });
  };
  const bodies = [`@${fileURLToPath(import.meta.url)}`, order('long', { text: 'x'.repeat(20_000) })];
  for (const body of bodies) await run(body, tokens.reader);
  await assert.rejects(run(order('longer', { text: 'x'.repeat(20_000) }), 'unknown'), /error: 401/);
  const sent = stage.application.accepted.filter(({ path }) => path === '/by-hand').map(({ body }) => body);
  assert.deepEqual(sent, bodies);
});

test('a dialog ends with its page', async () => {
  const page = await stage.dashboard('anna');
  await page.getByRole('link', { name: 'stripe', exact: true }).click();
  await page.getByRole('button', { name: 'Pause' }).click();
  await page.getByRole('dialog').waitFor();
  await page.goBack();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
});

test('the built-in source has no address', async () => {
  const to = `${stage.application.url}/alerts`;
  stage.configure((toml) => `${toml}\n[[forward]]\nname = "alerts"\nfrom = "hookgate"\nto = "${to}"\nsign = "none"\n`);
  await stage.command('reload');
  const page = await stage.session('reader');
  await stage.visit(page, 'sources', 'Sources');
  await page.getByRole('row', { name: 'none: built in' }).getByRole('link').click();
  await page.getByText('This source is built in').waitFor();
  assert.equal(await page.getByText('/in/hookgate').count(), 0);
});

test('the overview appears before all deliveries are counted', async () => {
  const page = await stage.session('reader');
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(/\/traffic\?/, async (route) => {
    const isLater = route.request().url().includes('cursor=');
    if (isLater) await released;
    const sources = [{ source: 'partner', at: new Date().toISOString(), deliveries: 1, copies: 0 }];
    await route.fulfill({ json: { sources, handlers: [], next: isLater ? null : 'more', reached: sources[0].at } });
  });
  await stage.visit(page, '', 'Overview');
  await page.getByText('Counting earlier deliveries').waitFor();
  release();
  await page.getByText('Counting earlier deliveries').waitFor({ state: 'detached' });
});

test('each source has its own times to answer', async () => {
  await stage.send(partner(order('answered')));
  const page = await stage.dashboard('reader');
  const p99 = (name) => page.getByRole('row', { name }).locator('[data-label="p99"]').textContent();
  assert.match(await p99('partner'), /\d/);
  assert.equal(await p99('shopify'), '–');
});
