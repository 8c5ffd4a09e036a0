// The official MCP clients call tools. Whatever happens to the client or its connection, a call has one effect.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { Gateway } from '../gateway.mjs';
import { Api, line } from './api.mjs';

const run = promisify(execFile);
const token = 'token-of-the-support-agent';
const LIMIT = 'hold_when = { json = "/amount", above = 500 }';
const here = (name) => fileURLToPath(new URL(name, import.meta.url));
const AGENTS = { Python: [here('../.venv/bin/python'), here('agent.py')], TypeScript: [process.execPath, here('agent.mjs')] };

// Between them, each client meets each transport, era of the protocol and kind of tool.
const WAYS = [
  { language: 'Python', era: 'new', transport: 'HTTP', server: 'payments' },
  { language: 'Python', era: 'old', transport: 'stdio', server: 'shop' },
  { language: 'TypeScript', era: 'old', transport: 'HTTP', server: 'shop' },
  { language: 'TypeScript', era: 'new', transport: 'stdio', server: 'payments' },
];

const configuration = (home, api) => `
server = { ingest = "127.0.0.1:0", operator = "127.0.0.1:0" }
database.data = "${join(home, 'data')}"
source.payments = { provider = "api", secrets = [{ name = "support", env = "SUPPORT_TOKEN" }] }
proxy.shop = { listen = "127.0.0.1:0", to = "${api}", route = [{ name = "refund", method = "POST", path = "/refunds" }] }
[[forward]]
name = "refunds"
from = "payments"
to = "${api}/refunds"
sign = "none"
permanent = "4xx"
hold = true
${LIMIT}
${tool('payments', 'source = "payments"')}
${tool('shop', `proxy = "shop"\nroute = "refund"\n${LIMIT}`)}`;

const tool = (server, target) => `
[[tool]]
name = "refund_${server}"
description = "Refunds an order."
${target}
key = ["order"]
input_schema.type = "object"
input_schema.required = ["order", "amount"]
input_schema.properties = { order.type = "string", amount.type = "integer" }`;

/**
 * @param {string} binary
 * @param {string} folder
 * @param {import('../checks.mjs').Checks} checks
 */
export async function tools(binary, folder, checks) {
  const home = join(folder, 'tools');
  mkdirSync(home, { mode: 0o755 });
  const api = await Api.start();
  let gateway;
  try {
    const toml = configuration(home, api.url);
    gateway = await Gateway.run({ binary, folder: home, toml, env: { SUPPORT_TOKEN: token } });
    const urls = { payments: `${gateway.ingest}mcp/payments`, shop: new URL('mcp/shop', gateway.proxies.shop).href };
    const operate = async (...words) =>
      JSON.parse((await run(binary, ['--json', ...words, '--api', gateway.operator])).stdout);
    // One at a time, so that no rivals keep an operator's command from the database of a busy machine.
    for (const way of WAYS) await story(way, { binary, url: urls[way.server], api, operate, checks });
  } finally {
    await gateway?.stop();
    api.stop();
  }
}

async function story({ language, era, transport, server }, { binary, url, api, operate, checks }) {
  const task = `${language}, ${era} protocol, ${transport}, ${server}`;
  const that = (sentence, check) => checks.that(`MCP: ${task}: ${sentence}`, async () => (await check(), true));
  const [broken, contested, large] = ['broken', 'contested', 'large'].map((name) => `${name} (${task})`);
  const refund = (order, amount, step) =>
    ({ name: `refund_${server}`, arguments: { order, amount }, _meta: { 'hookgate/task': task, 'hookgate/step': step } });
  const start = (calls, { to = url, rivals = [] } = {}) => {
    const plan = { era, token, calls, rivals, url: to, bridge: transport === 'stdio' && binary, args: ['mcp', to] };
    const [program, file] = AGENTS[language];
    return run(program, [file, JSON.stringify(plan)], { timeout: 300_000 });
  };
  // Each time, the agent is a new process that knows nothing of earlier calls.
  const agent = async (calls, options) => JSON.parse((await start(calls, options)).stdout);
  const states = (results) => results.map((result) => result.structuredContent.state);
  const logged = async (step) => (await operate('runs', task)).items.filter((call) => call.step === step).map((call) => call.outcome);
  const [acted, reused] = server === 'shop' ? ['sent', 'reused'] : ['accepted', 'key_reused'];

  const { url: through, cut, close } = await line(url);
  const first = start([refund(broken, 100, 'first')], { to: through });
  // The bridge sends the call again by itself. An agent that speaks HTTP is killed before it can.
  api.during(broken, async () => {
    cut();
    if (transport === 'HTTP') first.child.kill('SIGKILL');
  });
  await first.catch((error) => assert.equal(error.signal, 'SIGKILL', error.message)).finally(close);
  const rival = refund(contested, 100, 'rival');
  const { version, tools, raced, results: [again, asked, won] } =
    await agent([refund(broken, 100, 'again'), refund(large, 900, 'ask'), rival], { rivals: Array(100).fill(rival) });

  await that('the agent finds the tool, in its era of the protocol', () =>
    assert.deepEqual([tools, version >= '2026-07-28'], [[`refund_${server}`], era === 'new']));

  await that('after a broken stream and a restart, the agent gets the first result', async () => {
    const { isError, content, structuredContent } = again;
    assert.deepEqual([isError, structuredContent.repeated, structuredContent.result.amount], [false, true, 100]);
    assert.match(content[0].text, /^Already sent/);
    assert.equal(api.effects(broken), 1);
    assert.ok((await logged('first')).includes(acted), 'the call that acted is not listed');
  });

  await that('100 rivals have one effect', () => {
    const answered = [won, ...raced.filter((result) => !['pending', 'unavailable'].includes(result.structuredContent.state))];
    assert.deepEqual([raced.length, ...new Set(states(answered))], [100, 'completed']);
    assert.equal(new Set(answered.map((result) => result.structuredContent.result.id)).size, 1);
    assert.ok(answered.filter((result) => !result.structuredContent.repeated).length <= 1);
    assert.equal(api.effects(contested), 1);
  });

  await that('a refund above the limit waits for approval, and happens once', async () => {
    const { isError, structuredContent: { state, id } } = asked;
    assert.deepEqual([isError, state, api.effects(large)], [true, 'held', 0]);
    const hold = (await operate('held', 'list')).items.find((item) => item.delivery === id || String(item.id) === id);
    await operate('held', 'approve', String(hold.id), '--reason', 'agreed');
    const { results } = await agent([refund(large, 900, 'fetch'), refund(large, 900, 'fetch'), refund(large, 450, 'split')]);
    assert.deepEqual(states(results), ['completed', 'completed', 'key_reused']);
    assert.equal(api.effects(large), 1);
    assert.ok((await logged('split')).includes(reused), 'the refused call is not listed');
  });
}
