// Publishes messages with psycopg and node-postgres, under a role that may do nothing else, and compares what is forwarded.
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { isDeepStrictEqual, promisify } from 'node:util';

import pg from 'pg';

import { Gateway } from './gateway.mjs';

const TIME_LIMIT_MS = 30_000;
const PUBLISH = "select hookgate.publish('order.paid', $1, key => $2)";

/** @type {(relative: string) => string} */
const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));

/** @type {(binary: string, parent: string, checks: import('./checks.mjs').Checks) => Promise<void>} */
export async function publishing(binary, parent, checks) {
  const folder = join(parent, 'publishing');
  mkdirSync(folder);
  /** @type {string[]} */
  const arrived = [];
  const server = createServer(async (request, response) => {
    arrived.push(...Object.values(await json(request)));
    response.writeHead(204).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  /** @type {(words: string[]) => Promise<boolean>} */
  const arrive = async (words) => {
    for (const end = Date.now() + TIME_LIMIT_MS; arrived.length < words.length && Date.now() < end; ) await setTimeout(20);
    const got = arrived.splice(0);
    if (!isDeepStrictEqual(got, words)) throw new Error(`got ${JSON.stringify(got)}`);
    return true;
  };
  const toml = `[server]
ingest = "127.0.0.1:0"
operator = "127.0.0.1:0"
[database]
data = "${join(folder, 'data')}"
[[forward]]
name = "shipping"
from = "@outbox"
to = "http://127.0.0.1:${server.address().port}/"
sign = "none"
order = "lane"
`;
  /** @type {(role: string) => string} */
  const url = (role) => `postgres://${role}@localhost/hookgate?host=${encodeURIComponent(join(folder, 'data', 'socket'))}`;
  const [owner, app] = [new pg.Client(url('hookgate')), new pg.Client(url('app'))];
  let gateway;
  try {
    gateway = await Gateway.run({ binary, folder, toml });
    await owner.connect();
    await owner.query(`create role app login;
      grant usage on schema hookgate to app;
      grant execute on function hookgate.publish to app`);
    await checks.that('psycopg: what commits is forwarded once and in order', async () => {
      await promisify(execFile)(path('.venv/bin/python'), [path('publishing.py'), url('app')], { timeout: TIME_LIMIT_MS });
      return arrive(['jsonb', 'json', 'text', 'binary', "it's é", 'once', 'refused']);
    });
    await app.connect();
    await checks.that('node-postgres: what commits is forwarded once and in order', async () => {
      await withNode(app);
      return arrive(['object', 'text', 'prepared', 'once', 'last']);
    });
    await checks.that("the publisher's role can't read the outbox", () =>
      app.query('table hookgate.outbox').then(() => false, (error) => error.code === '42501'));
  } finally {
    await Promise.all([owner.end(), app.end()]);
    await gateway?.stop();
    server.close();
  }
}

/** @type {(app: pg.Client) => Promise<void>} */
async function withNode(app) {
  await app.query('begin');
  await app.query(PUBLISH, [{ word: 'rolled back' }, 17]);
  await app.query('rollback; begin');
  await app.query(PUBLISH, [{ word: 'object' }, 17]);
  await app.query(PUBLISH, [JSON.stringify(['text']), 17]);
  await app.query({ name: 'publish', text: PUBLISH, values: [{ word: 'prepared' }, '17'] });
  await app.query('commit');
  for (const word of ['once', 'twice']) {
    await app.query('select hookgate.publish($1, $2, $3, $4)', ['order.paid', { word }, 17, 'node-17']);
  }
  await app.query(PUBLISH, [{ word: 'last' }, 17]);
}
