// Shows the view `orders` in a browser, and pushes its changes as server-sent events.

import { createServer } from 'node:http';
import { pipeline } from 'node:stream/promises';
import { LiveView } from 'mz-wasm-sink';

const PAGE = `<!doctype html><meta charset="utf-8"><title>Orders</title><ul id="list"></ul><script>
  const items = new Map(), events = new EventSource('/events');
  events.onopen = () => { items.clear(); list.replaceChildren(); }; // Each connection starts with all rows.
  events.onmessage = ({ data }) => {
    for (const { key, after } of JSON.parse(data)) {
      if (!items.has(key)) items.set(key, list.appendChild(document.createElement('li')));
      if (after) items.get(key).textContent = JSON.stringify(after);
      else { items.get(key).remove(); items.delete(key); }
    }
  };
</script>`;

const live = new LiveView('orders', { key: 'id', onDuplicateKey: 'wait' });
await live.wait();

const server = createServer((request, response) => {
  if (request.url !== '/events') return response.setHeader('content-type', 'text/html').end(PAGE);
  response.setHeader('content-type', 'text/event-stream');
  const left = new AbortController();
  response.on('close', () => left.abort());
  pipeline(async function* () {
    for await (const changes of live.watch({ signal: left.signal })) yield `data: ${JSON.stringify(changes)}\n\n`;
  }, response).catch((error) => left.signal.aborted || console.error(error));
});
server.listen(Number(process.env.PORT ?? 8080), '127.0.0.1', () => {
  console.log(`Open http://127.0.0.1:${/** @type {{ port: number }} */ (server.address()).port}`);
});
