// Writes Node's result beside each expression in results.tsv. To add one, put it on a line of its own, and run:
//
//   TZ=UTC LC_ALL=en_US.UTF-8 node record.mjs

import { readFileSync, writeFileSync } from 'node:fs';

/** @param {string} code */
function result(code) {
  try {
    return JSON.stringify([(0, eval)(code)]);
  } catch (error) {
    return /** @type {Error} */ (error).name;
  }
}

const file = new URL('results.tsv', import.meta.url);
const expressions = readFileSync(file, 'utf8').trimEnd().split('\n').map(row => row.split('\t')[0]);
writeFileSync(file, expressions.map(code => `${code}\t${result(code)}\n`).join(''));
