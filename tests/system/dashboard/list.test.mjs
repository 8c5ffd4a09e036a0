// Tests the list of deliveries: its preview, filters, count, long searches, replays, selection and comparison.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';

import { violations } from './axe.mjs';
import { github, partner } from './events.mjs';
import { Stage } from './stage.mjs';

const MARKUP = '<b id="made">bold</b>';
/** Earlier copies of the only delivery. There are more than one request of a search reads, and the oldest has a needle. */
const EARLIER = `
  insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret, provider_id, event_type)
  select retention, (lpad(to_hex((extract(epoch from at) * 1000)::bigint), 12, '0') || '70008000' || lpad(to_hex(9999 - n), 12, '0'))::uuid,
    source, at, method, target, headers, case n when 2500 then '{"a":"needle"}'::bytea else '{}' end, secret, 'old-' || n, 'push'
  from hookgate.deliveries, generate_series(1, 2500) n,
    greatest(date_trunc('ms', received_at) - n * interval '10 ms', date_trunc('day', received_at, 'UTC')) at`;

let stage;
let page;
const ids = {};
const faults = [];
before(async () => {
  stage = await Stage.open();
  await stage.send(github());
  stage.sql(EARLIER);
  stage.application.complaint = 'TypeError: no address';
  stage.application.refuses = ({ path, body }) => path === '/shipping' && body.includes('parcel.lost');
  await send('a', 'parcel.sent', 'Oslo');
  await send('b', 'parcel.lost', 'Oslo');
  await send('c', 'parcel.lost', MARKUP);
  page = await stage.dashboard('anna', { timezoneId: 'Asia/Kolkata', reducedMotion: 'reduce' });
  page.on('pageerror', (error) => faults.push(error.stack));
  await visit('state=dead');
  await lists('c', 'b');
});
afterEach(async () => {
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  assert.deepEqual(faults.splice(0), []);
});
after(() => stage.close());

const visit = (query) => stage.visit(page, `deliveries?${query}`, 'Deliveries');
const button = (name) => page.getByRole('button', { name, exact: true });
const preview = () => page.getByRole('complementary', { name: 'Preview' });
const previews = (id) => preview().getByText(id, { exact: true }).waitFor();
const says = (text) => page.getByText(text, { exact: true }).waitFor();
const parameter = (name) => new URLSearchParams(page.url().split('?')[1]).get(name);

async function send(name, type, city) {
  ids[name] = (await stage.send(partner(JSON.stringify({ type, data: { id: `P-${name}`, city } }), { id: `evt-${name}` }))).id;
}

async function sendDead(name, city) {
  await send(name, 'parcel.lost', city);
  await stage.until(`${name} is dead`, () => stage.sql(`select 1 from hookgate.dead where delivery = '${ids[name]}'`));
}

/** Waits until the list has exactly these events. */
function lists(...names) {
  const wanted = names.map((name) => `evt-${name}`).join();
  return stage.until(`the list has ${wanted}`, async () => (await page.locator('td.id').allTextContents()).join() === wanted);
}

async function enter(label, text) {
  await page.getByLabel(label).fill(text);
  await page.getByLabel(label).press('Enter');
}

test('the keys move the preview, and its URL can be shared', async () => {
  await visit('source=partner');
  await says('3 deliveries match');
  await page.keyboard.press('j');
  await preview().getByText('TypeError: no address').waitFor();
  await preview().getByText(JSON.stringify(MARKUP)).waitFor();
  await preview().getByText('1 attempt, HTTP 500').waitFor();
  assert.equal(await page.locator('#made').count(), 0);
  for (const [key, name] of [['ArrowDown', 'b'], ['j', 'a'], ['j', 'a'], ['k', 'b']]) {
    await page.keyboard.press(key);
    await preview().getByText(`"P-${name}"`).waitFor();
  }
  await page.reload();
  await previews('evt-b');
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { level: 1, name: 'parcel.lost' }).waitFor();
  assert.ok(page.url().endsWith(`deliveries/${ids.b}`));
  await page.goBack();
  await previews('evt-b');
  await page.keyboard.press('Escape');
  await preview().waitFor({ state: 'hidden' });
  await page.getByLabel('Search', { exact: true }).pressSequentially('jk');
  await page.getByText('No delivery matches').waitFor();
  assert.deepEqual([parameter('search'), parameter('preview')], ['jk', null]);
  await visit('preview=nonsense');
  await preview().getByText('No such delivery').waitFor();
});

test('the keys go on beyond the first page, and the row stays in sight', async () => {
  await visit('source=github');
  await says('2,501 deliveries match');
  await page.locator('.long').evaluate((list) => (list.scrollTop = 95 * 38));
  await page.getByText('old-110', { exact: true }).click();
  for (let n = 0; n < 15; n += 1) await page.keyboard.press('j');
  await previews('old-125');
  const [row, list] = [await page.locator('tr[aria-current]').boundingBox(), await page.locator('.long').boundingBox()];
  assert.ok(row.y >= list.y && row.y + row.height <= list.y + list.height + 1);
});

