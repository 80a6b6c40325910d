// Materialize views in an HTTP key-value store.
//
// Every change of the store names the version that it was made for. So one compare-and-set
// covers rows and checkpoint, and a worker that was overtaken changes nothing any more.

import { VersionedStore, conflict } from 'mz-wasm-sink-sdk';
import type { Batch, Context, Description, Sink } from 'mz-wasm-sink-sdk';

/** Most bytes of rows in one request, and of one row. */
const MOST = 256 << 10;

type Config = { url: string; store: string };

export default class KvSink implements Sink<Config> {
  private store!: VersionedStore;

  describe(): Description {
    const properties = { url: { type: 'string' }, store: { type: 'string' } };
    const required = ['url', 'store'];
    return {
      name: 'kv',
      version: '0.1.0',
      guarantee: 'convergent',
      envelope: 'upsert',
      netted: true,
      config: { type: 'object', properties, required, additionalProperties: false },
    };
  }

  open({ config }: Context<Config>) {
    this.store = new VersionedStore(`${config.url}/stores/${encodeURIComponent(config.store)}`);
    return this.checkpoint();
  }

  checkpoint(): string | undefined {
    const answer = this.store.read('/checkpoint');
    return answer.ok ? answer.json() : undefined;
  }

  write(batch: Batch, expected: string | undefined, next: string) {
    const found = this.checkpoint();
    if (found !== expected) throw conflict(found);
    const replaced = batch.snapshotOf.map((view) => `${view.name}/[`);
    if (replaced.length > 0) this.patch(JSON.stringify({ delete_prefix: replaced }));
    for (const changes of batch.chunks({ bytes: MOST })) {
      // A chunk that is larger is one row.
      const isTooLarge = changes[0]!.size > MOST;
      if (isTooLarge) batch.reject(changes[0]!, 'too-large', 'the row has more than 256 KiB');
      const rows = changes.map((change) => {
        const key = JSON.stringify(`${change.view.name}/${change.keyText}`);
        return `${key}:${isTooLarge || change.op === 'delete' ? null : change.json}`;
      });
      this.patch(`{"set":{${rows}}}`);
    }
    this.patch(JSON.stringify({ set: { checkpoint: next } }));
  }

  private patch(body: string) {
    this.store.change('PATCH', '', { headers: { 'content-type': 'application/json' }, body });
  }
}
