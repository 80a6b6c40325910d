// Materialize views in tables of PostgreSQL, exactly once.
//
// The rows and the checkpoint commit in one transaction. Whatever breaks, readers see whole batches,
// and each of them once.

import { CheckpointTable, permanent, postgres } from 'mz-wasm-sink-sdk';
import type { Batch, Column, Context, Description, Sink, Statement, View } from 'mz-wasm-sink-sdk';

const { identifier } = postgres;

type Config = { connection: string; schema?: string };

export default class PostgresSink implements Sink<Config> {
  private checkpoints!: CheckpointTable;
  private schema!: string;
  private views!: View[];

  describe(): Description {
    const properties = { connection: { type: 'string' }, schema: { type: 'string' } };
    const required = ['connection'];
    return {
      name: 'postgres-typescript',
      version: '0.1.0',
      guarantee: 'transactional',
      envelope: 'upsert',
      netted: true,
      config: { type: 'object', properties, required, additionalProperties: false },
    };
  }

  open({ sinkId, config, views }: Context<Config>) {
    this.schema = config.schema ?? 'public';
    this.views = views;
    const { sql, params } = cascades(this.schema, views);
    refuseCascades(postgres.run(config.connection, sql, params).rows);
    this.checkpoints = new CheckpointTable(config.connection, sinkId, { schema: this.schema });
    return this.checkpoints.open();
  }

  checkpoint() {
    return this.checkpoints.read();
  }

  write(batch: Batch, expected: string | undefined, next: string) {
    this.checkpoints.transaction(batch, expected, next, (transaction) => {
      refuseCascades(transaction.runAll(this.statements(batch)).at(-1)!.rows);
    });
  }

  private *statements(batch: Batch): Iterable<Statement> {
    const replaced = batch.snapshotOf;
    // Rows that others refer to may be gone for a moment, where the foreign key allows it.
    yield { sql: 'SET CONSTRAINTS ALL DEFERRED' };
    for (const { name } of replaced) yield { sql: `DELETE FROM ${identifier(this.schema, name)}` };
    // Old rows go before the first new one comes, because two rows may have swapped a unique value.
    if (replaced.length < this.views.length) {
      for (const changes of batch.chunks()) {
        const rows = changes.map((change) => change.json);
        yield { sql: deletion(this.schema, changes[0]!.view), params: [`[${rows}]`] };
      }
      batch.rewind();
    }
    for (const changes of batch.chunks()) {
      const rows = [];
      for (const change of changes.filter(({ op }) => op === 'put')) {
        if (!change.key.includes(null)) rows.push(change.json);
        else batch.reject(change, 'null-key', 'a primary key cannot have a NULL');
      }
      yield { sql: insertion(this.schema, changes[0]!.view), params: [`[${rows}]`] };
    }
    // Last, because the writes have locked their tables: no foreign key can be added any more.
    yield cascades(this.schema, this.views);
  }
}

/** Foreign keys that change other rows on a delete. This sink also deletes rows that it updates. */
function cascades(schema: string, views: View[]): Statement {
  const sql = `SELECT format('%I of %s', conname, conrelid::regclass)
    FROM json_array_elements_text($1) name, to_regclass(name) target, pg_constraint
    WHERE confdeltype IN ('c', 'n', 'd')
      AND confrelid IN (SELECT target UNION SELECT relid FROM pg_partition_tree(target))`;
  return { sql, params: [JSON.stringify(views.map(({ name }) => identifier(schema, name)))] };
}

function refuseCascades(keys: unknown[][]) {
  if (keys.length === 0) return;
  const advice = 'make it ON DELETE NO ACTION DEFERRABLE, or use the sink `postgres`';
  throw permanent('cascade', `every update would set off the foreign key ${keys[0]}: ${advice}`);
}

function deletion(schema: string, { name, columns, key }: View) {
  const table = identifier(schema, name);
  const same = columns
    .filter((column) => key.includes(column.name))
    .map((column) => `old.${identifier(column.name)} = ${value(column)}`);
  return `DELETE FROM ${table} old USING ${changed(table)} WHERE ${same.join(' AND ')}`;
}

function insertion(schema: string, { name, columns }: View) {
  const table = identifier(schema, name);
  const names = columns.map((column) => identifier(column.name));
  return `INSERT INTO ${table} (${names}) SELECT ${columns.map(value)} FROM ${changed(table)}`;
}

/** The rows of the parameter. PostgreSQL reads each value as the type of the table's column. */
const changed = (table: string) => `json_populate_recordset(NULL::${table}, $1) changed`;

/** The host writes a JSON value as a text. Without this, PostgreSQL would store a JSON string. */
function value({ name, type }: Column) {
  const column = `changed.${identifier(name)}`;
  return type === 'json' ? `(${column} #>> '{}')::jsonb` : column;
}
