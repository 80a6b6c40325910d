// The global `fetch` of a world that imports `http`. Unlike the engine's, it throws sink errors,
// which say whether the request was sent.

import { start } from '../http.js';

/** Statuses for which the standard allows no body. */
const WITHOUT_BODY = [101, 204, 205, 304];

async function fetch(resource, options = {}) {
  const isRequest = typeof resource === 'object' && typeof resource.arrayBuffer === 'function';
  const from = isRequest ? { ...partsOf(resource), ...options } : options;
  from.signal?.throwIfAborted();
  const { body, type } = await bodyOf(
    isRequest && options.body === undefined ? resource : from.body,
  );
  const headers = new Headers(from.headers);
  if (type && !headers.has('content-type')) headers.set('content-type', type);
  const exchange = start({
    method: (from.method ?? 'GET').toUpperCase(),
    url: isRequest ? resource.url : resource,
    headers,
    body,
  });
  // Waiting blocks the component, so this first lets the caller start its other requests.
  await undefined;
  const answer = exchange.wait();
  return new Response(WITHOUT_BODY.includes(answer.status) ? null : answer.bytes, {
    status: answer.status,
    headers: answer.headers,
  });
}

const partsOf = ({ method, headers, signal }) => ({ method, headers, signal });

/**
 * Returns the bytes of any body that `fetch` accepts, and the content type that the body implies.
 */
async function bodyOf(body) {
  if (body === undefined || body === null) return {};
  if (typeof body === 'string') return { body, type: 'text/plain;charset=UTF-8' };
  if (body instanceof URLSearchParams) {
    return { body: String(body), type: 'application/x-www-form-urlencoded;charset=UTF-8' };
  }
  if (body instanceof ArrayBuffer || ArrayBuffer.isView(body)) return { body };
  const whole = typeof body.arrayBuffer === 'function' ? body : new Response(body);
  return { body: await whole.arrayBuffer(), type: whole.headers?.get('content-type') ?? body.type };
}

/** Only the engine's `fetch` can be aborted while it waits, so it gets requests with a signal. */
export function install({ hasEngineFetch = false } = {}) {
  const ofEngine = globalThis.fetch;
  globalThis.fetch = (resource, options) => {
    const signal = options?.signal ?? resource?.signal;
    return (hasEngineFetch && signal ? ofEngine : fetch)(resource, options);
  };
}
