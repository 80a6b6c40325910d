import { defineSink, http } from 'mz-wasm-sink-sdk';

const post = (url: string, body: object) => fetch(url, { method: 'POST', body: JSON.stringify(body) });
const set = (url: string, entries: [string, unknown][]) => post(url, { set: Object.fromEntries(entries) });

export default defineSink({
  name: 'my-sink',
  settings: { url: 'string' },
  typedValues: true,
  singletonKey: true,
  put: (rows, { settings, view }) => set(settings.url, rows.map((row) => [`${view.name}/${row.id}`, row])),
  delete: (keys, { settings, view }) => set(settings.url, keys.map(({ id }) => [`${view.name}/${id}`, null])),
  clear: (view, { settings }) => post(settings.url, { delete_prefix: [`${view.name}/`] }),
  list(view, { settings, after = '', max }) {
    const query = new URLSearchParams({ prefix: `${view.name}/`, after, limit: `${max}` });
    const response = http.send({ url: `${settings.url}?${query}` }).expect(404);
    const { items, next } = response.ok ? response.json() : { items: [], next: null };
    return { rows: items.map((item: { value: object }) => item.value), next };
  },
});
