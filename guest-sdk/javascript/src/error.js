// How a sink reports failures, and how other exceptions are converted.

import { framesOf, reportRemedy } from './traceback.js';

/** The maximum length of a message for the host, in characters. The host cuts messages at 2 KiB. */
const MESSAGE = 600;
/** The maximum number of causes that are shown in addition to the error itself. */
const CAUSES = 3;
/** The maximum number of functions that are shown for an unexpected exception. */
const FRAMES = 3;

/** Kinds of failures in the contract. `conflict` has another form. */
const KINDS = ['retryable', 'permanent', 'unknown'];

/** What the engine throws for bugs in the code. A retry does not help. */
const MISTAKES = [TypeError, ReferenceError, RangeError, SyntaxError];

export class SinkError extends Error {
  constructor(kind, code, message, { remedy, retryAfterMs, found, cause } = {}) {
    super(message ?? String(code), cause === undefined ? undefined : { cause });
    this.name = 'SinkError';
    this.kind = kind;
    this.code = code;
    this.remedy = remedy;
    this.retryAfterMs = retryAfterMs;
    this.found = found;
  }
}

export const retryable = (code, message, options) =>
  new SinkError('retryable', code, message, options);
export const permanent = (code, message, options) =>
  new SinkError('permanent', code, message, options);
export const unknown = (code, message, options) => new SinkError('unknown', code, message, options);
export const conflict = (found) =>
  new SinkError('conflict', 'conflict', 'the stored checkpoint is not the expected one', {
    found: found ?? undefined,
  });

/** Converts anything that was thrown in `call` into an error of the contract. */
export function contractError(thrown, call) {
  if (thrown instanceof SinkError) {
    if (thrown.kind === 'conflict') {
      return { tag: 'conflict', val: typeof thrown.found === 'string' ? thrown.found : undefined };
    }
    if (thrown.remedy) reportRemedy(cut(String(thrown.remedy), MESSAGE));
    return {
      tag: KINDS.includes(thrown.kind) ? thrown.kind : 'unknown',
      val: {
        code: cut(String(thrown.code), 64),
        message: cut(String(thrown.message), MESSAGE),
        retryAfterMs: milliseconds(thrown.retryAfterMs),
      },
    };
  }
  return {
    tag: kindOf(thrown, call),
    val: { code: 'exception', message: describe(thrown, call), retryAfterMs: undefined },
  };
}

/** The error for an exception whose message may quote rows. It has only the type and the place. */
export function exceptionError(thrown, method, call) {
  const type = thrown instanceof Error ? cut(String(thrown.name), 64) : `a value of type ${typeof thrown}`;
  return new SinkError(kindOf(thrown, call), 'exception', `${method} threw ${type}${place(thrown)}`);
}

/** Before `write`, nothing can have been committed. During `write`, nobody knows. */
function kindOf(thrown, call) {
  if (call === 'write') return 'unknown';
  return MISTAKES.some((type) => thrown instanceof type) ? 'permanent' : 'retryable';
}

/**
 * Returns a short text for anything that was thrown. Objects that are not errors are not shown,
 * because they may be rows.
 */
function describe(thrown, call) {
  try {
    const told = new Set();
    for (let error = thrown; error instanceof Error && told.size <= CAUSES; error = error.cause) {
      if (told.has(error)) break;
      told.add(error);
    }
    if (told.size === 0) {
      const what =
        typeof thrown === 'string'
          ? `"${cut(thrown, MESSAGE)}"`
          : `a value of type ${typeof thrown}`;
      return cut(`${call} threw ${what}, which is not an Error`, MESSAGE);
    }
    const parts = Array.from(
      told,
      ({ name, message }) => `${cut(String(name), 64)}: ${cut(String(message), MESSAGE)}`,
    );
    return cut(`${call} threw ${parts.join(', because of ')}`, MESSAGE) + place(thrown);
  } catch {
    return `${call} threw something that cannot be read`;
  }
}

/** The innermost functions of a stack trace, in the format of the component's engine or of Node. */
function place(error) {
  const stack = String(error?.stack ?? '');
  const frames = framesOf(stack).slice(0, FRAMES);
  if (frames.length > 0) return ` (in ${cut(frames.join(' < '), 200)})`;
  const names = stack
    .split('\n', 50)
    .map((line) => /^\s*at (?:async )?([\w$.#<>]+) \(|^([\w$.#<>/]+)@/.exec(line))
    .flatMap((match) => (match ? [match[1] ?? match[2]] : []))
    .slice(0, FRAMES);
  return names.length > 0 ? ` (in ${cut(names.join(' < '), 200)})` : '';
}

/** Returns at most `length` characters, without half of a surrogate pair at the end. */
function cut(text, length) {
  if (text.length <= length) return text;
  return `${text.slice(0, length - 1).replace(/[\ud800-\udbff]$/, '')}…`;
}

function milliseconds(pause) {
  return Number.isFinite(pause) && pause >= 0 ? Math.min(Math.ceil(pause), 0xffffffff) : undefined;
}
