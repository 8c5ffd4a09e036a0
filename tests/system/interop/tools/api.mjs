// An API without idempotency keys: every request has an effect. And a line to the gateway that a test can cut.
import { once } from 'node:events';
import { createServer } from 'node:http';
import net from 'node:net';
import { json } from 'node:stream/consumers';

/** @param {net.Server} server */
async function listening(server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server.address().port;
}

export class Api {
  /** @type {string[]} */
  #refunded = [];
  /** @type {Map<string, () => Promise<void>>} */
  #meanwhile = new Map();
  #server = createServer(async (request, response) => {
    const { order, amount } = await json(request);
    const id = `re_${this.#refunded.push(order)}`;
    await this.#meanwhile.get(order)?.();
    response.writeHead(201, { 'content-type': 'application/json' }).end(JSON.stringify({ id, amount }));
  });

  static async start() {
    const api = new Api();
    api.url = `http://127.0.0.1:${await listening(api.#server)}`;
    return api;
  }

  /** @param {string} order */
  effects(order) {
    return this.#refunded.filter((refunded) => refunded === order).length;
  }

  /**
   * Does something after the order's refund took effect, and before its response.
   * @param {string} order
   * @param {() => Promise<void>} action
   */
  during(order, action) {
    this.#meanwhile.set(order, action);
  }

  stop() {
    this.#server.close().closeAllConnections();
  }
}

/** @param {string} target */
export async function line(target) {
  const [url, sockets] = [new URL(target), new Set()];
  const port = Number(url.port);
  const server = net.createServer((near) => {
    const far = net.connect(port, '127.0.0.1');
    for (const [one, other] of [[near, far], [far, near]]) {
      sockets.add(one.on('error', () => other.destroy()).on('close', () => other.destroy()));
      one.pipe(other);
    }
  });
  url.port = String(await listening(server));
  const cut = () => sockets.forEach((socket) => socket.destroy());
  return { url: url.href, cut, close: () => (server.close(), cut()) };
}
