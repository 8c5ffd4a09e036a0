// What a team builds instead of a gateway: Express verifies a webhook with @octokit/webhooks, stores it and queues its
// job in one statement, and graphile-worker forwards it. As in hookgate, a request is acknowledged after its commit, a
// redelivery makes no second job, and the destination gets the bytes that were signed, with retries.
//
// With BENCH_GROUPED, concurrent requests share a statement and its commit, which none of these packages offers.
//
// One process runs the jobs, and the other processors serve requests. The first line of the output is the address.
import cluster from 'node:cluster';
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { availableParallelism } from 'node:os';
import { Webhooks } from '@octokit/webhooks';
import express from 'express';
import { Logger, run } from 'graphile-worker';
import pg from 'pg';

const { BENCH_GROUPED, BENCH_PLACES, BENCH_SECRET = '', BENCH_TO = '' } = process.env;
const places = Number(BENCH_PLACES);

// A job's key would not do for deduplication, because it goes with the finished job:
// https://worker.graphile.org/docs/job-key
const DELIVERIES = `create table deliveries (
  id text primary key, received_at timestamptz not null default now(), headers json not null,
  body text compression lz4 not null)`;
// https://worker.graphile.org/docs/sql-add-job
const RECORD = `with new as (
  insert into deliveries (id, headers, body) values ($1, $2, $3) on conflict do nothing returning id
) select from new, graphile_worker.add_job('forward', json_build_object('id', new.id))`;
const RECORD_MANY = `with new as (
  insert into deliveries (id, headers, body) select * from json_to_recordset($1) as t (id text, headers json, body text)
  on conflict do nothing returning id
) select from graphile_worker.add_jobs(array(
  select ('forward', json_build_object('id', id), null, null, null, null, null, null)::graphile_worker.job_spec from new))`;
const READ = 'select headers, body from deliveries where id = $1';

/** @param {number} max */
function connect(max) {
  const pool = new pg.Pool({ max });
  /** @param {Error} error */
  const report = (error) => console.error(error.message);
  return pool.on('error', report).on('connect', (client) => client.on('error', report));
}

/** @typedef {{ id: string, headers: object, body: string }} Delivery */

/**
 * @param {pg.Pool} pool
 * @returns {(delivery: Delivery) => Promise<unknown>}
 */
function singly(pool) {
  return ({ id, headers, body }) => pool.query({ name: 'record', text: RECORD, values: [id, headers, body] });
}

/**
 * Runs two statements at a time. Each takes all the deliveries that wait.
 * @param {pg.Pool} pool
 * @returns {(delivery: Delivery) => Promise<unknown>}
 */
function grouped(pool) {
  /** @type {{ delivery: Delivery, resolve: (stored: Promise<unknown>) => void }[]} */
  const waiting = [];
  let running = 0;
  const flush = () => {
    if (running === 2 || waiting.length === 0) return;
    const group = waiting.splice(0);
    const values = [JSON.stringify(group.map(({ delivery }) => delivery))];
    running += 1;
    const stored = pool.query({ name: 'record many', text: RECORD_MANY, values }).finally(() => {
      running -= 1;
      flush();
    });
    for (const { resolve } of group) resolve(stored);
  };
  return (delivery) => new Promise((resolve) => {
    waiting.push({ delivery, resolve });
    flush();
  });
}

function serve() {
  const record = (BENCH_GROUPED ? grouped : singly)(connect(32));
  const webhooks = new Webhooks({ secret: BENCH_SECRET });
  const app = express().disable('x-powered-by').disable('etag');
  // The package's middleware would parse the body, which a forward has no use for.
  app.post('/in/github', express.raw({ type: 'application/json', limit: '25mb' }), async (req, res) => {
    const [id, signature] = [req.get('x-github-delivery'), req.get('x-hub-signature-256')];
    const body = req.body?.toString();
    if (!id || !signature || !body || !(await webhooks.verify(body, signature))) {
      res.status(401).end();
      return;
    }
    const headers = Object.fromEntries(Object.entries(req.headers).filter(([name]) => name.startsWith('x-')));
    await record({ id, headers, body });
    res.status(202).end();
  });
  // All processes of a cluster get the same port: https://nodejs.org/api/cluster.html#how-it-works
  app.listen(0, '127.0.0.1');
}

/**
 * Posts with `node:http`, which costs less than `fetch`.
 * @param {Agent} agent
 * @param {{ headers: Record<string, string>, body: string }} delivery
 * @returns {Promise<void>}
 */
function post(agent, { headers, body }) {
  return new Promise((resolve, reject) => {
    const options = { method: 'POST', agent, timeout: 30_000, headers: { ...headers, 'content-type': 'application/json' } };
    const sending = request(BENCH_TO, options, (response) => {
      const status = response.statusCode ?? 0;
      const done = () => (status >= 200 && status < 300 ? resolve() : reject(new Error(`answered ${status}`)));
      response.on('error', reject).on('end', done).resume();
    });
    sending.on('timeout', () => sending.destroy(new Error('timed out'))).on('error', reject).end(body);
  });
}

/** Runs graphile-worker in its fast mode: https://worker.graphile.org/docs/performance */
async function work() {
  const pool = connect(places + 2);
  const agent = new Agent({ keepAlive: true });
  await pool.query(DELIVERIES);
  await run({
    pgPool: pool,
    noHandleSignals: true,
    // The default logger prints two lines for each job.
    logger: new Logger(() => (level, message) => {
      if (level === 'error' || level === 'warning') console.error(message);
    }),
    preset: {
      worker: {
        concurrentJobs: places,
        // These delays cost latency, which is not measured, and save a fetch and a deletion for each few jobs.
        localQueue: { size: 500, refetchDelay: { durationMs: 100, threshold: 499 } },
        completeJobBatchDelay: 250,
        failJobBatchDelay: 250,
      },
    },
    taskList: {
      async forward(payload) {
        const { id } = /** @type {{ id: string }} */ (payload);
        const { rows } = await pool.query({ name: 'read', text: READ, values: [id] });
        await post(agent, rows[0]);
      },
    },
  });
}

if (cluster.isPrimary) {
  await work();
  const servers = Array.from({ length: Math.max(1, availableParallelism() - 1) }, () => cluster.fork());
  const [[{ port }]] = await Promise.all(servers.map((server) => once(server, 'listening')));
  process.on('SIGTERM', async () => {
    await Promise.all(servers.map((server) => (server.process.kill(), once(server, 'exit'))));
    process.exit(0);
  });
  console.log(`127.0.0.1:${port}`);
} else {
  serve();
}
