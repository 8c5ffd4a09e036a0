// A delivery's page shows what a handler package has reported.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';

import { partner } from './events.mjs';
import { Stage } from './stage.mjs';

const DETAILS = 'Failed step: tell-crm\nFinished steps: charge, save-order\nStack:\n  at <anonymous> (/app/billing.ts:12:40)';

const responses = [
  [500, { 'hookgate-failure': 'handler' }, `TypeError: \`customer\` is undefined\n${DETAILS}`],
  [200, { 'hookgate-unhandled': '1' }, ''],
  [200, {}, ''],
];
const application = createServer((_, response) => {
  const [status, headers, body] = responses.shift();
  response.writeHead(status, headers).end(body);
});

/** @type {Stage} */
let stage;
before(async () => {
  await once(application.listen(0, '127.0.0.1'), 'listening');
  const more = () => `
[[forward]]
name = "crm"
from = "partner"
to = "http://127.0.0.1:${application.address().port}/"
sign = "none"
attempts = 1
order = "lane"
ordering_key = ["json:/data/customer"]
`;
  stage = await Stage.open({ more });
});
after(async () => {
  await stage?.close();
  application.close();
});

test('a failure shows its steps and stack, and an unhandled event can be replayed', async () => {
  const { id } = await stage.send(partner(JSON.stringify({ type: 'order.paid', data: { id: 'order_1', customer: 'cus_7' } })));
  const page = await stage.session('anna');
  await stage.visit(page, `deliveries/${id}`, 'order.paid');

  const card = page.getByRole('listitem').filter({ hasText: 'TypeError: customer is undefined' });
  assert.equal(await card.getByRole('group', { name: 'Failure details' }).innerText(), DETAILS);

  await stage.command(`deliveries/${id}/replay`);
  await page.getByRole('heading', { name: 'crm has no function for order.paid' }).waitFor();
  assert.match(await page.getByRole('region', { name: 'Details' }).innerText(), /Ordering key \(crm\)\s+cus_7/);

  await page.getByRole('button', { name: 'Replay…' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Replay' }).click();
  await page.locator('.timeline').getByText('crm succeeded').waitFor();
});
