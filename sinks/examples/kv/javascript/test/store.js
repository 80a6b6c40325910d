// The store in memory, behind the network of a test.

import { fakeHttp } from 'mz-wasm-sink-sdk/testing';

const JSON_VALUE = /"(?:[^"\\]|\\.)*":(\{[^{}]*\}|"(?:[^"\\]|\\.)*"|null)/g;

export class Store {
  #items = new Map();
  #version = 0;
  /** Called before and after a change is applied. */
  before;
  after;

  constructor(path) {
    fakeHttp(({ method, url, headers, text }) => {
      const place = new URL(url).pathname;
      if (!place.startsWith(path)) return { status: 404 };
      if (method === 'GET') return this.#read(decodeURIComponent(place.slice(path.length + 1)));
      this.before?.();
      const condition = this.#version
        ? headers['if-match'] === `"${this.#version}"`
        : headers['if-none-match'] === '*';
      if (!condition) return { status: 412, headers: this.#tag() };
      if (text.length > 4 << 20) return { status: 413 };
      this.change(text);
      this.after?.();
      return { status: 204, headers: this.#tag() };
    });
  }

  /** Applies a change, whatever the version. Values stay the texts that they are. */
  change(text) {
    const { delete_prefix: prefixes = [], set = {} } = JSON.parse(text);
    const texts = [...text.slice(text.indexOf('"set"') + 6).matchAll(JSON_VALUE)].map(
      ([, value]) => value,
    );
    for (const key of [...this.#items.keys()]) {
      if (prefixes.some((prefix) => key.startsWith(prefix))) this.#items.delete(key);
    }
    Object.entries(set).forEach(([key, value], index) => {
      if (value === null) this.#items.delete(key);
      else this.#items.set(key, texts[index]);
    });
    this.#version += 1;
  }

  texts() {
    return Object.fromEntries(this.#items);
  }

  #read(key) {
    const value = this.#items.get(key);
    return { status: value === undefined ? 404 : 200, headers: this.#tag(), body: value ?? '' };
  }

  #tag() {
    return this.#version ? { etag: `"${this.#version}"` } : {};
  }
}
