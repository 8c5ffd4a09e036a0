// An agent on the official TypeScript clients. It makes the `rivals` of its argument at once, then its `calls`, and prints the results.
// The old era is version 1 of the SDK, and the new one is version 2.
import { setTimeout } from 'node:timers/promises';

const plan = JSON.parse(process.argv[2]);
const load = (old, current) => import(plan.era === 'old' ? `@modelcontextprotocol/sdk/client/${old}.js` : current);
const { Client } = await load('index', '@modelcontextprotocol/client');

async function transport() {
  if (plan.bridge) {
    const { StdioClientTransport } = await load('stdio', '@modelcontextprotocol/client/stdio');
    return new StdioClientTransport({ command: plan.bridge, args: plan.args, env: { HOOKGATE_MCP_TOKEN: plan.token } });
  }
  const { StreamableHTTPClientTransport } = await load('streamableHttp', '@modelcontextprotocol/client');
  const headers = { authorization: `Bearer ${plan.token}` };
  return new StreamableHTTPClientTransport(new URL(plan.url), { requestInit: { headers } });
}

// As the tools advise, it repeats a call that has no result yet.
async function settled(call) {
  for (;;) {
    const result = await client.callTool(call);
    if (!['pending', 'unavailable'].includes(result.structuredContent.state)) return result;
    await setTimeout(500);
  }
}

const client = new Client({ name: 'agent', version: '1' }, plan.era === 'old' ? {} : { versionNegotiation: { mode: 'auto' } });
await client.connect(await transport());
const tools = (await client.listTools()).tools.map((tool) => tool.name);
const raced = await Promise.all(plan.rivals.map((call) => client.callTool(call)));
const results = await Promise.all(plan.calls.map(settled));
console.log(JSON.stringify({ version: client.getNegotiatedProtocolVersion?.(), tools, raced, results }));
await client.close();