test('on a phone the preview covers the list, and Back closes it', async (t) => {
  t.after(() => page.setViewportSize({ width: 1280, height: 860 }));
  await page.setViewportSize({ width: 390, height: 800 });
  await visit('source=partner');
  await page.getByText('evt-c').click();
  await button('Older delivery').click();
  await previews('evt-b');
  assert.ok((await preview().boundingBox()).width > 360);
  await page.goBack();
  await page.getByRole('row', { name: 'evt-a' }).waitFor();
});

test('the rarer filters combine, show when in use, and Back undoes each', async () => {
  await visit('');
  assert.equal(await page.getByLabel('Event type').count(), 0);
  await button('More filters').click();
  await enter('Event type', 'parcel.*');
  await lists('c', 'b', 'a');
  await enter('HTTP status', 'teapot');
  await page.getByRole('alert').getByText('status').waitFor();
  await enter('HTTP status', '5xx');
  await lists('c', 'b');
  await enter('Payload field', 'data.city');
  await enter('Has the value', 'Oslo');
  await lists('b');
  await enter('Error contains', 'timeout');
  await page.getByText('No delivery matches').waitFor();
  await page.goBack();
  await lists('b');
  assert.equal(await page.getByLabel('Error contains').inputValue(), '');
  await page.reload();
  await says('1 delivery matches');
  assert.deepEqual(await page.locator('.rare input').evaluateAll((all) => all.map(({ value }) => value)), ['parcel.*', '5xx', 'data.city', 'Oslo']);
});

test('dates are typed in the browser’s zone, and are UTC in the URL', async () => {
  await visit('source=partner&since=1h');
  await lists('c', 'b', 'a');
  await page.getByLabel('Received').selectOption('Dates…');
  await page.getByLabel('From').fill('2020-03-01T05:30');
  await page.getByLabel('Until').fill('2020-03-02T00:00');
  await page.getByText('No delivery matches').waitFor();
  assert.deepEqual(['since', 'after', 'before'].map(parameter), [null, '2020-03-01T00:00:00Z', '2020-03-01T18:30:00Z']);
  await page.reload();
  assert.equal(await page.getByLabel('From').inputValue(), '2020-03-01T05:30');
  await page.getByLabel('Until').fill('2019-01-01T00:00');
  await page.getByText('must end after it begins').waitFor();
  await page.getByLabel('Received').selectOption('Last hour');
  await lists('c', 'b', 'a');
});

test('a long search shows its progress, stops and continues', async () => {
  let isSlow = true;
  await page.route(/\/deliveries\?.*search=.*cursor=/, (route) => isSlow || route.continue());
  const hanging = page.waitForRequest(/\/deliveries\?.*search=.*cursor=/);
  await visit('source=github&search=needle');
  await page.getByRole('progressbar').waitFor();
  await page.getByText('Searching back to').waitFor();
  const request = await hanging;
  await button('Stop').click();
  await stage.until('the request is given up', () => request.failure());
  await says('Older deliveries were not searched yet.');
  assert.equal(await page.getByText('No delivery matches').count(), 0);
  isSlow = false;
  await button('Continue searching').click();
  await says('old-2500');
  await says('1 delivery matches');
  const planned = page.waitForResponse((response) => response.request().method() === 'POST');
  await button('Replay all that match…').click();
  const plan = await planned;
  assert.deepEqual([plan.status(), plan.request().postDataJSON().filter.ids.length], [200, 1], 'the plan does not search again');
});

test('a long count stops by itself, and a refresh does not repeat it', async () => {
  const cursors = [];
  // The counts by state have a filter, and are not part of the list's own count.
  await page.route(/\/delivery-count(?!.*(state|failing|retrying|held)=)/, async (route) => {
    cursors.push(new URL(route.request().url()).searchParams.get('cursor'));
    // Each step takes a minute on the page's clock.
    await page.evaluate(() => (Date.now = ((now) => () => now() + 60_000)(Date.now)));
    const next = cursors.length < 3 ? `step-${cursors.length}` : null;
    await route.fulfill({ json: { count: 1_000_000, next, reached: '2021-01-01T00:00:00Z', oldest: '2020-01-01T00:00:00Z' } });
  });
  await visit('');
  await says('At least 1,000,000 deliveries');
  await stage.refresh(page);
  assert.equal(cursors.length, 1);
  await button('Continue counting').click();
  await says('3,000,000 deliveries');
  await stage.refresh(page);
  assert.deepEqual(cursors, [null, 'step-1', 'step-2']);
});

