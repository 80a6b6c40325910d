// The sink on PostgreSQL itself, which runs in this process.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { PGlite, protocol } from '@electric-sql/pglite';
import { fakePostgres, open, pglite, put, remove } from 'mz-wasm-sink-sdk/testing';

import PostgresSink from '../src/sink.js';

const database = await PGlite.create();
fakePostgres(pglite(database, protocol));

const ITEMS = 'CREATE TABLE items (id bigint PRIMARY KEY, name text, place int UNIQUE)';
const items = {
  name: 'items',
  key: ['id'],
  columns: { id: 'int64', name: 'text', place: 'int32' },
};

const item = (id, place, name = 'x') => put({ id, name, place });

/** Opens the sink on a new database with these tables. */
async function opened(tables, views = [items]) {
  await database.exec(`DROP SCHEMA public CASCADE; CREATE SCHEMA public; ${tables}`);
  return open(PostgresSink, { config: { connection: 'main' }, views });
}

async function selected(sql) {
  return (await database.query(sql, [], { rowMode: 'array' })).rows;
}

const places = () => selected('SELECT id::int, place FROM items ORDER BY id');

test('rows are inserted, replaced and deleted by key, together with the checkpoint', async () => {
  const sink = await opened(ITEMS);
  assert.equal(sink.committed, undefined);
  await sink.write([item(1, 10), item(2, 20), item(3, 30)]);
  await sink.write([item(1, 11), remove({ id: 2 }), item(4, 40)]);
  assert.deepEqual(await places(), [
    [1, 11],
    [3, 30],
    [4, 40],
  ]);
  assert.equal(await sink.checkpoint(), sink.committed);
  assert.equal(await sink.reopen(), sink.committed);
  await sink.write([]);
  const stored = await selected('SELECT checkpoint, frontier::text FROM mz_wasm_sink');
  assert.deepEqual(stored, [[sink.committed, sink.committed.replace('checkpoint ', '')]]);
});

test('rows may swap their keys and unique values, however far apart they are', async () => {
  const sink = await opened(ITEMS);
  await sink.write([item(1, 10), item(2, 20), item(3, 30)]);
  // Each row is a chunk of its own.
  const long = 'x'.repeat(1 << 20);
  await sink.write([item(1, 30, long), item(2, 10, long), item(3, 20, long)]);
  assert.deepEqual(await places(), [
    [1, 30],
    [2, 10],
    [3, 20],
  ]);
});

test('rows of other tables may refer to a row that is replaced', async () => {
  const key = 'item bigint REFERENCES items DEFERRABLE';
  const sink = await opened(`${ITEMS}; CREATE TABLE orders (${key})`);
  await sink.write([item(1, 10), item(2, 20)]);
  await database.exec('INSERT INTO orders VALUES (1)');
  await sink.write([item(1, 11)]);
  await sink.write([item(1, 12)], { snapshotOf: ['items'] });
  await assert.rejects(sink.write([remove({ id: 1 })]), { code: 'sqlstate-23503' });
  assert.deepEqual(await places(), [[1, 12]]);
});

test('a foreign key that would change other rows is refused, also if it is added later', async () => {
  for (const action of ['CASCADE', 'SET NULL', 'SET DEFAULT']) {
    const notes = `CREATE TABLE notes (item bigint REFERENCES items ON DELETE ${action} DEFERRABLE)`;
    const refusal = { kind: 'permanent', code: 'cascade', message: /notes_item_fkey of notes/ };
    await assert.rejects(opened(`${ITEMS}; ${notes}`), refusal);
    const sink = await opened(ITEMS);
    await sink.write([item(1, 10)]);
    await database.exec(`${notes}; INSERT INTO notes VALUES (1)`);
    await assert.rejects(sink.write([item(1, 11)]), refusal);
    await assert.rejects(sink.write([item(1, 11)], { snapshotOf: ['items'] }), refusal);
    assert.deepEqual(await selected('SELECT item::int FROM notes'), [[1]]);
  }
});

test('a snapshot replaces the rows of its view only', async () => {
  const others = { ...items, name: 'others' };
  const sink = await opened(`${ITEMS}; CREATE TABLE others (LIKE items INCLUDING ALL)`, [
    items,
    others,
  ]);
  await sink.write([item(1, 10), put({ id: 1, place: 10 }, { view: 'others' })]);
  await sink.write([item(2, 10), put({ id: 1, place: 11 }, { view: 'others' })], {
    snapshotOf: ['items'],
  });
  assert.deepEqual(await places(), [[2, 10]]);
  assert.deepEqual(await selected('SELECT id::int, place FROM others'), [[1, 11]]);
  await sink.write([item(3, 30)], { snapshotOf: ['items', 'others'] });
  assert.deepEqual(await places(), [[3, 30]]);
  assert.deepEqual(await selected('SELECT id::int FROM others'), []);
});

