// The state of a synced table, on the overview and on its forward's page.
import { after, before, test } from 'node:test';

import { Stage } from './stage.mjs';

// No event is sent, so the forward never connects.
const FORWARD = `
[[forward]]
name = "mirror"
from = "stripe"
to = "postgres://app@localhost/app?host=/nonexistent"
table = "stripe_objects"
mode = "state"
objects = ["customer"]
`;

/** @type {Stage} */
let stage;
before(async () => {
  stage = await Stage.open({ more: () => FORWARD });
});
after(() => stage.close());

test('a synced table shows its state, and links to its forward', async () => {
  const page = await stage.dashboard('anna');
  const row = page.getByRole('row').filter({ hasText: 'stripe_objects' });
  await row.getByText('caught up').waitFor();
  await row.getByText('no event applied yet').waitFor();

  await stage.command('pause', { handler: 'mirror' });
  await row.getByRole('link', { name: 'mirror' }).click();
  await page.getByRole('heading', { level: 1, name: 'mirror' }).waitFor();
  await row.getByText('paused').waitFor();
});
