// The page of a process: its sinks, live, and what can be done with them. Texts of components and
// servers are only ever set as text, never as HTML.

import { deadLetterKey, showHistory, showProblem, showSnapshot } from "./detail.js";
import { bytes, clock, counted, duration, element, number, sentence } from "./format.js";

const $ = (selector, within = document) => within.querySelector(selector);
const API = "/api/v1";
/** Points of a sparkline. */
const POINTS = 60;
/** Milliseconds between two points. */
const STEP = 2000;

/** What is known of each sink, by `TENANT/NAME`. */
const sinks = new Map();
/** The sink that the detail shows. */
let shown = null;
let logReader = null;
/** The lag of each sink before this page connected. */
let earlierLags = {};
/** What the token may do. */
let rights = {};
/** Marks the page as outdated if no update arrives. */
let watchdog;

// --- Requests

class Refused extends Error {}

async function ask(path, options = {}) {
  const token = sessionStorage.getItem("token");
  const headers = { ...options.headers };
  if (token) headers.authorization = `Bearer ${token}`;
  const response = await fetch(path, { ...options, headers });
  if (response.status === 401) throw new Refused();
  if (!response.ok) {
    const problem = await response.json().catch(() => ({}));
    throw new Error(problem.detail ?? `the server responded with ${response.status}`);
  }
  return response;
}

