// Loads the script once in its engine, so that the build reports what it throws. Only the engine runs
// the author's code, and it reaches nothing outside its own memory.

import { SourceMap } from 'node:module';
import { relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

import { disableOptimizer } from './baseline.js';
import { sectionsOf } from './binary.js';
import { Refusal } from './refusal.js';

const SDK = fileURLToPath(new URL('..', import.meta.url));

/** The id of the sections of a component that hold its core modules. */
const CORE_MODULE = 1;

/** The engine calls these itself. Their results can be zero. */
const HARMLESS = /^(wasi_snapshot_preview1|wasi:clocks\/|wasi:io\/poll|wasi:random\/)/;

/** Throws a `Refusal` unless the sink loads and describes itself. */
export async function checkLoading(engine, { code, map }, folder) {
  disableOptimizer();
  const module = await WebAssembly.compile(largestModule(engine));
  const imports = { wasi_snapshot_preview1: {} };
  for (const { module: from, name } of WebAssembly.Module.imports(module)) {
    (imports[from] ??= {})[name] = HARMLESS.test(from) ? zero(from, name) : unavailable(from);
  }
  const bytes = (start, length) => Buffer.from(exports.memory.buffer, start, length);
  imports.wasi_snapshot_preview1.clock_time_get = (clock, precision, result) => {
    bytes(result, 8).writeBigUInt64LE(BigInt(Date.now()) * 1_000_000n);
    return 0;
  };
  imports['materialize:script/source@0.1.0'] = {
    read(result) {
      const script = Buffer.from(code);
      const start = exports.cabi_realloc(0, 0, 1, script.length);
      script.copy(bytes(start, script.length));
      new Uint32Array(exports.memory.buffer, result, 2).set([start, script.length]);
    },
    fail(start, length) {
      throw new Refusal(loadingError(String(bytes(start, length)), map, folder));
    },
  };
  const { exports } = await WebAssembly.instantiate(module, imports);
  try {
    exports[Object.keys(exports).find((name) => /^materialize:sink\/sink@.*#describe$/.test(name))]();
  } catch (error) {
    if (error instanceof Refusal) throw error;
    throw new Refusal(
      `the sink crashed while it was loading (${error.message}), or an \`await\` at the top level never resolves: move it into \`open\``,
    );
  }
}

/** JavaScript must return a BigInt for a result of 64 bits. */
const zero = (from, name) => () => (from.startsWith('wasi:') && /^(now|resolution|.*u64)$/.test(name) ? 0n : 0);

const unavailable = (from) => () => {
  const name = from.replace(/^materialize:sink\/|@.*/g, '');
  throw new Refusal(`the sink uses ${name} while it is loading, but there is no host yet: use it in \`open\` or later`);
};

/** The interpreter. The component's other modules only adapt its calls. */
function largestModule(component) {
  const modules = sectionsOf(component).filter(({ id }) => id === CORE_MODULE);
  return modules.map(({ content }) => content).sort((a, b) => b.length - a.length)[0];
}

/** What was thrown and where. `reason` has the stack trace after its first line. */
export function loadingError(reason, map, folder) {
  return `${placeOf(reason, new SourceMap(map), folder)}the sink threw while it was loading: ${reason.split('\n')[0]}`;
}

/** The innermost line of the author's own code, if there is one. */
function placeOf(message, map, folder) {
  for (const [, line, column] of message.matchAll(/sink\.js:(\d+):(\d+)/g)) {
    const { originalSource, originalLine } = map.findEntry(Number(line) - 1, Number(column) - 1);
    const path = originalSource && resolve(folder, originalSource);
    if (path && !path.startsWith(SDK) && !path.endsWith('/component')) {
      return `${relative(folder, path)}:${originalLine + 1}: `;
    }
  }
  return '';
}
