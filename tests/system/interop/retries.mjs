// The official libraries of Stripe, OpenAI and Anthropic, for Node and Python, against a proxy and an `api` source. Each
// case checks the attempts that a library makes by itself, what it returns or raises, and how often the API is reached.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';

import { Gateway } from './gateway.mjs';
import { Api } from './retries/api.mjs';
import { Libraries } from './retries/libraries.mjs';
import { watched } from './retries/watched.mjs';

const TOKEN = 'sk_test_0123456789abcdef0123456789abcdef';

const configuration = (data, api) => `
[server]
ingest = "127.0.0.1:0"
operator = "127.0.0.1:0"
[database]
data = "${data}"

[source.commands]
provider = "api"
secrets = [{ name = "shop", env = "TOKEN" }]
max_body = "1kB"

[source.limited]
provider = "api"
secrets = [{ name = "shop", env = "TOKEN" }]
rate = "1/h"

[proxy.down]
listen = "127.0.0.1:0"
to = "${api.refusingUrl}"

[proxy.shop]
listen = "127.0.0.1:0"
to = "${api.url}"

[[proxy.shop.route]]
name = "looked-up"
method = "POST"
path = "/v1/crashes/looked-up/{id}"
lookup = "/found/{path:id}"

[[proxy.shop.route]]
name = "idempotent"
path = "/v1/crashes/idempotent/{id}"
idempotent = true

[[proxy.shop.route]]
name = "derived"
path = "/v1/works/derived/{id}"
key = ["path:id"]

[[proxy.shop.route]]
name = "held"
path = "/v1/works/held/{id}"
hold_when = "always"
`;

function returned(call, attempts) {
  assert.deepEqual([call.attempts, call.raised], [attempts, undefined]);
  assert.ok(call.id, 'the result has no id');
}

function raised(call, attempts, words) {
  assert.deepEqual([call.attempts, call.raised?.status], [attempts, attempts.at(-1)]);
  assert.match(call.raised.message, words);
  // Stripe's Python library begins like this if it does not understand a body, and then quotes it.
  assert.doesNotMatch(call.raised.message, /Invalid response object/);
}

// Each case has its own `id` and `key`. `send` makes one call of the library, and `reached` counts the API's requests.
const CASES = {
  async 'gets the stored response after a lost one'({ send, reached }) {
    returned(await send('shop', '/v1/works', { loseFirst: true }), ['lost', 200]);
    assert.equal(reached(), 1);
  },
  async 'needs no key of its own on a route that derives one'({ send, reached }) {
    returned(await send('shop', '/v1/works/derived', { loseFirst: true, key: undefined }), ['lost', 200]);
    assert.equal(reached(), 1);
  },
  async 'raises a reused key at once'({ send, reached }) {
    returned(await send('shop', '/v1/works'), [200]);
    raised(await send('shop', '/v1/works', { body: { amount: 2 } }), [422], /used for a request with different content/);
    assert.equal(reached(), 1);
  },
  async 'raises a declined card, also when it is replayed'({ send, reached }) {
    raised(await send('shop', '/v1/declines'), [402], /card was declined/);
    raised(await send('shop', '/v1/declines'), [402], /card was declined/);
    assert.equal(reached(), 1);
  },
  async 'does not retry a stored 409'({ send, reached }) {
    await send('shop', '/v1/conflicts');
    raised(await send('shop', '/v1/conflicts'), [409], /already paid/);
    assert.equal(reached(), 1);
  },
  async 'retries while the API is unreachable'({ send }) {
    raised(await send('down', '/v1/works'), [502, 502, 502], /nothing was sent/);
  },
  async 'does not retry what is uncertain'({ send, reached }) {
    raised(await send('shop', '/v1/crashes'), [504], /may have taken effect/);
    raised(await send('shop', '/v1/crashes'), [409], /may have taken effect/);
    assert.equal(reached(), 1);
  },
  async 'does not retry an unanswered request for which it was given no key'({ send, reached }) {
    raised(await send('shop', '/v1/crashes', { key: undefined }), [504], /may have taken effect/);
    assert.equal(reached(), 1);
  },
  async 'retries what a lookup settles'({ send, reached }) {
    returned(await send('shop', '/v1/crashes/looked-up'), [504, 200]);
    assert.equal(reached(), 1);
  },
  async 'retries what the API itself deduplicates'({ send, reached }) {
    returned(await send('shop', '/v1/crashes/idempotent'), [504, 200]);
    assert.equal(reached(), 2);
  },
  async 'raises a held request, and gets its result after the approval'({ send, reached, decide }) {
    const held = await send('shop', '/v1/works/held');
    raised(held, [409], /waits for approval/);
    assert.equal(reached(), 0);
    await decide('approve', held);
    returned(await send('shop', '/v1/works/held'), [200]);
    assert.equal(reached(), 1);
  },
  async 'raises a rejected request'({ send, reached, decide }) {
    await decide('reject', await send('shop', '/v1/works/held'));
    raised(await send('shop', '/v1/works/held'), [403], /not approved/);
    assert.equal(reached(), 0);
  },
  async 'records one command despite a lost response, and raises its reused key'({ send }) {
    const first = await send('commands', '/v1/charge', { loseFirst: true });
    returned(first, ['lost', 202]);
    assert.equal((await send('commands', '/v1/charge')).id, first.id);
    raised(await send('commands', '/v1/charge', { body: { amount: 2 } }), [422], /different content/);
  },
  async 'raises the refusals of an api source at once'({ send }) {
    raised(await send('commands', '/v1/charge', { token: 'sk_test_wrong' }), [401], /send a token of this source/);
    raised(await send('commands', '/v1/charge', { body: { note: 'x'.repeat(2000) } }), [413], /max_body/);
    raised(await send('commands', '/v1/charge', { key: 'k'.repeat(256) }), [400], /255/);
  },
  async 'retries at the rate limit of an api source'({ send }) {
    raised(await send('limited', '/v1/charge'), [429, 429, 429], /too many requests/);
  },
};

export async function retries(binary, folder, checks) {
  const home = join(folder, 'retries');
  mkdirSync(home, { mode: 0o755 });
  const [api, libraries] = [await Api.start(), new Libraries()];
  let gateway;
  try {
    gateway = await Gateway.run({ binary, folder: home, env: { TOKEN }, toml: configuration(join(home, 'data'), api) });
    await gateway.post('limited/use-up-the-rate', '{}', { authorization: `Bearer ${TOKEN}`, 'idempotency-key': '1' });
    const decide = (decision, held) => {
      const [, hold] = held.raised.message.match(/hold (\d+)/);
      return promisify(execFile)(binary, ['held', decision, hold, '--reason', 'test', '--api', gateway.operator], { cwd: home });
    };
    const run = async (library, sentence, steps) => {
      const [id, key] = [randomUUID(), randomUUID()];
      const send = (to, path, { loseFirst = false, ...call } = {}) =>
        watched(gateway.proxies[to] ?? `${gateway.ingest}in/${to}/`, loseFirst, (url) =>
          libraries.call({ library, url, path: `${path}/${id}`, token: TOKEN, key, body: { amount: 1 }, ...call }));
      await checks.that(`${library} ${sentence}`, async () => {
        await steps({ send, decide, reached: () => api.reached(id) });
        return true;
      });
    };
    await Promise.all(Libraries.NAMES.flatMap((library) =>
      Object.entries(CASES).map(([sentence, steps]) => run(library, sentence, steps))));
  } finally {
    libraries.stop();
    await gateway?.stop();
    api.stop();
  }
}
