// An API that behaves as the second segment of a path says, and counts the writes to each last segment.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';

export class Api {
  #server = createServer((request, response) => request.resume().on('end', () => this.#answer(request, response)));
  #writes = new Map();
  #client;

  static async start() {
    const api = new Api();
    await once(api.#server.listen(0, '127.0.0.1'), 'listening');
    api.#client = connect({ port: api.#server.address().port, host: '127.0.0.1', localAddress: '127.0.0.1' });
    await once(api.#client.on('error', () => {}), 'connect');
    return api;
  }

  get url() {
    return `http://127.0.0.1:${this.#server.address().port}`;
  }

  // The local port of an open connection: it refuses connections, and no other program can take it.
  get refusingUrl() {
    return `http://127.0.0.1:${this.#client.localPort}`;
  }

  reached(id) {
    return this.#writes.get(id) ?? 0;
  }

  stop() {
    this.#client.destroy();
    this.#server.close().closeAllConnections();
  }

  #answer(request, response) {
    const segments = request.url.split('/');
    const [behaviour, id] = [segments[2], segments.at(-1)];
    const json = (status, body) => response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    if (request.method === 'GET') return this.reached(id) ? json(200, { id }) : json(404, {});
    this.#writes.set(id, this.reached(id) + 1);
    if (behaviour === 'declines') return json(402, { error: { type: 'card_error', message: 'The card was declined.' } });
    if (behaviour === 'conflicts') return json(409, { error: { message: 'The order is already paid.' } });
    if (behaviour === 'crashes' && this.reached(id) === 1) return request.socket.destroy();
    return json(200, { id });
  }
}
