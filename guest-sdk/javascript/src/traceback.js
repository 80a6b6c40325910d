// Exceptions with their stack traces, for `test`, `dev` and `status --failure`.

/** The host keeps 8 KiB. */
const MAX_LENGTH = 4000;
const MAX_MESSAGE = 1000;
const MAX_FRAMES = 12;
const MAX_CAUSES = 4;

/** The build stores the JSON of a `LineTable` under this key of `globalThis`. */
export const LINES = 'mz-sink.lines';

/**
 * From each `start` on, the lines of the bundle are consecutive lines of one file. The SDK's own
 * files have no name.
 *
 * @typedef {{ files: string[], runs: [start: number, file: number, line: number][] }} LineTable
 */

/** @type {((text: string, field?: string, value?: string) => void) | undefined} */
let emit;

/** @param {(text: string, field?: string, value?: string) => void} reporter Only a world that imports `log` has one. */
export function setReporter(reporter) {
  emit = reporter;
}

/**
 * Sends an exception to the host, which shows it only if the rows are invented.
 *
 * @param {unknown} thrown
 */
export function reportException(thrown) {
  if (!emit) return;
  let text;
  try {
    text = tracebackOf(thrown);
  } catch {
    return;
  }
  emit(text);
}

/** Tells the host, which also watches for ignored failures, that the sink has handled one. */
export function reportHandled() {
  emit?.('a failed request was handled', 'mz:handled');
}

/**
 * Sends the remedy of the error that the call is about to return.
 *
 * @param {string} remedy
 */
export function reportRemedy(remedy) {
  emit?.('', 'mz:remedy', remedy);
}

/**
 * @param {unknown} thrown
 * @returns {string}
 */
function tracebackOf(thrown) {
  if (!(thrown instanceof Error)) return String(JSON.stringify(thrown)).slice(0, MAX_MESSAGE);
  const parts = [];
  /** @type {unknown} */
  let error = thrown;
  for (; error instanceof Error && parts.length < MAX_CAUSES; error = error.cause) {
    const head = `${error.name}: ${error.message}`.slice(0, MAX_MESSAGE);
    parts.push([head, ...framesOf(String(error.stack))].join('\n    at '));
  }
  return parts.join('\ncaused by ').slice(0, MAX_LENGTH);
}

/**
 * The frames of one of the engine's stack traces, with their places in the sources.
 *
 * @param {string} stack
 * @returns {string[]}
 */
export function framesOf(stack) {
  const table = Reflect.get(globalThis, Symbol.for(LINES));
  if (!table) return [];
  const { files, runs } = /** @type {LineTable} */ (JSON.parse(table));
  const frames = [];
  for (const [, name, number] of stack.matchAll(/^(?:async\*)?(.*)@.*sink\.js:(\d+):\d+$/gm)) {
    const [start, file, line] = runs[runs.findIndex(([start]) => start > Number(number)) - 1] ?? [];
    if (!files[file]) continue;
    const place = `${files[file]}:${line + Number(number) - start}`;
    if (frames.push(name ? `${name} (${place})` : place) === MAX_FRAMES) break;
  }
  return frames;
}
