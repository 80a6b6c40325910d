// The bindings that componentize-js generates.

declare module 'materialize:sink/redis@0.1.1' {
  export type Argument = { tag: 'text'; val: string } | { tag: 'bytes'; val: Uint8Array };

  export type Value =
    | { tag: 'nil' }
    | { tag: 'int'; val: bigint }
    | { tag: 'bytes'; val: Uint8Array }
    | { tag: 'error'; val: string }
    | { tag: 'array'; val: number };

  export function pipeline(connection: string, commands: Argument[][]): Value[];
  export function transaction(connection: string, commands: Argument[][]): Value[];
  export function isCluster(connection: string): boolean;
  export function declareAcl(connection: string, rules: string[]): void;
}
