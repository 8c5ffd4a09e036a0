// A trial shows what a condition or a script would do with stored events, and sends and reveals nothing.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, afterEach, before, test } from 'node:test';

import { github, partner, secrets } from './events.mjs';
import { Stage } from './stage.mjs';

const HOSTILE = '<img src=x onerror=window.hit=1>';
const DEPLOYED = 'when = [{ json = "/total", above = 100 }]\ntransform = "event => ({ body: { sum: event.body.total } })"';

/** @type {Stage} */
let stage;
/** @type {(total: number) => Promise<unknown>} */
const order = (total) => stage.send(partner(JSON.stringify({ type: 'order.paid', total, name: HOSTILE })));
const chat = () => stage.application.accepted.filter(({ path }) => path === '/chat').map(({ body }) => body);
/** @type {(asked: object) => Promise<any>} */
const trial = (asked) => stage.command('trials', asked);

before(async () => {
  const more = (/** @type {string} */ url) => `
[source.bank]
provider = "gocardless"
secrets = [{ env = "PARTNER" }]
[[forward]]
name = "ledger"
from = "bank"
to = "${url}/ledger"
sign = "none"
when = { json = "/n", above = 99 }
hold_when = { json = "/n", above = 28 }
[[forward]]
name = "chat"
from = "partner"
events = ["order.*"]
to = "${url}/chat"
sign = "none"
${DEPLOYED}
[[forward]]
name = "guarded"
from = "github"
to = "${url}/guarded?code=private-query"
sign = "none"
headers = { x-team = "private-header" }
when = [{ header = "x-api-key", equals = "private-key" }]
transform = "event => event"
transform_env = { KEY = { env = "STRIPE" } }
`;
  stage = await Stage.open({ hasTokens: false, more });
});
afterEach(() => stage.closeSessions());
after(() => stage.close());

test('a draft is compared with what is deployed, is shared by its URL, and works when it is pasted', async () => {
  for (const total of [5, 50, 500]) await order(total);
  await stage.send(partner('{"type": "user.created"}'));
  const page = await stage.dashboard();
  await stage.visit(page, 'handlers/chat', 'chat');
  await page.getByRole('link', { name: 'Try a condition or script' }).click();
  await page.getByText('Of 3 events, 1 would be sent, 2 would be filtered. None differs').waitFor();
  assert.match(await page.getByLabel('Condition').inputValue(), /\{ json = "\/total", above = 100 \}/);
  /** @type {(label: string, text: string, expected: string | RegExp) => Promise<void>} */
  const run = async (label, text, expected) => {
    await page.getByLabel(label).fill(text);
    await page.getByRole('button', { name: 'Run' }).click();
    await page.getByText(expected).first().waitFor();
  };
  await run('Condition', '{ json = "/total", over = 10 }', 'unknown field');
  await run('Condition', '', '3 would be sent. 2 differ');
  await run('Condition', '{ json = "/total", above = 10 }', '2 would be sent, 1 would be filtered. 1 differs');
  await page.getByText(/above = 10 \} does not hold: the value is 5$/).waitFor();
  await run('Script', 'e => {\n  if (e.body.total < 99) return null;\n  return e.no.such;\n}', '1 would be skipped, 1 would fail');
  await page.getByText(/transform\D+3\b.*TypeError/).waitFor();
  await run('Script', 'e => ({\n  body: { who: e.body.name },\n})', '2 would be sent, 1 would be filtered. 2 differ');

  await page.reload();
  await page.getByRole('group', { name: 'With your change' }).locator('mark', { hasText: HOSTILE }).waitFor();
  await page.getByRole('group', { name: 'As deployed' }).locator('mark', { hasText: '"sum": 500' }).waitFor();
  assert.equal(await page.locator('main img').count(), 0);

  const pasted = await page.locator('pre', { hasText: 'when = ' }).innerText();
  stage.configure((/** @type {string} */ toml) => toml.replace(DEPLOYED, pasted));
  await stage.command('reload');
  await page.getByRole('button', { name: 'Run' }).click();
  await page.getByText('None differs').waitFor();
  await order(50);
  await stage.until('the new script has run', () => chat().length > 1);
  assert.deepEqual(chat(), ['{"sum":500}', JSON.stringify({ who: HOSTILE })]);
});

test('no secret is shown or can be guessed, and no file is read', async () => {
  const push = github({ source: 'github?my_token=private-parameter' });
  await stage.send({ ...push, headers: { ...push.headers, 'x-api-key': 'private-key' } });
  const script = '(event, env) => ({ body: { event, spelled: [...env.KEY].join(" ") } })';
  const answer = await trial({ handler: 'guarded', script });
  assert.equal(JSON.parse(answer.items[0].tried.message.body.preview).spelled, '* * *');
  assert.doesNotMatch(JSON.stringify(answer), /private-|sha256=/);
  assert.match((await trial({ when: '{ not = { header = "X-Api-Key", prefix = "p" } }' })).error, /credential/);
  assert.match((await trial({ script: 'hookgate.toml' })).error, /hookgate is not defined/);
  const [looped] = (await trial({ source: 'github', script: '() => { for (;;); }' })).items;
  assert.equal(looped.tried.outcome, 'failed');
});

test('each event of a batch is tried, a form is read, and an erased delivery says so', async () => {
  const body = JSON.stringify({ events: Array.from({ length: 30 }, (_, n) => ({ id: `EV${n}`, n })) });
  const signature = createHmac('sha256', secrets.PARTNER).update(body).digest('hex');
  await stage.send({ source: 'bank', body, headers: { 'content-type': 'application/json', 'webhook-signature': signature } });
  const asked = { source: 'bank', when: '{ json = "/n", in = [1, 27] }', script: 'e => ({ body: e.body.id })' };
  const items = [];
  for (let cursor; cursor !== null; ) {
    const answer = await trial({ ...asked, cursor });
    items.push(...answer.items);
    cursor = answer.next;
  }
  assert.equal(items.length, 30);
  assert.deepEqual(items.flatMap(({ tried }) => tried.message?.body.preview ?? []), ['EV1', 'EV27']);

  const whole = async (list) => (await trial({ handler: 'ledger', when: `{ json = "/n", in = ${list} }` })).items.map(({ tried }) => tried);
  const [left, first, second] = await whole('[1, 2]');
  assert.match(left.reasons.at(-1), /still gets it.*at event 2/);
  assert.deepEqual([first.message.body.preview, second.outcome, second.message], [body, 'sent', null]);
  assert.equal((await whole('[1, 29]'))[1].outcome, 'held');

  const { id } = await stage.send(partner('plan=pro', { headers: { 'content-type': 'application/x-www-form-urlencoded' } }));
  const ofForm = async () => (await trial({ delivery: id, when: '{ form = "plan", equals = "free" }' })).items[0].tried.reasons[0];
  assert.match(await ofForm(), /the value is "pro"/);
  await stage.command('erasures', { filter: { ids: [id] }, count: 1, reason: 'asked for' });
  await stage.until('it is erased', async () => (await ofForm()) === 'its content was erased');
});
