// Tracks the responses that report undelivered rows, until the sink has read them. The Python SDK has the
// same rule, which the section "Unread responses" of `guest-sdk/README.md` states.

import { permanent } from './error.js';
import { requestKey } from './failures.js';
import { MULTI_STATUS, isRetryable, statusError } from './status.js';

/** @typedef {import('./error.js').SinkError} SinkError */
/** @typedef {import('./http.js').Answer} Answer */
/** @typedef {import('./requests.js').SentRequest} SentRequest */
/** @typedef {{ answer: Answer, status: number, location: string | undefined, isBodyRead?: boolean }} Entry */
/** @typedef {'status' | 'body'} Part */

/** @type {[Part, string[]][]} */
const MEMBERS = [
  ['status', ['status', 'ok']],
  ['body', ['arrayBuffer', 'blob', 'body', 'bytes', 'formData', 'json', 'text']],
];

/** A sink that reads the body of these has read the response. It may read any other body only to discard it. */
const EXPLAINED_BY_BODY = [MULTI_STATUS, 404, 409];

/** @param {number} status */
const needsReading = (status) => status === MULTI_STATUS || (status >= 300 && !isRetryable(status));

export class UnreadResponses {
  /** @type {Map<string, Entry>} */
  #byRequest = new Map();
  #method;

  /** @param {string} method The method of the sink that sends the requests. */
  constructor(method) {
    this.#method = method;
  }

  /**
   * Records a response, which supersedes that of an identical request, and a redirect that led to it.
   *
   * @param {SentRequest} request
   * @param {Answer} answer
   */
  record(request, answer) {
    const { status } = answer;
    const isDelete = this.#method === 'delete' || request.method === 'DELETE';
    const isUnread = needsReading(status) && !(isDelete && [404, 410].includes(status));
    if (!isUnread && this.#byRequest.size === 0) return;
    this.#forgetRedirectTo(resolve(request.url));
    const key = requestKey(request);
    this.#byRequest.delete(key);
    if (!isUnread) return;
    const location = status >= 300 && status < 400 ? answer.header('location') : undefined;
    this.#byRequest.set(key, { answer, status, location: location && resolve(location, request.url) });
  }

  /**
   * @param {Answer} answer
   * @param {Part} part
   */
  markRead(answer, part) {
    for (const [key, entry] of this.#byRequest) {
      if (entry.answer !== answer) continue;
      entry.isBodyRead ||= part === 'body';
      const isRead = part === 'body' ? EXPLAINED_BY_BODY.includes(entry.status) : entry.status !== MULTI_STATUS;
      if (isRead) this.#byRequest.delete(key);
      return;
    }
  }

  /** A sink that rejects a row has acted on the bodies that it has read. */
  recordRejection() {
    for (const [key, entry] of this.#byRequest) if (entry.isBodyRead) this.#byRequest.delete(key);
  }

  forgetLast() {
    const last = [...this.#byRequest.keys()].pop();
    if (last) this.#byRequest.delete(last);
  }

  /**
   * The error for the first unread response. Its kind and code are those of a returned one.
   *
   * @returns {SinkError | undefined}
   */
  error() {
    const [entry] = this.#byRequest.values();
    if (!entry) return undefined;
    const request = `a request of ${this.#method}`;
    if (entry.status === MULTI_STATUS) {
      return permanent(
        'http-207',
        `${request} got status 207, so the target may have refused some rows: read the body of the response, and reject those rows or throw`,
      );
    }
    const { code, message } = statusError(request, entry.status, undefined);
    return permanent(
      code,
      `${message}; the sink ignored that response, so if it is expected, check its \`status\` or call \`context.markHandled()\``,
    );
  }

  /** @param {string | undefined} url */
  #forgetRedirectTo(url) {
    for (const [key, { location }] of this.#byRequest) {
      if (!location || location !== url) continue;
      this.#byRequest.delete(key);
      return;
    }
  }
}

/**
 * Calls `onRead` when the sink reads the status or the body of a response that it must read.
 *
 * @template {{ status: number, clone?: () => Watched }} Watched
 * @param {Watched} response
 * @param {(part: Part) => void} onRead
 * @returns {Watched}
 */
export function watch(response, onRead) {
  if (!needsReading(response.status)) return response;
  const prototype = Object.getPrototypeOf(response);
  for (const [part, names] of MEMBERS) {
    for (const name of names.filter((member) => member in response)) {
      const own = Object.hasOwn(response, name) ? Reflect.get(response, name) : undefined;
      const get = () => {
        onRead(part);
        return own ?? Reflect.get(prototype, name, response);
      };
      Object.defineProperty(response, name, { get, configurable: true });
    }
  }
  const clone = response.clone?.bind(response);
  if (clone) response.clone = () => watch(clone(), onRead);
  return response;
}

/**
 * @param {string} url
 * @param {string} [base]
 * @returns {string | undefined} The absolute URL without its fragment, if it is valid.
 */
function resolve(url, base) {
  try {
    return new URL(url, base).href.split('#')[0];
  } catch {
    return undefined;
  }
}
