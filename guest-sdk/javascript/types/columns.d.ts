import type { TypedValue } from '../index.js';

type Numbers = 'smallint' | 'integer' | 'int' | 'uint2' | 'uint4' | 'real' | 'double precision';
/** A JavaScript number would round these. */
type ExactNumbers = 'bigint' | 'uint8' | 'numeric' | 'mz_timestamp';
type Times = 'date' | 'time' | 'interval' | 'timestamp' | 'timestamptz' | `timestamp ${'with' | 'without'} time zone`;
type Ranges = `${'int4' | 'int8' | 'num' | 'date' | 'ts' | 'tstz'}range`;
type Strings = ExactNumbers | Times | Ranges | 'text' | 'uuid';

interface Scalars extends Record<Numbers, number>, Record<Strings, string> {
  boolean: boolean;
  bytea: Uint8Array;
  jsonb: TypedValue;
}

type SqlType = keyof Scalars | `${string}[]` | `${string} list` | `map[text=>${string}]` | `record(${string})`;

/** The columns that a sink reads, as in `{ id: 'bigint not null', email: 'text' }`. */
export type ColumnTypes = Record<string, SqlType | `${SqlType} not null`>;

type Value<Type> = Type extends keyof Scalars
  ? Scalars[Type]
  : Type extends `${infer Element}[]`
    ? (Value<Element> | null)[]
    : Type extends `${infer Element} list`
      ? (Value<Element> | null)[]
      : Type extends `map[text=>${infer Element}]`
        ? Record<string, Value<Element> | null>
        : TypedValue;

/** The values of a row with these columns. Times, `bigint` and `numeric` are strings. */
export type RowOf<Columns> = {
  -readonly [Name in keyof Columns]: Columns[Name] extends `${infer Type} not null`
    ? Value<Type>
    : Value<Columns[Name]> | null;
} & {};

/** A deleted row has values only in its key columns. */
type DeletedRowOf<Columns> = { [Name in keyof Columns]: RowOf<Columns>[Name] | null } & {};

type JsonRowOf<Columns> = Record<keyof Columns, TypedValue>;

interface Shapes<Columns> {
  put: { readonly values: RowOf<Columns> };
  delete: { readonly values: DeletedRowOf<Columns> };
  event: ((this['put'] & { readonly op: 'put' }) | (this['delete'] & { readonly op: 'delete' })) & {
    readonly before?: JsonRowOf<Columns> | null;
    readonly after?: JsonRowOf<Columns> | null;
    readonly changed?: (keyof Columns)[] | null;
  };
}

/** With several declared views, `view` has the declared name, and comparing it narrows `values`. */
type ByView<Columns, Kind extends keyof Shapes<unknown>> = Columns extends ColumnTypes
  ? Shapes<Columns>[Kind]
  : { [Name in keyof Columns]: { readonly view: Name } & Shapes<Columns[Name]>[Kind] }[keyof Columns];

/** `Base` with the types of the declared columns, if there are any. */
export type Declared<Base, Columns, Kind extends keyof Shapes<unknown>> = [Columns] extends [undefined]
  ? Base
  : Omit<Base, keyof Shapes<unknown>[Kind]> & ByView<Columns, Kind>;
