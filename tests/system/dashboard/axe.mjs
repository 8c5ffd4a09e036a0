// Checks a page's accessibility with axe.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const SCRIPT = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Returns one line for each rule that the page violates in either theme. Open the page with reduced motion, or colours fade. */
export async function violations(page) {
  // A page is greyed out while it loads.
  await page.locator('main:not(.loading)').waitFor();
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(SCRIPT);

  // The dark theme changes only colours, so only its contrast is checked.
  const dark = await check(page, 'dark', ['color-contrast']);
  const light = await check(page, 'light');
  return [...light, ...dark];
}

async function check(page, colorScheme, rules) {
  await page.emulateMedia({ colorScheme });
  const result = await page.evaluate((runOnly) => window.axe.run(document, { resultTypes: ['violations'], runOnly }), rules);

  return result.violations.map(({ id, nodes }) => {
    const targets = nodes.slice(0, 3).map(({ target }) => target);
    return `${id} (${colorScheme}) at ${targets.join(', ')}`;
  });
}
