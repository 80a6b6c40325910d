// Posts each change to a URL, at least once. The host keeps the checkpoint. After a crash it writes
// the last batch again, and the receiver recognizes the repeats by their idempotency keys.

import { http } from 'mz-wasm-sink-sdk';
import type { Batch, Context, Description, Sink } from 'mz-wasm-sink-sdk';

interface Config {
  url: string;
}

export default class Events implements Sink<Config> {
  private url = '';

  describe(): Description {
    return {
      name: 'events',
      version: '0.1.0',
      guarantee: 'at-least-once',
      envelope: 'upsert',
      config: { type: 'object', properties: { url: { type: 'string' } }, required: ['url'] },
    };
  }

  open({ config }: Context<Config>): undefined {
    this.url = config.url;
  }

  checkpoint(): undefined {
    return undefined;
  }

  write(batch: Batch): void {
    for (const change of batch) {
      const headers = { 'content-type': 'application/json', 'idempotency-key': change.idempotencyKey };
      const body = `{"op":"${change.op}","row":${change.json}}`;
      http.send({ method: 'POST', url: this.url, headers, body }).expect();
    }
  }
}
