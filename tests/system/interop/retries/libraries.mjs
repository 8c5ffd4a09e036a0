// Makes one POST with an official library, which may retry twice. The result has the response's `id`, or `raised`.
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import Anthropic from '@anthropic-ai/sdk';
import OpenAI from 'openai';
import Stripe from 'stripe';

const file = (name) => fileURLToPath(new URL(name, import.meta.url));
const keyed = (key) => (key ? { 'Idempotency-Key': key } : {});

const NODE = {
  'npm stripe'({ url, token, path, body, key }) {
    const { hostname: host, port } = new URL(url);
    const stripe = new Stripe(token, { protocol: 'http', host, port, maxNetworkRetries: 2, telemetry: false });
    return stripe.rawRequest('POST', path, body, key ? { idempotencyKey: key } : {});
  },
  'npm openai': ({ url, token, path, body, key }) =>
    new OpenAI({ baseURL: url, apiKey: token, maxRetries: 2 }).post(path, { body, headers: keyed(key) }),
  'npm anthropic': ({ url, token, path, body, key }) =>
    new Anthropic({ baseURL: url, apiKey: null, authToken: token, maxRetries: 2 }).post(path, { body, headers: keyed(key) }),
};

export class Libraries {
  static NAMES = [...Object.keys(NODE), 'PyPI stripe', 'PyPI openai', 'PyPI anthropic'];

  // The libraries get none of the developer's keys or proxies.
  #python = spawn(file('../.venv/bin/python'), [file('libraries.py')], { env: {}, stdio: ['pipe', 'pipe', 'inherit'] });
  #asked = [];
  #ended = new Promise((resolve) => this.#python.on('close', resolve));

  constructor() {
    this.#python.stdin.on('error', () => {});
    createInterface({ input: this.#python.stdout }).on('line', (line) => {
      const { number, ...result } = JSON.parse(line);
      this.#asked[number](result);
    });
  }

  async call(call) {
    if (!(call.library in NODE)) return this.#inPython(call);
    try {
      return { id: (await NODE[call.library](call)).id };
    } catch (error) {
      return { raised: { status: error.statusCode ?? error.status, message: error.message } };
    }
  }

  stop() {
    this.#python.kill();
  }

  #inPython(call) {
    const number = this.#asked.length;
    const answered = new Promise((resolve) => this.#asked.push(resolve));
    this.#python.stdin.write(`${JSON.stringify({ number, ...call })}\n`);
    return Promise.race([answered, this.#ended.then(() => Promise.reject(new Error('libraries.py has ended')))]);
  }
}