test('the list returns after the gateway was out of reach', async () => {
  await visit('source=partner');
  await lists('c', 'b', 'a');
  await page.route(/\/api\//, (route) => route.abort());
  await stage.refresh(page);
  await says('The gateway can’t be reached.');
  await page.unrouteAll();
  await stage.refresh(page);
  await lists('c', 'b', 'a');
});

test('a plan selects what the list does, and offers to run finished handlers again', async () => {
  for (const [query, words] of [['search=evt-a&match=exact', 'with the id, key or tenant “evt-a”'], ['search=Oslo&state=done', 'containing “Oslo”']]) {
    await visit(query);
    await lists('a');
    await button('Replay all that match…').click();
    await page.getByRole('dialog', { name: 'Nothing to replay' }).getByText(words).waitFor();
    await page.getByLabel('Also run finished handlers again').click();
    await says('To confirm, type 1');
  }
  await stage.visit(page, 'replays?handler=shipping&state=dead&since=1h&plan=1', 'Replays');
  await says('To confirm, type 2');
});

test('a replay of all that match leaves out what arrives after its plan', async () => {
  await visit('since=1h&status=500&error=typeerror&pointer=data.city&equals=Oslo');
  await lists('b');

  // The page rarely repeats a search of payloads, but does so after a POST. So the new job must be dead before the plan arrives.
  const sendAfterPlan = async (route) => {
    const response = await route.fetch();
    await sendDead('d', 'Oslo');
    await route.fulfill({ response });
  };
  await page.route('**/api/v1/replays', sendAfterPlan, { times: 1 });

  const planned = page.waitForRequest((request) => request.method() === 'POST');
  await button('Replay all that match…').click();
  await page.getByRole('dialog').getByText('with HTTP status 500, with “typeerror” in an error, whose data.city is “Oslo”').waitFor();
  await lists('d', 'b');

  stage.application.refuses = () => false;
  await page.getByLabel('Reason').fill('address added');
  await page.getByLabel('To confirm, type 1').fill('1');
  const started = page.waitForRequest((request) => request.method() === 'POST');
  await button('Start the replay').click();
  assert.deepEqual((await started).postDataJSON().filter, (await planned).postDataJSON().filter);
  await page.getByRole('row', { name: /address added.*1 of 1/ }).waitFor();
  await visit('state=dead');
  await lists('d', 'c');
});

test('a delivery is replayed from the preview, and the keys go on from where it was', async () => {
  await visit(`state=dead&preview=${ids.d}`);
  await preview().getByRole('button', { name: 'Replay…' }).click();
  await button('Replay').click();
  await preview().getByText('Handled by').waitFor();
  await lists('c');
  // The dialog takes the keys until the whole page has been refreshed.
  await page.getByRole('dialog').waitFor({ state: 'hidden' });
  await page.keyboard.press('j');
  await previews('evt-c');
});

test('the list counts states, shows each row’s attempts, and dismisses dead jobs', async () => {
  const tab = (name) => page.getByRole('link', { name, exact: true });
  await visit('source=partner');
  await tab('Done 3').waitFor();
  await tab('Dead 1').click();
  await lists('c');
  assert.deepEqual(await page.locator('td:is(.handler, .http, .tries)').allTextContents(), ['shipping +1', '500', '1']);

  await button('Dismiss all that match…').click();
  await page.getByRole('dialog', { name: 'Dismiss 1 dead job?' }).waitFor();
  await button('Dismiss').click();
  await tab('Dead 0').waitFor();
  await tab('Dismissed 1').click();
  await lists('c');
});

test('one filter lists the dead and the retrying deliveries', async () => {
  stage.application.refuses = ({ path, body }) => body.includes(path === '/shipping' ? 'parcel.lost' : 'parcel.late');
  await send('e', 'parcel.lost', 'Bergen');
  await send('f', 'parcel.late', 'Bergen');
  await visit('source=partner');
  await page.getByRole('link', { name: /^Failing/ }).click();
  await lists('f', 'e');
  assert.deepEqual(await page.locator('td.state').allTextContents(), ['retrying', 'dead']);

  await button('Replay all that match…').click();
  await page.getByRole('dialog').getByText('failing partner deliveries').waitFor();
  await says('To confirm, type 2');
});

test('rows hold still under the pointer and while some are selected', async () => {
  const row = (name) => page.getByRole('row', { name: `evt-${name}` });
  await visit('state=dead');
  await sendDead('g', 'Bergen');
  await lists('g', 'e');

  // One row is added above the pointer, and another leaves the list.
  await row('e').hover();
  await says('Live updates paused');
  const position = await row('e').boundingBox();
  await sendDead('h', 'Bergen');
  await stage.command('dead/dismiss', { filter: { ids: [ids.g] }, count: 1 });
  await stage.refresh(page);
  await row('g').getByText('changed').waitFor();
  assert.deepEqual(await row('e').boundingBox(), position);

  await row('e').getByRole('checkbox').check();
  await page.mouse.move(0, 0);
  await stage.refresh(page);
  await lists('g', 'e');
  assert.deepEqual(await row('e').boundingBox(), position);
  assert.deepEqual(await violations(page), []);

  await button('Clear selection').click();
  await lists('h', 'e');
});

test('a reader compares two deliveries field by field', async () => {
  const bodies = [
    '{"type":"parcel.weighed","data":{"id":"P-i","serial":12345678901234567890,"tags":["a"],"note":null}}',
    `{"data":{"id":"P-i","serial":12345678901234567891,"tags":["a",${JSON.stringify(MARKUP)}]},"type":"parcel.weighed"}`,
  ];
  for (const body of bodies) await stage.send(partner(body));

  const reader = await stage.session('reader', { reducedMotion: 'reduce' });
  await stage.visit(reader, 'deliveries?event=parcel.weighed', 'Deliveries');
  await reader.getByText('2 deliveries match').waitFor();
  await reader.getByLabel('Select all loaded').check();
  assert.equal(await reader.getByRole('button', { name: /Replay/ }).count(), 0);
  await reader.getByRole('link', { name: 'Compare' }).click();

  const payload = reader.getByRole('region', { name: 'Payload fields' });
  await payload.waitFor();
  assert.deepEqual(await payload.locator('tbody tr').allInnerTexts(), [
    'data.serial\t12345678901234567890\t12345678901234567891',
    'data.note\tnull\tabsent',
    `data.tags[1]\tabsent\t${JSON.stringify(MARKUP)}`,
  ]);
  await reader.getByRole('region', { name: 'Headers fields' }).getByText('x-partner-delivery').waitFor();

  await reader.getByRole('link', { name: 'All fields' }).click();
  await payload.getByRole('row', { name: 'data.id "P-i" "P-i"' }).waitFor();
  assert.deepEqual(await violations(reader), []);
  await reader.context().close();
});

test('a row of another tab can be compared, but is not replayed', async () => {
  const select = (name) => page.getByRole('row', { name: `evt-${name}` }).getByRole('checkbox').check();
  const compare = page.getByRole('link', { name: 'Compare' });
  await visit('source=partner&state=failing');
  await select('e');

  // The buttons must go at once, although the new tab is still loading.
  let finishLoading;
  const loading = new Promise((resolve) => (finishLoading = resolve));
  await page.route('**/api/v1/handlers', (route) => loading.then(() => route.continue()));
  await page.getByRole('link', { name: /^Done/ }).click();
  await says('Select a row to compare it with evt-e.');
  const buttons = await page.getByRole('button', { name: /selected/ }).count();
  finishLoading();
  assert.equal(buttons, 0);

  await select('a');
  assert.deepEqual(await violations(page), []);
  const planned = page.waitForRequest((request) => request.method() === 'POST');
  await button('Replay 1 selected…').click();
  assert.deepEqual((await planned).postDataJSON().filter.ids, [ids.a]);
  await page.getByRole('dialog').waitFor();
  await page.keyboard.press('Escape');

  await compare.click();
  await page.getByRole('heading', { name: 'Compare deliveries' }).waitFor();
  assert.deepEqual(['first', 'second'].map(parameter), [ids.a, ids.e]);

  await page.goBack();
  await button('Cancel comparison').click();
  await compare.waitFor({ state: 'detached' });
});

test('a search that finds nothing offers the error filter and the other states', async () => {
  await visit('state=dead&search=no+address');
  await page.getByRole('link', { name: 'Filter by this error text' }).click();
  await lists('h', 'e');
  assert.deepEqual(['search', 'error', 'state'].map(parameter), [null, 'no address', 'dead']);

  for (const text of ['evt-a', 'parcel.sent']) {
    await visit(`state=dead&search=${text}`);
    const inAll = page.getByRole('link', { name: 'Search in All' });
    await inAll.waitFor();
    assert.equal(await page.getByText('The list also has').count(), 0);
    assert.deepEqual(await violations(page), []);
    await inAll.click();
    await lists('a');
  }
});

test('the first press of / focuses a search box, and no typed key is lost', async () => {
  const search = () => page.locator('#search:focus');
  for (const hash of ['', 'audit', 'handlers/shipping', `deliveries/${ids.a}`]) {
    await stage.visit(page, hash);
    await page.keyboard.type('/evt-a');
    assert.equal(await search().inputValue(), 'evt-a', hash);
  }
  await lists('a');

  await page.getByRole('row', { name: 'evt-a' }).getByRole('checkbox').check();
  await page.keyboard.press('/');
  await search().waitFor();

  await stage.visit(page, 'sources', 'Sources');
  await page.keyboard.press('/');
  assert.match(await search().getAttribute('placeholder'), /Search by name/);
});
