// Tests the requests to a proxy on the page of held jobs.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { Stage } from './stage.mjs';

let stage;
let page;
before(async () => {
  const more = (application) =>
    `[proxy.pay]\nlisten = "127.0.0.1:0"\nto = "${application}"\n` +
    '[[proxy.pay.route]]\nname = "refund"\npath = "/refunds"\nhold_when = "always"\n';
  stage = await Stage.open({ more });
  page = await stage.dashboard('anna');
});
after(() => stage.close());

/**
 * @param {string} path
 * @param {string} body
 */
async function call(path, body) {
  const headers = { 'idempotency-key': path, 'content-type': 'application/json' };
  const response = await fetch(new URL(path, stage.gateway.proxies.pay), { method: 'POST', headers, body });
  return { status: response.status, text: await response.text() };
}

/**
 * @param {string} words
 * @param {Record<string, string>} fields
 */
async function decide(words, fields) {
  await page.getByRole('region', { name: /^Request / }).getByRole('button', { name: `${words}…` }).click();
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await dialog.getByRole('button', { name: words }).click();
  await page.getByRole('region', { name: /^Request / }).waitFor({ state: 'detached' });
}

test('a request with a long body is approved only on the page that shows all of it', async () => {
  const body = JSON.stringify({ note: 'x'.repeat(70_000), amount: '<b>900</b>' });
  assert.equal((await call('/refunds', body)).status, 409);
  await stage.visit(page, 'held', 'Held');
  await page.getByRole('heading', { name: 'refund POST /refunds' }).waitFor();
  assert.equal(await page.getByRole('button', { name: 'Approve…' }).count(), 0);
  await page.getByRole('link', { name: 'Read its body, and decide' }).click();
  assert.equal(await page.getByLabel('Body').textContent(), body);
  await decide('Approve', { Reason: 'agreed by phone' });
  await page.getByRole('row', { name: /POST \/refunds anna agreed by phone/ }).waitFor();
  assert.equal((await call('/refunds', body)).status, 204);
});

test('an uncertain request is confirmed with the result that its caller gets', async () => {
  stage.application.refuses = () => true;
  assert.equal((await call('/charges', '{}')).status, 500);
  await stage.visit(page, '', 'Overview');
  await page.getByText('proxy.pay has 1 held request').waitFor();
  await page.getByRole('link', { name: 'Decide' }).click();
  await page.getByText('It may have taken effect: the API answered 500.').waitFor();
  await decide('Confirm that it happened', { 'Result, as JSON': '{"id":12345678901234567891}', Reason: 'in the ledger' });
  assert.deepEqual(await call('/charges', '{}'), { status: 200, text: '{"id":12345678901234567891}' });
});