/** Reads server-sent events. EventSource cannot send a token. */
async function* events(path, signal) {
  const response = await ask(path, { signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    text += value;
    const parts = text.split("\n\n");
    text = parts.pop();
    for (const part of parts) {
      const field = (name) => part.split("\n").filter((line) => line.startsWith(`${name}:`))
        .map((line) => line.slice(name.length + 1).trimStart()).join("\n");
      if (field("data")) yield { name: field("event"), data: JSON.parse(field("data")) };
    }
  }
}

// --- Texts

function history(status) {
  if (status.history_left_ms < 0) return "gone";
  return status.is_history_held ? "held" : duration(status.history_left_ms);
}

function gap(last) {
  if (!last) return "none";
  const [rows, until] = [counted(last.rows, "row"), clock(last.upper)];
  return `${duration(last.upper - last.lower)} until ${until} (${last.cause}); a ${last.resync ? "resync" : "snapshot"} wrote ${rows}`;
}

/** The colour of each state of a sink's health. */
const LOOKS = { running: "good", degraded: "warn", behind: "busy", stuck: "bad", failed: "bad" };

const lookOf = (state) => LOOKS[state] ?? "quiet";
const look = (status) => lookOf(status.health.state);

function deadLetters({ stored_dead_letters: count }) {
  if (!count) return "–";
  const delivered = count.stored - count.undelivered;
  return number(count.stored) + (delivered ? `, of which ${number(delivered)} superseded` : "");
}

function nextRetry({ next_retry_ms: wait }) {
  return wait === null ? "" : `Next retry in ${duration(wait)}.`;
}

function standby({ health }) {
  return health.is_standby ? `This process stands by for ${health.active_process ?? "another one"}.` : "";
}

// --- The table

function row(sink) {
  const tr = document.createElement("tr");
  const cell = (className = "") => {
    const td = document.createElement("td");
    td.className = className;
    tr.append(td);
    return td;
  };
  const name = element("a", "name", sink.name);
  name.href = `#${encodeURIComponent(sink.name).replace("%2F", "/")}`;
  const [target, why] = [element("span", "target"), element("small", "")];
  cell().append(name, target, why);
  const state = document.createElement("span");
  state.className = "state";
  const bar = document.createElement("progress");
  cell().append(state, bar);
  const behind = cell("number");
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  svg.setAttribute("viewBox", `0 0 ${POINTS - 1} 20`);
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
  svg.append(path);
  cell("wide").append(svg);
  return { tr, target, why, state, bar, behind, path, rate: cell("number wide"), left: cell("number wide"), letters: cell("number wide") };
}

function set(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

function draw(sink) {
  const { status, parts } = sink;
  const { state, reason, warnings } = status.health;
  const problems = [...(state === "running" ? [] : [reason]), ...warnings].map(({ summary }) => sentence(summary));
  set(parts.why, [...problems, nextRetry(status), standby(status)].filter(Boolean).join(" "));
  set(parts.target, status.target ? `to ${status.target}` : "");
  set(parts.letters, status.stored_dead_letters?.stored ? number(status.stored_dead_letters.stored) : "–");
  set(parts.state, state);
  showSnapshot(parts.bar, status);
  parts.state.dataset.look = look(status);
  set(parts.behind, duration(status.lag_ms));
  set(parts.rate, number(sink.rate));
  set(parts.left, history(status));
  // Materialize advances once a second. On a smaller scale, that would look like spikes.
  const most = Math.max(...sink.lags, 10000);
  const points = sink.lags.map((lag, at) => `${at + POINTS - sink.lags.length},${(19 - (18 * lag) / most).toFixed(1)}`);
  parts.path.setAttribute("d", points.length > 1 ? `M${points.join("L")}` : "");
}

function take(statuses) {
  const now = performance.now();
  const there = new Set();
  for (const status of statuses) {
    const name = `${status.tenant}/${status.sink}`;
    there.add(name);
    const changes = status.changes_committed + (status.snapshot_rows ?? 0);
    let sink = sinks.get(name);
    if (!sink) {
      sink = { name, lags: earlierLags[name] ?? [], rate: 0, at: now, drawn: -STEP, changes };
      sink.parts = row(sink);
      sinks.set(name, sink);
    }
    if (now > sink.at) {
      const rate = ((changes - sink.changes) * 1000) / (now - sink.at);
      sink.rate = Math.max(0, sink.rate * 0.5 + rate * 0.5);
    }
    Object.assign(sink, { status, at: now, changes });
    if (now - sink.drawn >= STEP) {
      sink.drawn = now;
      if (status.lag_ms !== null) sink.lags.push(status.lag_ms);
      if (sink.lags.length > POINTS) sink.lags.shift();
    }
  }
  for (const [name, sink] of sinks) {
    if (!there.has(name)) { sink.parts.tr.remove(); sinks.delete(name); }
  }
  setOutdated(false);
  // The server waits a second longer between updates for every 200 sinks.
  clearTimeout(watchdog);
  watchdog = setTimeout(() => setOutdated(true), 10_000 + 10 * sinks.size);
  show();
  followLink();
  loadHistory();
}

/** Without updates, a sink that was running may have stopped. */
function setOutdated(isOutdated) {
  document.body.classList.toggle("outdated", isOutdated);
}

function show() {
  const wanted = $("#filter").value.trim().toLowerCase();
  const fits = ({ name, status }) => [name, status.health.state, status.health.reason.code, status.target ?? "", status.component, ...status.objects]
    .some((text) => text.toLowerCase().includes(wanted));
  const rank = { bad: 0, warn: 1, busy: 2, quiet: 3, good: 4 };
  const order = [...sinks.values()].filter(fits)
    .sort((a, b) => rank[look(a.status)] - rank[look(b.status)] || (a.name < b.name ? -1 : 1));
  const body = $("#sinks tbody");
  order.forEach((sink, at) => {
    draw(sink);
    if (body.children[at] !== sink.parts.tr) body.insertBefore(sink.parts.tr, body.children[at] ?? null);
  });
  while (body.children.length > order.length) body.lastChild.remove();
  const all = [...sinks.values()];
  const states = new Map();
  for (const { status: { health: { state } } } of all) states.set(state, (states.get(state) ?? 0) + 1);
  const counts = [...states].sort(([a], [b]) => rank[lookOf(b)] - rank[lookOf(a)]);
  set($("#summary"), counts.map(([state, count]) => `${number(count)} ${state}`).join(", ") || "No sinks");
  set($("#process"), all.length ? `in the process ${all[0].status.process}` : "");
  $("#sinks").hidden = !order.length;
  $("#nothing").hidden = order.length > 0;
  if (shown) detail();
}

// --- One sink

const path = () => `${API}/sinks/${shown.split("/").map(encodeURIComponent).join("/")}`;

const linkedName = () => new URLSearchParams(`name=${location.hash.slice(1)}`).get("name");

/** Shows the sink that the address names after `#`, once it is known. */
function followLink() {
  const name = linkedName();
  if (name === shown) return;
  if (sinks.has(name)) open(name);
  else $("#detail").close();
}

function open(name) {
  shown = name;
  set($("#detail-name"), name);
  set($("#answer"), "");
  for (const part of document.querySelectorAll("#detail details")) part.open = false;
  detail();
  $("#detail").showModal();
  showHistory(HISTORY_PARTS, { samples: [], events: [] });
  loadHistory();
}

function detail() {
  const sink = sinks.get(shown);
  if (!sink) return void $("#detail").close();
  const { status } = sink;
  set($("#detail-state"), status.health.state);
  $("#detail-state").dataset.look = look(status);
  showProblem($("#trouble"), status);
  $("#trouble").dataset.look = look(status);
  set($("#snapshot p"), showSnapshot($("#snapshot progress"), status));
  $("#snapshot").hidden = $("#snapshot progress").hidden;
  const facts = {
    Process: `${status.process}. ${standby(status)}`.replace(/\. $/, ""),
    Component: [status.component, status.guarantee].filter(Boolean).join(", ") || "–",
    Reads: status.objects.join(", ") || "–",
    Target: status.target ?? "–",
    "Last commit": status.last_commit_ago_ms === null ? "–" : `${duration(status.last_commit_ago_ms)} ago`,
    "History left": history(status),
    "Last gap": gap(status.last_gap),
    ...(status.last_verification ? { Verified: `${new Date(status.last_verification.time).toLocaleString()}: ${status.last_verification.text}` } : {}),
    "Changes committed": `${number(status.changes_committed)} in ${counted(status.commits, "commit")}`,
    "Buffered changes": `${bytes(status.memory_bytes)} in memory, ${bytes(status.disk_bytes)} on disk`,
    Retries: number(status.retries),
    "Next retry": status.next_retry_ms === null ? "–" : `in ${duration(status.next_retry_ms)}`,
    "Dead letters": deadLetters(status),
  };
  const list = $("#facts");
  if (list.children.length !== 2 * Object.keys(facts).length) {
    list.replaceChildren(...Object.keys(facts).flatMap((name) => {
      const dt = document.createElement("dt");
      dt.textContent = name;
      return [dt, document.createElement("dd")];
    }));
  }
  Object.values(facts).forEach((text, at) => set(list.children[2 * at + 1], text));
  const isPaused = status.state === "paused";
  const isLost = status.stuck?.code === "history-lost";
  const offered = {
    pause: rights.can_write && !isPaused,
    resume: rights.can_write && isPaused,
    restart: rights.can_write && !isPaused,
    resnapshot: rights.can_recover,
  };
  const advised = isLost ? "resnapshot" : isPaused ? "resume" : null;
  for (const button of document.querySelectorAll("[data-action]")) {
    button.hidden = !offered[button.dataset.action];
    button.classList.toggle("primary", button.dataset.action === advised);
  }
  $("#settings").hidden = rights.tenant !== null;
  set($("#letters summary small"), status.stored_dead_letters?.stored ? deadLetters(status) : "");
}

const HISTORY_PARTS = { lag: $("#lag"), throughput: $("#throughput"), events: $("#events") };
let isLoadingHistory = false;

async function loadHistory() {
  if (!shown || isLoadingHistory) return;
  const name = shown;
  isLoadingHistory = true;
  try {
    const recent = await (await ask(`${path()}/history`)).json();
    if (shown === name) showHistory(HISTORY_PARTS, recent);
  } catch {
    // The status stream reports a lost connection or token.
  } finally {
    isLoadingHistory = false;
  }
}

function confirm(question) {
  set($("#question"), question);
  const dialog = $("#confirm");
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}

const QUESTIONS = {
  pause: "Pause this sink? Its target is left unchanged. Materialize keeps the pending changes only as long as it retains history.",
  resume: "Resume this sink from its last commit?",
  restart: "Restart this sink from its last commit?",
  resnapshot: "Take a new snapshot of all of this sink's views? Their rows replace those in the target.",
};

async function act(question, target, body) {
  if (!await confirm(question)) return;
  const answer = $("#answer");
  set(answer, "…");
  const headers = { "idempotency-key": crypto.randomUUID?.() ?? `${Date.now()}-${Math.random()}`, "content-type": "application/json" };
  try {
    const response = await ask(target, { method: "POST", headers, body: JSON.stringify(body) });
    set(answer, (await response.json()).message);
  } catch (error) {
    set(answer, error instanceof Refused ? "The token was rejected." : `Failed: ${error.message}`);
  }
  answer.scrollIntoView({ block: "nearest" });
}

/** Shows a list as a table, or why there is none. */
async function fill(part, target, columns, empty) {
  const place = $("div", part);
  set(place, "…");
  try {
    const rows = await (await ask(target)).json();
    if (!rows.length) return void set(place, empty);
    const table = document.createElement("table");
    const heading = table.createTHead().insertRow();
    for (const name of Object.keys(columns)) {
      const th = document.createElement("th");
      th.scope = "col";
      th.textContent = name;
      heading.append(th);
    }
    const body = table.createTBody();
    for (const entry of rows) {
      const tr = body.insertRow();
      for (const of of Object.values(columns)) tr.insertCell().textContent = of(entry);
    }
    place.replaceChildren(table);
    return rows;
  } catch (error) {
    set(place, error instanceof Refused ? "The token was rejected." : error.message);
  }
}

/** The most keys that a confirmation lists. */
const LISTED_KEYS = 5;

async function letters() {
  const rows = await fill($("#letters"), `${path()}/dead-letters`, {
    Time: (letter) => clock(letter.time),
    View: (letter) => letter.view,
    ...(rights.can_recover && { Key: deadLetterKey }),
    Why: (letter) => `${letter.message} (${letter.category})`,
  }, "None.");
  if (!rows || !rights.can_recover) return;
  const keys = rows.slice(0, LISTED_KEYS).map((letter) => `${letter.view}: ${deadLetterKey(letter)}`);
  if (rows.length > LISTED_KEYS) keys.push(`and ${number(rows.length - LISTED_KEYS)} more`);
  const count = counted(rows.length, "dead letter");
  const actions = element("div", "actions");
  for (const [action, text, question] of [
    ["replay", "Replay all", `Write the rows of ${count} to the target?`],
    ["discard", "Discard all", `Discard ${count} permanently? These changes will not reach the target.`],
  ]) {
    const button = element("button", "", text);
    button.type = "button";
    button.addEventListener("click", async () => {
      const body = { ids: rows.map(({ id }) => id) };
      await act([question, "", ...keys].join("\n"), `${path()}/dead-letters/${action}`, body);
      if (shown) letters();
    });
    actions.append(button);
  }
  $("#letters div").append(actions);
}

async function log() {
  logReader?.abort();
  logReader = new AbortController();
  const { signal } = logReader;
  const pre = $("#log pre");
  pre.replaceChildren();
  try {
    for await (const { name, data } of events(`${API}/logs?follow=true&sink=${encodeURIComponent(shown)}`, signal)) {
      const text = name === "line"
        ? `${clock(data.time)} ${data.level.toUpperCase()} ${data.text}\n`
        : `Lines skipped: ${data}\n`;
      const isAtEnd = pre.scrollTop + pre.clientHeight >= pre.scrollHeight - 20;
      pre.append(text);
      while (pre.childNodes.length > 1000) pre.firstChild.remove();
      if (isAtEnd) pre.scrollTop = pre.scrollHeight;
    }
  } catch (error) {
    if (!signal.aborted) pre.append(`The log stream ended: ${error.message}\n`);
  }
}

// --- Start

$("#filter").addEventListener("input", show);
$("#yes").addEventListener("click", () => $("#confirm").close("yes"));
$("#no").addEventListener("click", () => $("#confirm").close("no"));
$("[data-close]").addEventListener("click", () => $("#detail").close());
$("#detail").addEventListener("close", () => {
  // The event arrives late, so another sink may be open by now.
  if ($("#detail").open) return;
  if (linkedName() === shown) window.history.replaceState(null, "", location.pathname);
  shown = null;
  logReader?.abort();
});
addEventListener("hashchange", followLink);
for (const button of document.querySelectorAll("[data-action]")) {
  const { action } = button.dataset;
  button.addEventListener("click", () => act(QUESTIONS[action], `${path()}/${action}`, action === "resnapshot" ? { views: [] } : undefined));
}
$("#letters").addEventListener("toggle", ({ target }) => { if (target.open) letters(); });
$("#settings").addEventListener("toggle", ({ target }) => {
  if (target.open) fill(target, `${path()}/settings`, {
    Setting: (setting) => setting.name,
    Value: (setting) => setting.value,
    From: (setting) => setting.from,
  }, "None.");
});
$("#log").addEventListener("toggle", ({ target }) => { if (target.open) log(); else logReader?.abort(); });

function login(wasRefused) {
  $("#refused").hidden = !wasRefused;
  const dialog = $("#login");
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      sessionStorage.setItem("token", $("#token").value);
      resolve();
    }, { once: true });
  });
}

for (;;) {
  try {
    rights = await (await ask(`${API}/token`)).json();
    earlierLags = await (await ask(`${API}/lag`)).json();
    for await (const { data } of events(`${API}/events`)) {
      take(data);
    }
  } catch (error) {
    if (error instanceof Refused) {
      await login(sessionStorage.getItem("token") !== null);
      continue;
    }
  }
  setOutdated(true);
  await new Promise((resolve) => setTimeout(resolve, 1000));
}
