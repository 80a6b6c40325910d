export class SubscribeError extends Error {
  /** @param {string} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.name = 'SubscribeError';
    this.code = code;
  }
}
