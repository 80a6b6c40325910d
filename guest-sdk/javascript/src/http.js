// Outgoing HTTP requests, limited to what the operator granted.

import { start as startAtHost } from '#host/http';
import { asked } from './asked.js';
import { permanent, retryable, unknown } from './error.js';
import { admit, open, record, recordResponse, watched } from './requests.js';
import { isRetryable, retryAfterOf, statusError } from './status.js';
import { parseJson } from './typed.js';

const DISPOSE = Symbol.dispose ?? Symbol.for('dispose');

/** The sink error for each refusal of the host. */
const REFUSALS = {
  denied: (text) => permanent('http-denied', text),
  'not-sent': (text) => retryable('not-sent', text),
  'maybe-sent': (text) => unknown('maybe-sent', text),
  limit: (text) => retryable('http-limit', text),
  invalid: (text) => permanent('invalid-request', text),
};

export function send(request) {
  return start(request).wait();
}

/** @param {import('../index.js').HttpRequest} request */
export function start({ method = 'GET', url, headers = {}, body, json, timeoutMs }) {
  const pairs = Array.from(pairsOf(headers), ([name, value]) => [String(name), String(value)]);
  if (json !== undefined) {
    body = JSON.stringify(json);
    if (!pairs.some(([name]) => name.toLowerCase() === 'content-type')) {
      pairs.push(['content-type', 'application/json']);
    }
  }
  const request = { method, url: String(url), headers: pairs, body: bytesOf(body), timeoutMs };
  admit();
  for (;;) {
    try {
      return new Exchange(
        asked(REFUSALS, () => startAtHost(request)),
        request,
      );
    } catch (error) {
      if (error.code === 'http-limit' && receiveOldest()) continue;
      record(request, error);
      throw error;
    }
  }
}

/** Makes room under the host's limits, and returns false if no exchange takes any. */
function receiveOldest() {
  for (const exchange of open) if (exchange instanceof Exchange && exchange.receive()) return true;
  return false;
}

export function sendAll(requests, inFlight = 8) {
  // A generator that nobody runs sends nothing, so it counts as an open request until it starts.
  const unstarted = { cancel: () => void open.delete(unstarted) };
  open.add(unstarted);
  return answersOf(requests, inFlight, unstarted);
}

function* answersOf(requests, inFlight, unstarted) {
  open.delete(unstarted);
  const started = [];
  for (const request of requests) {
    if (started.length >= inFlight) yield started.shift().wait();
    started.push(start(request));
  }
  for (const exchange of started) yield exchange.wait();
}

export class Exchange {
  #host;
  #request;
  #answer;
  #error;

  constructor(host, request) {
    this.#host = host;
    this.#request = request;
    open.add(this);
  }

  /** Whether `wait` would return at once. Before contract 0.1.2, the host cannot tell. */
  ready(timeoutMs) {
    return this.#host?.ready?.(timeoutMs) ?? true;
  }

  /** Takes the outcome from the host, and returns false if it was already taken. */
  receive() {
    if (!this.#host) return false;
    try {
      this.#answer = new Answer(
        asked(REFUSALS, () => this.#host.wait()),
        this.#request,
      );
    } catch (error) {
      this.#error = error;
    }
    this.#host[DISPOSE]?.();
    this.#host = undefined;
    return true;
  }

  wait() {
    const answer = this.finish();
    return watched(answer, answer);
  }

  /** Like `wait`, but the SDK can look at the answer without its counting as read. */
  finish() {
    this.receive();
    open.delete(this);
    const answer = this.#answer;
    if (!answer) {
      record(this.#request, this.#error);
      throw this.#error;
    }
    record(this.#request, isRetryable(answer.status) ? errorOf(answer, this.#request) : undefined);
    recordResponse(this.#request, answer);
    return answer;
  }

  cancel(reason) {
    this.#host?.[DISPOSE]?.();
    this.#host = undefined;
    this.#error ??= reason;
    open.delete(this);
  }
}

export class Answer {
  #request;

  constructor({ status, headers, body }, request) {
    this.status = status;
    this.headers = headers;
    this.bytes = body;
    this.#request = request;
  }

  get ok() {
    return this.status >= 200 && this.status < 300;
  }

  header(name) {
    return this.headers.find(([found]) => found.toLowerCase() === name.toLowerCase())?.[1];
  }

  text() {
    return new TextDecoder().decode(this.bytes);
  }

  json() {
    return parseJson(this.text());
  }

  get retryAfterMs() {
    return retryAfterOf((name) => this.header(name));
  }

  expect(...others) {
    const { status } = this;
    if (this.ok || others.includes(status)) return this;
    throw errorOf(this, this.#request);
  }
}

/** Neither the path nor the body is shown, because both may contain row values. */
function errorOf({ status, retryAfterMs }, { method, url }) {
  return statusError(`${method} to ${originOf(url)}`, status, retryAfterMs);
}

function pairsOf(headers) {
  return typeof headers[Symbol.iterator] === 'function' ? headers : Object.entries(headers);
}

export function bytesOf(body) {
  if (body === undefined || body === null) return new Uint8Array();
  if (typeof body === 'string') return new TextEncoder().encode(body);
  if (body instanceof ArrayBuffer) return new Uint8Array(body);
  if (ArrayBuffer.isView(body))
    return new Uint8Array(body.buffer, body.byteOffset, body.byteLength);
  throw new TypeError(
    'the body of a request must be a string or bytes: to send an object, use `json`',
  );
}

function originOf(url) {
  return /^[a-z]+:\/\/[^/?#]*/i.exec(url)?.[0] ?? 'the server';
}
