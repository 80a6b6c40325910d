// Outgoing HTTP requests, limited to what the operator granted.

import { start as startAtHost } from '#host/http';
import { asked } from './asked.js';
import { permanent, retryable, unknown } from './error.js';
import { retryAfterOf, statusError } from './status.js';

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

export function start({ method = 'GET', url, headers = {}, body, json, timeoutMs }) {
  const pairs = Array.from(pairsOf(headers), ([name, value]) => [String(name), String(value)]);
  if (json !== undefined) {
    body = JSON.stringify(json);
    if (!pairs.some(([name]) => name.toLowerCase() === 'content-type')) {
      pairs.push(['content-type', 'application/json']);
    }
  }
  const request = { method, url: String(url), headers: pairs, body: bytesOf(body), timeoutMs };
  return new Exchange(
    asked(REFUSALS, () => startAtHost(request)),
    request,
  );
}

export function* sendAll(requests, inFlight = 8) {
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

  constructor(host, request) {
    this.#host = host;
    this.#request = request;
  }

  wait() {
    try {
      return new Answer(
        asked(REFUSALS, () => this.#host.wait()),
        this.#request,
      );
    } finally {
      this.#host[DISPOSE]?.();
    }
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
    return JSON.parse(this.text());
  }

  get retryAfterMs() {
    return retryAfterOf((name) => this.header(name));
  }

  expect(...others) {
    const { status } = this;
    if (this.ok || others.includes(status)) return this;
    // Neither the path nor the body is shown, because both may contain row values.
    const { method, url } = this.#request;
    throw statusError(`${method} to ${originOf(url)}`, status, this.retryAfterMs);
  }
}

function pairsOf(headers) {
  return typeof headers[Symbol.iterator] === 'function' ? headers : Object.entries(headers);
}

function bytesOf(body) {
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
