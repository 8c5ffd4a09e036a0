// Checks that every page escapes untrusted text and is accessible.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';

import { violations } from './axe.mjs';
import { partner, stripe } from './events.mjs';
import { Stage } from './stage.mjs';

const HOSTILE = '<img src=x onerror="window.hit=1"><script>window.hit=1</script>';

let stage;
let deliveries;
before(async () => {
  stage = await Stage.open();
  stage.application.refuses = ({ path }) => path !== '/archive';
  const body = JSON.stringify({ type: `type ${HOSTILE}`, data: { id: `key ${HOSTILE}` }, [HOSTILE]: [HOSTILE] });
  const request = partner(body, { id: `id ${HOSTILE}`, headers: { 'x-note': `header ${HOSTILE}` } });
  const hostile = await stage.send({ ...request, source: `partner?query=${HOSTILE}` });
  await stage.send(partner(JSON.stringify({ type: `payout.${HOSTILE}`, [HOSTILE]: HOSTILE })));
  const plain = await stage.send(stripe('invoice.paid', { invoice: 'in_plain' }));
  await stage.send(stripe('invoice.paid', { secret: 'forged' }));
  await stage.command('endpoints', { name: 'store.acme', secret: 'a-secret-of-acme', metadata: { note: `metadata ${HOSTILE}` } });
  deliveries = { hostile: hostile.id, plain: plain.id };
  assert.ok(deliveries.hostile && deliveries.plain, 'both are recorded');
});
afterEach(() => stage.closeSessions());
after(() => stage.close());

function pages() {
  return {
    '': 'Overview',
    incidents: 'Past incidents',
    deliveries: 'Deliveries',
    [`deliveries/${deliveries.plain}`]: 'invoice.paid',
    [`compare?first=${deliveries.plain}&second=${deliveries.hostile}`]: 'Compare deliveries',
    held: 'Held',
    replays: 'Replays',
    refused: 'Rejected requests',
    lanes: 'Lanes',
    sources: 'Sources',
    'sources/stripe': 'stripe',
    endpoints: 'Endpoints',
    'endpoints/store.acme': 'store.acme',
    'tenants/acme': 'acme',
    handlers: 'Handlers',
    'try?handler=billing&script=e=>({body:e.id})': 'Try a condition or script',
    'handlers/billing': 'billing',
    breakers: 'Breakers',
    intake: 'Intake log',
    audit: 'Audit',
  };
}

test('script in every field of a webhook stays text', async () => {
  const page = await stage.dashboard('anna');
  const paused = await page.evaluate(async (reason) => {
    const { csrf } = await (await fetch('api/v1/session')).json();
    const headers = { 'content-type': 'application/json', 'hookgate-csrf': csrf };
    return (await fetch('api/v1/pause', { method: 'POST', headers, body: JSON.stringify({ handler: 'archive', reason }) }))
      .status;
  }, `reason ${HOSTILE}`);
  assert.equal(paused, 200);

  const seen = [];
  const one = `deliveries/${deliveries.hostile}`;
  for (const hash of [
    '',
    'deliveries',
    one,
    `${one}?body=raw`,
    `${one}?body=hex`,
    `compare?first=${deliveries.plain}&second=${deliveries.hostile}`,
    'held',
    'lanes?state=all',
    `objects/${encodeURIComponent(`key ${HOSTILE}`)}`,
    'refused',
    'handlers',
    'handlers/shipping',
    'endpoints/store.acme',
    'audit',
  ]) {
    await stage.navigate(page, hash);
    await page.evaluate(() => document.querySelectorAll('details').forEach((details) => (details.open = true)));
    seen.push(await page.locator('main').textContent());
    const made = await page.evaluate(
      () => document.querySelectorAll('main :is(img, script, iframe, [onerror], [href^="javascript"])').length,
    );
    assert.deepEqual([made, await page.evaluate(() => window.hit)], [0, undefined], hash);
  }
  const all = seen.join('\n');
  for (const field of ['type', 'key', 'id', 'header', 'reason'])
    assert.ok(all.includes(`${field} ${HOSTILE}`), `${field} is shown as it came`);
  assert.ok(all.includes(JSON.stringify(`metadata ${HOSTILE}`)), 'metadata is shown as it came');
});

test('the browser itself refuses HTML from text, and scripts from elsewhere', async () => {
  const page = await stage.dashboard('reader');
  const tried = await page.evaluate(() => {
    const element = document.createElement('div');
    try {
      element.innerHTML = '<b>text</b>';
    } catch (error) {
      return error.name;
    }
    return 'made';
  });
  assert.equal(tried, 'TypeError');
  const policy = (await (await page.request.get(stage.gateway.operator, { headers: { accept: 'text/html' } })).headers())[
    'content-security-policy'
  ];
  assert.match(policy, /default-src 'none'; script-src 'self' 'sha256-[^']+';/);
  assert.doesNotMatch(policy, /unsafe/);
});

test('axe finds no violation on any page, in the light and the dark theme', async () => {
  const page = await stage.dashboard('anna', { reducedMotion: 'reduce' });
  const found = [];
  for (const [hash, heading] of Object.entries(pages())) {
    await stage.navigate(page, hash, heading);
    for (const violation of await violations(page)) found.push(`${heading}: ${violation}`);
  }
  assert.deepEqual(found, []);
});

test('the first view is small and quick', async () => {
  const page = await stage.session('reader', { viewport: { width: 390, height: 844 } });
  await stage.visit(page, '', 'Overview');
  const bytes = await page.evaluate(() =>
    performance
      .getEntriesByType('resource')
      .concat(performance.getEntriesByType('navigation'))
      .reduce((sum, { encodedBodySize }) => sum + encodedBodySize, 0),
  );
  assert.ok(bytes > 0 && bytes < 200_000, `${bytes} bytes`);
  const isWide = await page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
  assert.ok(!isWide, 'a phone needs no scrolling sideways');
});
