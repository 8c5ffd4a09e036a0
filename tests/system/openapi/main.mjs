// Starts a gateway with a few deliveries and runs schemathesis against it.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { Destination } from '../interop/destination.mjs';
import { Gateway } from '../interop/gateway.mjs';

const LONGEST_MS = 600_000;
const SECRET = 'whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw';
const SEALING_KEY = Buffer.alloc(32, 1).toString('base64');

const here = dirname(fileURLToPath(import.meta.url));
const binary = process.argv[2];
const folder = mkdtempSync(join(tmpdir(), 'hookgate-openapi-'));
// If root starts the gateway, its Postgres runs as another user, who needs access to the folder.
chmodSync(folder, 0o755);

const { token, hash } = JSON.parse(spawnSync(binary, ['token', '--json'], { cwd: folder }).stdout);
const destination = await Destination.start();
let gateway;
try {
  const toml = configuration(destination.url, hash);
  gateway = await Gateway.run({ binary, folder, toml, env: { SECRET, SEALING_KEY, HOOKGATE_TOKEN: token } });
  // Create a delivery with a duplicate, a second delivery and a refused request.
  for (const more of ['--same-id --times 2', '--times 1', '--tamper']) {
    const args = ['send', 'shop', 'user.updated', ...more.split(' '), '--to', new URL('in/shop', gateway.ingest).href];
    const sent = spawnSync(binary, args, { cwd: folder, env: { ...process.env, SECRET, SEALING_KEY }, encoding: 'utf8' });
    if (sent.status !== 0) throw new Error(`hookgate ${args.join(' ')}: ${sent.stdout}${sent.stderr}`);
  }
  // Give the routes of repair something to show. The destination is no API, so the repair fails.
  const queued = spawnSync(binary, ['repair', 'code', '--no-wait', '--api', gateway.operator], { cwd: folder, env: { HOOKGATE_TOKEN: token } });
  if (queued.status !== 0) throw new Error(`hookgate repair: ${queued.stderr}`);
  process.exitCode = await schemathesis();
} finally {
  const ended = await gateway?.stop();
  destination.stop();
  if (process.exitCode !== 0 || ended !== 0) {
    console.log(`\n── the gateway's log ──\n${gateway?.log()}`);
    process.exitCode ||= 1;
  }
  rmSync(folder, { recursive: true, force: true });
}

async function schemathesis() {
  const args = ['--config-file', join(here, 'schemathesis.toml'), 'run', new URL('openapi.json', gateway.operator).href];
  args.push('--header', `Authorization: Bearer ${token}`, '--phases', 'examples,coverage,fuzzing');
  const child = spawn(join(here, '.venv/bin/schemathesis'), args, { cwd: folder, stdio: ['ignore', 'inherit', 'inherit'] });
  const late = setTimeout(() => child.kill('SIGKILL'), LONGEST_MS);
  const [code] = await once(child, 'exit');
  clearTimeout(late);
  return code ?? 1;
}

function configuration(destination, hash) {
  return `[server]
ingest = "127.0.0.1:0"
operator = "127.0.0.1:0"
[database]
data = "${join(folder, 'data')}"
[[operator.token]]
name = "schemathesis"
role = "admin"
secret = "${hash}"
[secrets]
sealing_key = { env = "SEALING_KEY" }
[source.shopify]
provider = "shopify"
template = true
[source.shop]
provider = "standard-webhooks"
secrets = [{ env = "SECRET" }]
[source.code]
provider = "github"
secrets = [{ env = "SECRET" }]
repair = { token = { env = "SECRET" }, repository = "acme/shop", api_url = "${destination}" }
[[forward]]
name = "billing"
from = "shop"
to = "${destination}"
sign = "none"
`;
}
