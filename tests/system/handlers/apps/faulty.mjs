// A hand-written handler, with the classic fault that the check in the variable FAULT finds. Its database is a file.
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

const { FAULT, BANK, PORT } = process.env;
const db = existsSync('db.json') ? JSON.parse(readFileSync('db.json')) : { done: {}, objects: {}, credits: 0 };
if (FAULT === 'memory') db.done = {};
const commit = () => writeFileSync('db.json', JSON.stringify(db));

createServer(async (request, response) => {
  if (request.method === 'GET') return response.end(JSON.stringify(db.objects[request.url.slice(1)] ?? db.credits));
  const event = await json(request);
  const { 'webhook-id': key = event.id, 'hookgate-run': run, 'hookgate-out-of-order': isMarked } = request.headers;
  const [id, object] = [`${key} ${run}`, event.data.object.id];
  const isDone = () => db.done[id] && FAULT !== 'repeat' && !(FAULT === 'forced_replay' && run);
  const isStale = () => db.objects[object]?.created > event.created && !(FAULT === 'swapped' && isMarked);
  if (isDone() || isStale()) return response.end();
  // It marks the event before the work.
  if (FAULT === 'kill') commit((db.done[id] = true));
  const headers = { 'idempotency-key': key, prefer: 'wait=5' };
  if (!(await fetch(`${BANK}/charges`, { method: 'POST', headers })).ok) return response.writeHead(FAULT === 'swallow' ? 200 : 500).end();
  // These look only before the call.
  if (isDone() && FAULT !== 'race' && FAULT !== 'kill') return response.end();
  if (isStale() && FAULT !== 'late_attempt') return response.end();
  db.credits++;
  db.objects[object] = { created: event.created };
  // Its middleware remembers only the responses that it could send.
  db.done[id] = !(FAULT === 'lost_answer' && request.socket.destroyed);
  commit();
  response.end();
}).listen(Number(PORT), '127.0.0.1');
