// Opens each address on standard input in a new tab. Prints an empty line once the page is shown, or else what failed.
import { createInterface } from 'node:readline';

import { launchBrowser } from '../../system/dashboard/stage.mjs';

const browser = await launchBrowser();
const context = await browser.newContext();
for await (const address of createInterface({ input: process.stdin })) {
  const page = await context.newPage();
  /** @type {string[]} */
  const failures = [];
  page.on('response', (response) => response.status() >= 400 && failures.push(`${response.url()} got ${response.status()}`));
  page.on('pageerror', (error) => failures.push(error.message));
  await page.goto(address);
  await page.waitForSelector('main:not(.loading) h1');
  await page.close();
  console.log(failures.join(', ').replaceAll('\n', ' '));
}
await browser.close();
