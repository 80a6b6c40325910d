// Converts HTTP statuses, and the errors of `fetch` and of client libraries, to sink errors.
//
// Libraries are recognised by the shape of their errors. Their messages are not used, because they
// quote URLs and response bodies, which may contain row values.

import { SinkError, permanent, retryable } from './error.js';

/** @typedef {(name: string) => string | null | undefined} HeaderLookup */
/** @typedef {Record<string, unknown>} Fields */

const HINTS = new Map([
  [401, ': check the secret'],
  [403, ': the credentials do not allow this'],
  [413, ': send smaller requests'],
]);

/** The maximum length of a chain of causes. */
const CAUSES = 8;

/** The status of a response whose body has an outcome for each row. */
export const MULTI_STATUS = 207;

/** @param {number} status */
export const isRetryable = (status) => status >= 500 || [408, 425, 429].includes(status);

/**
 * The error for a status other than 2xx.
 *
 * @param {string} request Names the request.
 * @param {number} status
 * @param {number | undefined} retryAfterMs
 * @returns {SinkError}
 */
export function statusError(request, status, retryAfterMs) {
  const redirect = status >= 300 && status < 400 ? ': redirects are not followed' : '';
  const message = `${request} failed with status ${status}${HINTS.get(status) ?? redirect}`;
  return (isRetryable(status) ? retryable : permanent)(`http-${status}`, message, { retryAfterMs });
}

/**
 * The pause that a response asks for, in milliseconds. The host rewrites dates as seconds.
 *
 * @param {HeaderLookup} header
 * @returns {number | undefined}
 */
export function retryAfterOf(header) {
  const [milliseconds, after] = [header('retry-after-ms') ?? '', header('retry-after') ?? ''];
  if (/^\d+$/.test(milliseconds)) return Number(milliseconds);
  return /^\d+$/.test(after) ? Number(after) * 1000 : undefined;
}

/**
 * The error for a response of `fetch`, `http` or a library; undefined for 2xx and other values.
 *
 * @param {unknown} response
 * @param {string} method The method of the sink that sent the request.
 * @returns {SinkError | undefined}
 */
export function responseError(response, method) {
  const { status, statusCode, headers } = fieldsOf(response);
  const code = status ?? statusCode;
  if (typeof code !== 'number' || code < 300 || code > 599) return undefined;
  return statusError(`a request of ${method}`, code, retryAfterOf(lookupOf(headers)));
}

/**
 * The error for an exception that a failed request has caused, however often it was wrapped;
 * undefined for other exceptions.
 *
 * @param {unknown} thrown
 * @param {string} method
 * @returns {SinkError | undefined}
 */
export function requestError(thrown, method) {
  for (let error = thrown, depth = 0; error && depth < CAUSES; depth += 1) {
    if (error instanceof SinkError) return error;
    const { response, cause } = fieldsOf(error);
    if (isAwsThrottling(error)) return retryable('throttled', `a request of ${method} was throttled`);
    const found = responseError(response, method) ?? responseError(error, method);
    if (found) return found;
    if (isNetworkError(error)) return retryable('network', `a request of ${method} got no response`);
    error = cause;
  }
  return undefined;
}

/**
 * Most AWS services throttle with the status 400.
 *
 * @param {unknown} error
 * @returns {boolean}
 */
function isAwsThrottling(error) {
  const { name, $metadata } = fieldsOf(error);
  return Boolean($metadata) && /Throttl|ThroughputExceeded|RequestLimitExceeded/.test(String(name));
}

/**
 * @param {unknown} error
 * @returns {boolean}
 */
function isNetworkError(error) {
  const { name, message, constructor } = fieldsOf(error);
  // The messages of the standard `fetch` in browsers and in Node.
  if (name === 'TypeError') return /^(NetworkError|fetch failed)/.test(String(message));
  // Some libraries keep the name `Error` for all their classes.
  return /(Abort|Time[oO]ut|Network)Error/.test(`${name} ${fieldsOf(constructor).name}`);
}

/**
 * @param {unknown} headers `Headers`, pairs or an object.
 * @returns {HeaderLookup}
 */
function lookupOf(headers) {
  const fields = fieldsOf(headers);
  const pairs = Array.isArray(headers) ? headers : Object.entries(fields);
  return (name) =>
    typeof fields.get === 'function'
      ? fields.get(name)
      : pairs.find(([found]) => found.toLowerCase() === name)?.[1]?.toString();
}

/**
 * @param {unknown} value
 * @returns {Fields}
 */
const fieldsOf = (value) => Object(value);
