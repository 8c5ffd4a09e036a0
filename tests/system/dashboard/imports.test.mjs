// The dashboard's modules import each other in one direction only. This test needs no browser and no gateway.
import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const FOLDER = fileURLToPath(new URL('../../../dashboard', import.meta.url));
const COMMENT = /\/\*\*.*?\*\//gs;
const IMPORT = /\b(?:from|import)\s*\(?\s*['"](\.[^'"]+)['"]/g;

/**
 * The modules that a module imports, at once or on demand. A type in a comment is no import.
 *
 * @param {string} module
 */
function imports(module) {
  const code = readFileSync(join(FOLDER, module), 'utf8').replaceAll(COMMENT, '');
  return [...code.matchAll(IMPORT)].map(([, path]) => join(dirname(module), path));
}

test('no module imports itself, directly or through others', () => {
  const cleared = new Set();
  /** @type {(module: string, importers: string[]) => void} */
  const visit = (module, importers) => {
    const chain = [...importers, module];
    assert.ok(!importers.includes(module), `a circle of imports: ${chain.slice(chain.indexOf(module)).join(' → ')}`);
    if (cleared.has(module)) return;
    for (const imported of imports(module)) visit(imported, chain);
    cleared.add(module);
  };
  visit('main.js', []);

  const modules = readdirSync(FOLDER, { recursive: true }).filter((path) => path.endsWith('.js'));
  assert.deepEqual([...cleared].sort(), modules.sort(), 'main.js leads to every module');
});
