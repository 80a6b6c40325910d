/** @import { Value } from './index.js' */

export class SubscribeError extends Error {
  /** @param {string} code @param {string} message @param {{ view: string, key: Value }} [duplicate] */
  constructor(code, message, duplicate) {
    super(message);
    this.name = 'SubscribeError';
    this.code = code;
    Object.assign(this, duplicate);
  }
}
