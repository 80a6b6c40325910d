// Pending timers. Sinks use few distinct delays, and timers with the same delay expire in the order
// of their creation, so there is one FIFO queue for each delay, as in Node.

/**
 * @typedef {object} Timer
 * @property {number} id
 * @property {number} delay
 * @property {number} due
 * @property {boolean} repeats
 * @property {() => void} callback
 * @property {Timer} [previous]
 * @property {Timer} [next]
 */

/**
 * A linked list, because finding the first element of a `Set` takes longer with each removal.
 *
 * @typedef {{ first: Timer, last: Timer }} Queue
 */

export class TimerQueue {
  #byId = /** @type {Map<number, Timer>} */ (new Map());
  #byDelay = /** @type {Map<number, Queue>} */ (new Map());
  #now;
  lastId = 0;

  /** @param {() => number} now A monotonic clock, in milliseconds. */
  constructor(now = () => performance.now()) {
    this.#now = now;
  }

  /**
   * @param {() => void} callback
   * @param {number} delay
   * @param {boolean} repeats
   * @returns {number} The timer's id.
   */
  add(callback, delay, repeats = false) {
    this.lastId += 1;
    this.#insert({ id: this.lastId, delay, due: 0, repeats, callback });
    return this.lastId;
  }

  /** @param {number} id */
  remove(id) {
    const timer = this.#byId.get(id);
    if (!timer) return;
    this.#byId.delete(id);
    const queue = /** @type {Queue} */ (this.#byDelay.get(timer.delay));
    const { previous, next } = timer;
    if (previous) previous.next = next;
    else if (next) queue.first = next;
    if (next) next.previous = previous;
    else if (previous) queue.last = previous;
    if (!previous && !next) this.#byDelay.delete(timer.delay);
    timer.previous = timer.next = undefined;
  }

  /**
   * Removes the timeouts, but not the intervals, that were added after the timer `id`.
   *
   * @param {number} id
   */
  removeAfter(id) {
    for (const timer of this.#byId.values()) {
      if (timer.id > id && !timer.repeats) this.remove(timer.id);
    }
  }

  /**
   * Runs the timeouts that were added after the timer `id` now, unless their delay is longer.
   *
   * @param {number} id
   * @param {number} maxDelay
   * @returns {boolean} Whether there were any.
   */
  expireAfter(id, maxDelay) {
    const early = [...this.#byId.values()].filter(
      (timer) => timer.id > id && !timer.repeats && timer.delay <= maxDelay,
    );
    this.#run(early);
    return early.length > 0;
  }

  /** @returns {number} `Infinity` without timers. */
  msUntilNext() {
    let due = Infinity;
    for (const { first } of this.#byDelay.values()) due = Math.min(due, first.due);
    return due === Infinity ? due : Math.max(0, Math.ceil(due - this.#now()));
  }

  /** @returns {boolean} Whether any timer has expired. */
  runDue() {
    if (this.#byId.size === 0) return false;
    const now = this.#now();
    const expired = [];
    for (const { first } of this.#byDelay.values()) {
      /** @type {Timer | undefined} */
      let timer = first;
      for (; timer && timer.due <= now; timer = timer.next) expired.push(timer);
    }
    this.#run(expired);
    return expired.length > 0;
  }

  /** @param {Timer[]} expired */
  #run(expired) {
    for (const timer of expired.sort((a, b) => a.due - b.due || a.id - b.id)) {
      if (!this.#byId.has(timer.id)) continue;
      this.remove(timer.id);
      if (timer.repeats) this.#insert(timer);
      timer.callback();
    }
  }

  /** @param {Timer} timer */
  #insert(timer) {
    timer.due = this.#now() + timer.delay;
    this.#byId.set(timer.id, timer);
    const queue = this.#byDelay.get(timer.delay);
    if (queue) {
      timer.previous = queue.last;
      queue.last.next = timer;
      queue.last = timer;
    } else {
      this.#byDelay.set(timer.delay, { first: timer, last: timer });
    }
  }
}
