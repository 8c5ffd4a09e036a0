// Runs `hookgate probe` against broken services, first directly and then through a proxy.
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';

import { Gateway } from './gateway.mjs';

const scenarioOf = (example) => readFileSync(new URL(`../../../crates/probe/examples/${example}/probe.toml`, import.meta.url), 'utf8');
const NOTES = `
[request]
path = "/notes"
headers = { Content-Type = "application/json" }
body = '{"note": "{random}"}'
[[state]]
get = "/mock/state"
pointer = "/effects"
`;

export async function mended(binary, folder, checks) {
  const home = join(folder, 'mended');
  mkdirSync(home, { mode: 0o755 });
  writeFileSync(join(home, 'mock.toml'), '[[route]]\npath = "/notes"\nkey = "optional"\n');
  const children = [];
  const start = async (program, ...args) => {
    const child = spawn(program, args, { cwd: home, stdio: ['ignore', 'pipe', 'inherit'] });
    children.push(child);
    return new Promise((resolve, reject) => {
      createInterface({ input: child.stdout }).once('line', resolve);
      child.on('error', reject).on('exit', () => reject(new Error(`${program} has ended`)));
    });
  };
  const example = (name) => start(join(dirname(binary), 'examples', name), '127.0.0.1:0');
  // Returns the names of the checks that did not pass.
  const failed = async (scenario, url) => {
    writeFileSync(join(home, 'probe.toml'), scenario);
    const report = await new Promise((resolve, reject) => {
      execFile(binary, ['probe', 'probe.toml', '--url', url, '--json'], { cwd: home }, (error, out, err) =>
        (error && error.code !== 1 ? reject(new Error(err)) : resolve(JSON.parse(out))));
    });
    assert.ok(report.checks.length >= 4);
    return report.checks.filter((check) => check.outcome !== 'passed').map((check) => check.check);
  };

  let gateway;
  try {
    const direct = {
      orders: await example('check_then_act'),
      articles: await example('put_that_publishes'),
      notes: await start(binary, 'mock', 'mock.toml', '--listen', '127.0.0.1:0'),
    };
    const toml = `[server]\ningest = "127.0.0.1:0"\noperator = "127.0.0.1:0"\n[database]\ndata = "${join(home, 'data')}"
${Object.entries(direct).map(([name, url]) => `[proxy.${name}]\nlisten = "127.0.0.1:0"\nto = "${url}"`).join('\n')}
[[proxy.notes.route]]\nname = "note"\npath = "/notes"\nkey = ["json:/note"]\n`;
    gateway = await Gateway.run({ binary, folder: home, toml });

    const keyless = scenarioOf('put_that_publishes');
    const keyed = keyless.replace('[request]', '[request]\nheaders = { Idempotency-Key = "{key}" }\nother_body = "Other"');
    for (const [what, service, scenario, fault] of [
      ['a race between check and act', 'orders', scenarioOf('check_then_act'), 'race'],
      ['a PUT with a key that publishes each time', 'articles', keyed, 'repeat'],
      ['a POST without a key, by a field of its body', 'notes', NOTES, 'repeat'],
    ]) {
      await checks.that(`the probe finds and a proxy mends ${what}`, async () => {
        assert.deepEqual(await failed(scenario, gateway.proxies[service]), []);
        return (await failed(scenario, direct[service])).includes(fault);
      });
    }
    await checks.that('the probe still fails a PUT without a key behind a proxy', async () =>
      (await failed(keyless, gateway.proxies.articles)).includes('repeat'));
  } finally {
    await gateway?.stop();
    for (const child of children) child.kill();
  }
}
