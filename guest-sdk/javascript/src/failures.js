// Decides whether a method has handled its failed requests. The Python and Rust SDKs have the same rule,
// which the section "Failed requests" of `guest-sdk/README.md` states.

/** @typedef {import('./error.js').SinkError} SinkError */
/** @typedef {{ error: SinkError, body: Uint8Array, isRejected?: boolean, words?: Set<string> }} Failure */

/** @param {Failure} failure */
const isServerError = ({ error }) => error.code.startsWith('http-5');

/** @param {Failure} failure */
const wordsOf = (failure) =>
  (failure.words ??= new Set(new TextDecoder().decode(failure.body).match(/[a-zA-Z0-9\u0080-\uffff]+/g)));

/**
 * Returns whether one request's body is a part of another's, whatever its format.
 *
 * @param {Failure} part
 * @param {Failure} whole
 */
function isPartOf(part, whole) {
  if (part.body.length >= whole.body.length || wordsOf(part).size === 0) return false;
  for (const word of wordsOf(part)) if (!wordsOf(whole).has(word)) return false;
  return true;
}

/**
 * Identifies a request and its retries, which may go to another host.
 *
 * @param {import('./requests.js').SentRequest} request
 */
export const requestKey = ({ method, url, body }) =>
  `${method} ${url.replace(/^\w+:\/\/[^/?#]*\/?|#.*/g, '')} ${body.join()}`;

export class Failures {
  /** @type {Map<string, Failure>} */
  #byRequest = new Map();

  /**
   * Records the outcome of a request.
   *
   * @param {import('./requests.js').SentRequest} request
   * @param {SinkError} [error]
   */
  record(request, error) {
    if (!error && this.#byRequest.size === 0) return;
    const key = requestKey(request);
    this.#byRequest.delete(key);
    if (error) this.#byRequest.set(key, { error, body: request.body });
  }

  /** A row can make a server fail, and rejecting it is how the sink handles that response. */
  recordRejection() {
    const last = [...this.#byRequest.values()].filter((failure) => isServerError(failure) && !failure.isRejected).pop();
    if (last) last.isRejected = true;
  }

  /** Forgets the latest failure, unless the host has denied that request. Returns whether there was one. */
  forgetLast() {
    const last = [...this.#byRequest].filter(([, { error }]) => error.kind !== 'permanent').pop();
    return last !== undefined && this.#byRequest.delete(last[0]);
  }

  /** @returns {SinkError | undefined} */
  unhandled() {
    const all = [...this.#byRequest.values()];
    const rejections = all.filter(({ isRejected }) => isRejected).length;
    const other = rejections === 0 ? all[0] : all.find((failure) => !isServerError(failure));
    if (other || rejections === all.length) return other?.error;
    const unsplit = all.filter((whole) => !all.some((part) => isPartOf(part, whole)));
    return unsplit.length > rejections ? unsplit[0].error : undefined;
  }
}
