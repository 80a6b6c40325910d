// Compare-and-set over HTTP: every change names the version that it is based on.

import { permanent, unknown } from './error.js';
import { send } from './http.js';

export class VersionedStore {
  #url;
  #headers;
  /** The ETag of the last answer; undefined when the store does not exist yet. */
  #version;

  constructor(url, { headers = {} } = {}) {
    this.#url = url;
    this.#headers = headers;
  }

  read(path = '') {
    const answer = send({ url: this.#url + path, headers: this.#headers }).expect(404);
    this.#version = versionOf(answer);
    return answer;
  }

  change(method, path, { headers = {}, ...request }) {
    const condition =
      this.#version === undefined ? { 'if-none-match': '*' } : { 'if-match': this.#version };
    const answer = send({
      ...request,
      method,
      url: this.#url + path,
      headers: { ...this.#headers, ...headers, ...condition },
    }).expect(412);
    if (answer.status === 412) {
      // The host reads the checkpoint back and sees who changed it.
      throw unknown('overtaken', 'another writer changed the target since its version was read');
    }
    this.#version = versionOf(answer);
    return answer;
  }
}

function versionOf(answer) {
  const version = answer.header('etag');
  if (version === undefined && answer.status === 404) return undefined;
  if (version === undefined || version.startsWith('W/')) {
    throw permanent(
      'no-version',
      'the server sends no strong ETag, so compare-and-set is not possible',
    );
  }
  return version;
}
