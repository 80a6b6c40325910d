// Prints each batch of `subscribe()` for the scenario tests, then waits for a line of input.
// tsc checks it against the package's declarations.

import { createInterface } from 'node:readline';

import { SubscribeError, subscribe } from '../../../../host/packages/npm/index.js';

/** @param {import('../../../../host/packages/npm/index.js').Value} value @returns {unknown} */
function printable(value) {
  if (value === null || typeof value === 'boolean') return value;
  if (typeof value !== 'object') return String(value);
  if (value instanceof Uint8Array) return Buffer.from(value).toString('base64');
  if (Array.isArray(value)) return value.map(printable);
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, printable(item)]));
}

/** @param {object} message */
const emit = (message) => console.log(JSON.stringify(message));

async function consume() {
  const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  for await (const batch of subscribe({ ...JSON.parse(process.argv[2]), idleInterval: 100 })) {
    const changes = batch.changes.map(({ view, diff, row }) => ({ view, diff, row: printable(row) }));
    emit({ ...batch, frontier: printable(batch.frontier), changes });
    if ((await input.next()).done) return;
  }
  emit({ end: true });
}

try {
  await consume();
} catch (error) {
  if (!(error instanceof SubscribeError)) throw error;
  emit({ error: error.code });
} finally {
  process.stdin.destroy();
}
