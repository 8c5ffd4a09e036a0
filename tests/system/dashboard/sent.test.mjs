// A delivery's page shows what scripts made of it and what commands printed, as text.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { partner, secrets } from './events.mjs';
import { Stage } from './stage.mjs';

const HOSTILE = '<img src=x onerror=window.hit=1>';

/** @type {Stage} */
let stage;
before(async () => {
  stage = await Stage.open();
});
after(() => stage.close());

/** @type {(name: string, more: string) => string} */
const forward = (name, more) => `\n[[forward]]\nname = "${name}"\nfrom = "partner"\nattempts = 1\n${more}\n`;

test('what was sent and printed stays text, and outlasts a change of the script', async () => {
  /** @type {(script: string) => string} */
  const scripted = (script) => `to = "${stage.application.url}/chat"\nsign = "none"\ntransform = "${script}"`;
  const script = "(event, env) => ({ method: 'PUT', body: { first: event.body.name, key: env.KEY } })";
  const more = [
    forward('chat', `${scripted(script)}\ntransform_env = { KEY = { env = "GITHUB" } }`),
    forward('picky', scripted('() => null')),
    forward('broken', scripted('event => { throw new Error(event.body.name) }')),
    forward('deploy', String.raw`command = ["/bin/sh", "-c", '''cat; printf '\033[31mred\377' ''']`),
  ];
  stage.configure((/** @type {string} */ toml) => toml + more.join(''));
  await stage.command('reload');
  const { id } = await stage.send(partner(JSON.stringify({ type: 'user.created', name: HOSTILE })));

  const page = await stage.session('reader');
  await stage.visit(page, `deliveries/${id}`, 'user.created');
  const sent = page.getByRole('region', { name: 'Sent' });
  const output = page.getByRole('region', { name: 'Output' });
  await sent.getByText('Made by the script').waitFor();
  await sent.getByText('The script skipped this event').waitFor();
  await sent.getByText('the script failed').waitFor();
  await sent.getByText('passed the original on unchanged').first().waitFor();
  await page.getByRole('heading', { name: 'picky skipped it' }).waitFor();
  await output.getByText(HOSTILE).waitFor();
  assert.match(await output.innerText(), /␛\[31mred\ufffd/);

  stage.configure((/** @type {string} */ toml) => toml.replace('first:', 'second:'));
  await stage.command('reload');
  await stage.visit(page, `deliveries/${id}`, 'user.created');
  const text = await sent.innerText();
  assert.ok(text.includes(`"first": "${HOSTILE}"`) && text.includes('"key": "***"') && text.includes('PUT'), text);
  assert.ok(!(await page.content()).includes(secrets.GITHUB));
  assert.equal(await page.locator('main img').count(), 0);

  await stage.visit(page, 'handlers', 'Handlers');
  assert.match(await page.getByRole('row', { name: /^chat/ }).innerText(), /\/chat\s+through a script/);
  assert.match(await page.getByRole('row', { name: /^deploy/ }).innerText(), /the command \/bin\/sh/);
});
