// Formats numbers and times, and builds elements. Strings only ever become text nodes, never HTML.

/** @param {number | null | undefined} ms */
export function duration(ms) {
  if (ms === null || ms === undefined) return "–";
  const seconds = Math.abs(ms) / 1000;
  const [amount, unit] = seconds < 60 ? [seconds.toFixed(1), "s"]
    : seconds < 600 ? [Math.floor(seconds / 60), `min ${Math.floor(seconds % 60)} s`]
    : seconds < 3600 ? [Math.floor(seconds / 60), "min"]
    : seconds < 172800 ? [Math.floor(seconds / 3600), "h"]
    : [Math.floor(seconds / 86400), "days"];
  return `${ms < 0 ? "−" : ""}${amount} ${unit}`;
}

/** @param {number} value */
export const number = (value) => Math.round(value).toLocaleString("en");

/**
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number} value */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  while (value >= 1024 && at < units.length - 1) { value /= 1024; at += 1; }
  return `${at ? value.toFixed(1) : value} ${units[at]}`;
}

/**
 * The local time, with the date unless it is today.
 * @param {number} ms since the Unix epoch
 */
export function clock(ms) {
  const date = new Date(ms);
  const time = date.toLocaleTimeString([], { hourCycle: "h23" });
  const day = date.toLocaleDateString([], { month: "short", day: "numeric" });
  return date.toDateString() === new Date().toDateString() ? time : `${day}, ${time}`;
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {...(Node | string)} children
 */
export function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

/**
 * A message whose parts in backticks become code.
 * @param {string} message
 * @returns {(Node | string)[]}
 */
export const withCode = (message) =>
  message.split(/`([^`]+)`/).map((part, index) => (index % 2 ? element("code", "", part) : part));

/**
 * Gives a message of the server a capital and a full stop.
 * @param {string} text
 */
export function sentence(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}
