// A relay between a library and the gateway, which notes each attempt and can lose the first response.
import { once } from 'node:events';
import { createServer, request as send } from 'node:http';

// Runs `call` with the relay's URL. Returns its result, with the status of each attempt as `attempts`.
export async function watched(base, loseFirst, call) {
  const attempts = [];
  const relay = createServer((request, response) => {
    const options = { method: request.method, headers: request.headers, agent: false };
    const passed = send(new URL(request.url.slice(1), base), options, (answer) => {
      const isLost = loseFirst && attempts.length === 0;
      attempts.push(isLost ? 'lost' : answer.statusCode);
      if (isLost) {
        answer.resume().on('end', () => request.socket.destroy());
      } else {
        // The libraries of OpenAI and Anthropic would wait as long as Retry-After says, and prefer this header.
        answer.pipe(response.writeHead(answer.statusCode, { ...answer.headers, 'retry-after-ms': '1' }));
      }
    });
    request.pipe(passed.on('error', () => request.socket.destroy()));
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  try {
    return { ...(await call(`http://127.0.0.1:${relay.address().port}`)), attempts };
  } finally {
    relay.close().closeAllConnections();
  }
}
