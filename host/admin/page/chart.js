// A line chart over time.

import { clock } from "./format.js";

/** @typedef {{ time: number, value: number | null }} Point */

/**
 * @typedef {object} Scale
 * @property {number[]} steps the distances between grid lines to choose from, ascending
 * @property {(value: number) => string} tick formats a grid line's value
 * @property {(value: number) => string} value formats a point's value
 */

const HEIGHT = 132;
const MARGIN = { top: 8, right: 8, bottom: 20, left: 48 };
const MINUTE = 60_000;
/** The time axis grows with the data, from this length. */
const MIN_SPAN = 2 * MINUTE;
const PIXELS_PER_TICK = 56;

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {string} [text]
 */
function shape(tag, attributes, text = "") {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, String(value));
  node.textContent = text;
  return node;
}

/**
 * Splits points where the value is unknown, so that the line has a gap there.
 * @param {Point[]} points
 */
function segments(points) {
  /** @type {{ time: number, value: number }[][]} */
  const all = [[]];
  for (const { time, value } of points) {
    if (value === null) all.push([]);
    else all[all.length - 1].push({ time, value });
  }
  return all.filter((segment) => segment.length > 0);
}

/**
 * Draws points into a figure's `svg`. Its `output` shows the last value, or the one under the pointer.
 * @param {HTMLElement} figure
 * @param {Point[]} points oldest first
 * @param {Scale} scale
 */
export function drawChart(figure, points, scale) {
  const [svg, output] = [figure.querySelector("svg"), figure.querySelector("output")];
  if (!svg || !output) return;
  const last = points.at(-1);
  const [left, right, bottom] = [MARGIN.left, figure.clientWidth - MARGIN.right, HEIGHT - MARGIN.bottom];
  const end = last?.time ?? Date.now();
  const start = Math.min(points[0]?.time ?? end, end - MIN_SPAN);
  const highest = Math.max(0, ...points.map(({ value }) => value ?? 0));
  const step = scale.steps.find((candidate) => 2 * candidate >= highest) ?? highest / 2;
  const x = (/** @type {number} */ time) => left + ((right - left) * (time - start)) / (end - start);
  const y = (/** @type {number} */ value) => bottom - ((bottom - MARGIN.top) * value) / (2 * step);

  const shapes = [0, step, 2 * step].flatMap((value) => [
    shape("line", { x1: left, x2: right, y1: y(value), y2: y(value) }),
    shape("text", { x: left - 6, y: y(value) + 4, "text-anchor": "end" }, value ? scale.tick(value) : "0"),
  ]);
  const interval = MINUTE * Math.ceil(((end - start) / MINUTE) * (PIXELS_PER_TICK / Math.max(right - left, 1)));
  for (let time = Math.ceil(start / interval) * interval; time <= end; time += interval) {
    const label = new Date(time).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
    shapes.push(
      shape("line", { x1: x(time), x2: x(time), y1: bottom, y2: bottom + 4 }),
      shape("text", { x: Math.min(x(time), right - 10), y: HEIGHT - 3, "text-anchor": "middle" }, label),
    );
  }
  for (const segment of segments(points)) {
    const line = `M${segment.map(({ time, value }) => `${x(time).toFixed(1)},${y(value).toFixed(1)}`).join("L")}`;
    shapes.push(
      shape("path", { class: "area", d: `${line}V${bottom}H${x(segment[0].time)}Z` }),
      shape("path", { d: line }),
    );
  }
  const cursor = shape("line", { class: "cursor", y1: MARGIN.top, y2: bottom, visibility: "hidden" });
  svg.setAttribute("height", String(HEIGHT));
  svg.replaceChildren(...shapes, cursor);

  const format = (/** @type {number | null | undefined} */ value) => (typeof value === "number" ? scale.value(value) : "unknown");
  const showLast = () => {
    output.textContent = format(last?.value);
    cursor.setAttribute("visibility", "hidden");
  };
  showLast();
  svg.onpointerleave = showLast;
  svg.onpointermove = ({ clientX }) => {
    const offset = clientX - svg.getBoundingClientRect().left;
    const point = points.find(({ time }) => x(time) >= offset) ?? last;
    if (!point) return;
    output.textContent = `${format(point.value)} at ${clock(point.time)}`;
    for (const name of ["x1", "x2"]) cursor.setAttribute(name, String(x(point.time)));
    cursor.setAttribute("visibility", "visible");
  };
}
