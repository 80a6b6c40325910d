import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Batch } from '../src/batch.js';
import { put, remove } from '../testing/index.js';
import { token } from '../testing/batch.js';
import { columnType, seen, valueOf, vectors } from './support.js';

const only = (batch) => [...batch][0];

/** A batch of one row whose only column has this JSON token, as the host would send it. */
function hosted(jsonToken, type) {
  const text = `[{"i":0,"view":0,"ts":5,"ord":0,"op":"put","n":1,"row":{"c":${jsonToken}}}]`;
  const texts = [text];
  const host = { info: () => ({ snapshotOf: [] }), nextJson: () => texts.shift() };
  const view = { name: 'v', key: ['c'], columns: [{ name: 'c', type, nullable: true }] };
  return new Batch(host, { sinkId: 's', views: [view] });
}

test('every recorded value has its own text again, and its JSON is the host’s', () => {
  const cases = vectors('values').filter(({ expected }) => expected.json !== undefined);
  assert.ok(cases.length > 90);
  for (const { name, input, expected } of cases) {
    const type = columnType(input.type);
    const change = only(hosted(expected.json, type));
    const text = expected.text ?? input.text;
    assert.deepEqual(change.key, [text], name);
    assert.equal(change.keyText, JSON.stringify([text]), name);
    assert.equal(change.json, `{"c":${expected.json}}`, name);
    // The test batch must write the same text as the host.
    assert.equal(token(valueOf(text, type), type), expected.json, name);
    assert.equal(token(change.row.c, type), expected.json, name);
  }
});

test('integers of 64 bits are text or BigInt, whatever their size', async () => {
  const numbers = [
    '0',
    '-1',
    '9007199254740992',
    '9007199254740993',
    '-9007199254740993',
    '9223372036854775807',
    '-9223372036854775808',
  ];
  const view = { name: 'v', key: ['a'], columns: { a: 'int64', b: 'uint64', c: 'int32' } };
  const rows = numbers.map((a) => put({ a, b: '18446744073709551615', c: -2147483648 }));
  const texts = await seen(view, rows, (batch) => Array.from(batch, (change) => change.row));
  assert.deepEqual(
    texts.map((row) => row.a),
    numbers,
  );
  assert.deepEqual(texts[0], { a: '0', b: '18446744073709551615', c: -2147483648 });
  const exact = await seen(view, rows, (batch) =>
    Array.from(batch.changes({ bigint: true }), (change) => change.row.a),
  );
  assert.deepEqual(exact, numbers.map(BigInt));
});

test('floats keep the sign of zero, NaN and the infinities', async () => {
  const floats = [0, -0, NaN, Infinity, -Infinity, 5e-324, 1.7976931348623157e308, 0.1, 1e15, 1e16];
  const view = { name: 'v', columns: { f: 'float64' } };
  const found = await seen(
    view,
    floats.map((f) => put({ f })),
    (batch) => Array.from(batch, (change) => [change.row.f, change.json]),
  );
  for (const [index, [value]] of found.entries()) assert.ok(Object.is(value, floats[index]));
  assert.deepEqual(
    found.map(([, json]) => json),
    [
      '{"f":0}',
      '{"f":-0.0}',
      '{"f":"NaN"}',
      '{"f":"Infinity"}',
      '{"f":"-Infinity"}',
      '{"f":5e-324}',
      '{"f":1.7976931348623157e308}',
      '{"f":0.1}',
      '{"f":1000000000000000.0}',
      '{"f":1e16}',
    ],
  );
});

test('texts arrive whole, whatever is in them', async () => {
  const texts = [
    '',
    'null',
    '🦀 \u{10ffff}',
    'e\u0301 is not \u00e9',
    '\u0000',
    '\b\f\n\r\t\u001f\u007f',
    '"\\"',
    '}},{"i":7,"view":0',
    '"row":{',
    '123456789012345678901234567890123456789',
    '0044-03-15 BC',
    '15000-12-31 00:00:00',
    '{{1,2},{3,NULL}}',
    '[a=>{"b":[1]}]',
    '\\x00ff',
  ];
  const view = {
    name: 'v',
    key: ['t'],
    columns: { t: 'text', __proto__: undefined, '"row":': 'text' },
  };
  const rows = texts.map((t) => put({ t, '"row":': t }));
  const found = await seen(view, rows, (batch) =>
    Array.from(batch, ({ row, key, json }) => ({ row, key, json })),
  );
  assert.equal(found.length, texts.length);
  for (const [index, { row, key, json }] of found.entries()) {
    assert.deepEqual([row.t, row['"row":'], key], [texts[index], texts[index], [texts[index]]]);
    assert.deepEqual(JSON.parse(json), row);
  }
});

test('a column may be called __proto__', async () => {
  const columns = Object.fromEntries([['__proto__', 'int64']]);
  const row = Object.fromEntries([['__proto__', 7n]]);
  const found = await seen({ name: 'v', key: ['__proto__'], columns }, [put(row)], only);
  assert.deepEqual(Object.entries(found.row), [['__proto__', '7']]);
  assert.deepEqual(found.key, ['7']);
});

test('a deletion has its key, and other columns are null', async () => {
  const view = { name: 'v', key: ['b', 'a'], columns: { a: 'int64', v: 'numeric', b: 'boolean' } };
  const found = await seen(view, [remove({ a: 1, b: true })], only);
  assert.equal(found.op, 'delete');
  assert.deepEqual(found.key, ['t', '1']);
  assert.deepEqual(found.row, { a: '1', v: null, b: true });
});

test('a column may be called as a field of the host’s JSON', async () => {
  const view = { name: 'v', key: ['i'], columns: { i: 'int32', row: 'text' } };
  const rows = [
    { i: 1, row: ',"row":{' },
    { i: null, row: '},{"i":' },
  ];
  const found = await seen(view, [put(rows[0]), put(rows[1])], (batch) =>
    Array.from(batch, ({ keyText, json }) => [keyText, JSON.parse(json)]),
  );
  assert.deepEqual(found, [
    ['["1"]', rows[0]],
    ['[null]', rows[1]],
  ]);
});
