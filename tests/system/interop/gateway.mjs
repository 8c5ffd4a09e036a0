// Configures and runs a gateway process, with an embedded Postgres in the test run's folder.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const START_MS = 180_000;
const STOP_MS = 120_000;

export class Gateway {
  #child;
  #exit;
  #folder;
  #ingest;
  #operator;
  // The base URL of each proxy, by its name.
  proxies;

  // `settings` holds extra configuration lines for every source and forward.
  static async start({ binary, folder, clients, destination, forwardSecret, settings = {} }) {
    const sources = [...new Map(clients.map((client) => [client.source, client])).values()];
    const env = { FORWARD_SECRET: forwardSecret };
    for (const { source, secret } of sources) env[variable(source)] = secret;
    return Gateway.run({ binary, folder, env, toml: configuration(sources, destination, join(folder, 'data'), settings) });
  }

  // Starts a gateway with any configuration.
  static async run({ binary, folder, toml, env: own }) {
    const gateway = new Gateway();
    gateway.#folder = folder;
    const config = join(folder, 'hookgate.toml');
    writeFileSync(config, toml);
    const env = { ...process.env, ...own };
    const log = openSync(gateway.#logFile(), 'w');
    // With `--json`, the gateway prints its addresses as one JSON value.
    gateway.#child = spawn(binary, ['--json', 'serve', '--config', config], {
      cwd: folder,
      env,
      stdio: ['ignore', 'pipe', log],
    });
    gateway.#exit = once(gateway.#child, 'exit').then(([code, signal]) => code ?? signal);
    try {
      const announced = await gateway.#announced();
      gateway.#ingest = announced.ingest;
      gateway.#operator = announced.operator;
      gateway.proxies = announced.proxies ?? {};
    } catch (error) {
      await gateway.stop();
      throw new Error(`${error.message}\n${gateway.log()}`);
    }
    return gateway;
  }

  // The base URLs of the gateway's listeners. Each ends in `/`.
  get ingest() {
    return this.#ingest;
  }

  get operator() {
    return this.#operator;
  }

  async post(source, body, headers) {
    const response = await fetch(new URL(`in/${source}`, this.#ingest), { method: 'POST', body, headers });
    await response.arrayBuffer();
    return { status: response.status, id: response.headers.get('hookgate-delivery-id') };
  }

  // Replays a delivery. A replay queues nothing until the result of the delivery's original job is stored, so this
  // repeats the request until a job is queued.
  async replay(id) {
    for (const end = Date.now() + START_MS; Date.now() < end; await after(50)) {
      const response = await fetch(new URL(`api/v1/deliveries/${id}/replay`, this.#operator), {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ force: true }),
      });
      const answer = await response.json();
      if (answer.queued?.length) return;
    }
    throw new Error(`delivery ${id} was not queued for a replay within ${START_MS} ms`);
  }

  log() {
    return readFileSync(this.#logFile(), 'utf8').split('\n').slice(-60).join('\n');
  }

  // Stops the gateway and returns its exit code. If it does not end in time, it is killed together with its Postgres.
  async stop() {
    this.#child.kill('SIGTERM');
    const ended = await Promise.race([this.#exit, after(STOP_MS)]);
    if (ended === undefined) {
      this.#child.kill('SIGKILL');
      await this.#exit;
    }
    this.#endPostgres();
    return ended;
  }

  #logFile() {
    return join(this.#folder, 'gateway.log');
  }

  async #announced() {
    let text = '';
    const read = async () => {
      for await (const chunk of this.#child.stdout) {
        text += chunk;
        const value = json(text);
        if (value) return value;
      }
      throw new Error('the gateway ended before it said where it listens');
    };
    const announced = await Promise.race([read(), after(START_MS)]);
    if (!announced) throw new Error(`the gateway did not say where it listens within ${START_MS} ms`);
    return announced;
  }

  // Ends a leftover Postgres. After a clean stop there is no pid file, so this does nothing.
  #endPostgres() {
    for (const name of readdirSync(this.#folder, { recursive: true })) {
      if (!name.endsWith('postmaster.pid')) continue;
      try {
        process.kill(Number(readFileSync(join(this.#folder, name), 'utf8').split('\n')[0]), 'SIGQUIT');
      } catch (error) {
        if (error.code !== 'ESRCH' && error.code !== 'ENOENT') throw error;
      }
    }
  }
}

function configuration(sources, destination, data, { source: ofSource = '', forward: ofForward = '' }) {
  const tables = sources.map(({ source, provider }) => `
[source.${source}]
provider = "${provider}"
secrets = [{ env = "${variable(source)}" }]
${ofSource}

[[forward]]
name = "to-destination-${source}"
from = "${source}"
to = "${destination}"
secret = { env = "FORWARD_SECRET" }
${ofForward}
`);
  return `[server]
ingest = "127.0.0.1:0"
operator = "127.0.0.1:0"
[database]
data = "${data}"
${tables.join('')}`;
}

function variable(source) {
  return `${source.toUpperCase().replaceAll('-', '_')}_SECRET`;
}

function json(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function after(milliseconds) {
  return new Promise((resolve) => setTimeout(resolve, milliseconds).unref());
}