test('a worker that was overtaken changes nothing', async () => {
  const sink = await opened(ITEMS);
  await sink.write([item(1, 10)]);
  const found = sink.committed;
  for (const expected of [undefined, 'older']) {
    await assert.rejects(sink.write([item(1, 11)], { expected }), { kind: 'conflict', found });
  }
  await database.exec('DELETE FROM mz_wasm_sink');
  await assert.rejects(sink.write([item(1, 11)]), { kind: 'conflict', found: undefined });
  assert.deepEqual(await places(), [[1, 10]]);
});

test('what PostgreSQL refuses leaves neither rows nor a checkpoint', async () => {
  const sink = await opened(`${ITEMS}; ALTER TABLE items ADD CHECK (place < 100)`);
  await sink.write([item(1, 10)]);
  const refusal = { kind: 'permanent', code: 'sqlstate-23514', message: /items_place_check/ };
  await assert.rejects(sink.write([item(1, 11), item(2, 100)]), refusal);
  assert.deepEqual(await places(), [[1, 10]]);
  assert.equal(await sink.checkpoint(), sink.committed);
  await sink.write([item(1, 12)]);
  assert.deepEqual(await places(), [[1, 12]]);
});

test('a row without a key is rejected, and the others are written', async () => {
  const sink = await opened(ITEMS);
  const { rejected } = await sink.write([item(null, 10), item(1, 20), remove({ id: null })]);
  assert.deepEqual(
    rejected.map(({ row, category }) => [row, category]),
    [[0, 'null-key']],
  );
  assert.deepEqual(await places(), [[1, 20]]);
});

test('columns may have any name and order, and the table more of them', async () => {
  const view = {
    name: 'My "view"',
    key: ['b', 'A b'],
    columns: { 'A b': 'text', b: 'json', 'c"': 'text' },
  };
  const sink = await opened(
    `CREATE TABLE "My ""view""" (at int DEFAULT 7, "c""" text, b jsonb, "A b" text, PRIMARY KEY ("A b", b))`,
    [view],
  );
  const row = (b, c) => put({ 'A b': 'a', b, 'c"': c });
  await sink.write([row('{"k": 1}', 'old'), row('"k"', 'old'), row('null', 'old')]);
  await sink.write([row('{"k":1}', 'new'), remove({ 'A b': 'a', b: 'null' })]);
  const found = await selected(`SELECT at, "c""", b::text, "A b" FROM "My ""view""" ORDER BY 2`);
  assert.deepEqual(found, [
    [7, 'new', '{"k": 1}', 'a'],
    [7, 'old', '"k"', 'a'],
  ]);
});

test('a table or column that is missing is told by its name', async () => {
  const missing = await opened('');
  await assert.rejects(missing.write([item(1, 10)]), { code: 'sqlstate-42p01', message: /items/ });
  const narrow = await opened('CREATE TABLE items (id bigint PRIMARY KEY, name text)');
  await assert.rejects(narrow.write([item(1, 10)]), { code: 'sqlstate-42703', message: /place/ });
});

/** Types of PostgreSQL for those of Materialize that have another name there. */
const TYPES = {
  uint2: ['uint16', 'integer'],
  uint4: ['uint32', 'bigint'],
  uint8: ['uint64', 'numeric(20)'],
  mz_timestamp: ['mz-timestamp', 'numeric(20)'],
  oid: ['uint32', 'oid'],
  smallint: ['int16', 'smallint'],
  integer: ['int32', 'integer'],
  bigint: ['int64', 'bigint'],
  real: ['float32', 'real'],
  'double precision': ['float64', 'double precision'],
  boolean: ['boolean', 'boolean'],
  jsonb: ['json', 'jsonb'],
  character: ['text', 'text'],
  list: ['other', 'text'],
  map: ['other', 'text'],
};

test('every recorded value is stored as PostgreSQL reads its text', async () => {
  const file = new URL('../../../../conformance/fixtures/vectors/values.json', import.meta.url);
  const values = JSON.parse(readFileSync(file, 'utf8'))
    .filter(({ expected }) => expected.json !== undefined)
    .map(({ input, expected }, index) => {
      const { type, text } = { ...input, ...expected };
      const [ofSink, ofTable] = TYPES[type] ?? ['text', type];
      let value = text;
      if (ofSink === 'boolean') value = text === 't';
      if (ofSink.startsWith('float')) value = Number(text);
      return { name: `c${index}`, text, ofSink, ofTable, value };
    });
  assert.ok(values.length > 100);
  const by = (field) => Object.fromEntries(values.map((value) => [value.name, value[field]]));
  const columns = values.map(({ name, ofTable }) => `${name} ${ofTable}`);
  const sink = await opened(`CREATE TABLE v (id int PRIMARY KEY, ${columns})`, [
    { name: 'v', key: ['id'], columns: { id: 'int32', ...by('ofSink') } },
  ]);
  await sink.write([put({ id: 1, ...by('value') })]);
  for (const { name, ofTable, text } of values) {
    const sql = `SELECT ${name}::text, $1::text::${ofTable}::text FROM v`;
    const [[stored, read]] = (await database.query(sql, [text], { rowMode: 'array' })).rows;
    assert.equal(stored, read, `${text} as ${ofTable}`);
  }
});
