// The global `fetch`. Unlike the engine's, it throws sink errors, which say whether the request was
// sent, and it leaks nothing.

import { enqueue } from '../fetch_queue.js';
import { bytesOf } from '../http.js';
import { watched } from '../requests.js';

/** Statuses for which the standard allows no body. */
const WITHOUT_BODY = [101, 204, 205, 304];

/** Libraries set these on every request. The standard drops them, and the host sets its own. */
const TRANSPORT_HEADERS = /^(accept-encoding|connection|content-length|expect|keep-alive|te|transfer-encoding)$/;

async function fetch(resource, options) {
  const isRequest = typeof resource?.arrayBuffer === 'function';
  const option = (name) => options?.[name] ?? (isRequest ? resource[name] : undefined);
  const url = String(isRequest ? resource.url : resource);
  const method = (option('method') ?? 'GET').toUpperCase();
  const given = option('headers');
  const headers = given ? [...new Headers(given)].filter(([name]) => !TRANSPORT_HEADERS.test(name)) : [];
  const complete = ({ body, type }) => {
    if (type && !headers.some(([name]) => name === 'content-type')) headers.push(['content-type', type]);
    return { method, url, headers, body };
  };
  const content = contentOf(options?.body ?? (isRequest ? resource : undefined));
  const request = content instanceof Promise ? content.then(complete) : complete(content);
  const answer = await enqueue(request, option('signal'));
  const response = new Response(WITHOUT_BODY.includes(answer.status) ? null : answer.bytes, {
    status: answer.status,
    headers: answer.headers,
  });
  return watched(Object.defineProperty(response, 'url', { value: url }), answer);
}

/**
 * Returns the bytes of any body that `fetch` accepts, and the content type that the body implies.
 */
function contentOf(body) {
  if (body === undefined || body === null) return { body: bytesOf(body) };
  if (typeof body === 'string') return { body: bytesOf(body), type: 'text/plain;charset=UTF-8' };
  if (body instanceof URLSearchParams) {
    return { body: bytesOf(String(body)), type: 'application/x-www-form-urlencoded;charset=UTF-8' };
  }
  // The caller may reuse its buffer while the request is queued.
  if (body instanceof ArrayBuffer || ArrayBuffer.isView(body)) return { body: bytesOf(body).slice() };
  const whole = typeof body.arrayBuffer === 'function' ? body : new Response(body);
  const type = whole.headers?.get('content-type') ?? body.type;
  return Promise.resolve(whole.arrayBuffer()).then((buffer) => ({ body: bytesOf(buffer), type }));
}

export function install() {
  globalThis.fetch = fetch;
}
