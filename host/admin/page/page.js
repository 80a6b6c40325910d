// The page of a process: its sinks, live, and what can be done with them. Texts of components and
// servers are only ever set as text, never as HTML.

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
/** The names of the sinks that have dead letters. */
let withDeadLetters = new Set();
/** The lag of each sink before this page connected. */
let earlierLags = {};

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

function duration(ms) {
  if (ms === null || ms === undefined) return "–";
  const seconds = Math.abs(ms) / 1000;
  const [amount, unit] = seconds < 60 ? [seconds.toFixed(1), "s"]
    : seconds < 3600 ? [Math.floor(seconds / 60), "min"]
    : seconds < 172800 ? [Math.floor(seconds / 3600), "h"]
    : [Math.floor(seconds / 86400), "days"];
  return `${ms < 0 ? "−" : ""}${amount} ${unit}`;
}

const number = (value) => Math.round(value).toLocaleString("en");

function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  while (value >= 1024 && at < units.length - 1) { value /= 1024; at += 1; }
  return `${at ? value.toFixed(1) : value} ${units[at]}`;
}

function history(status) {
  if (status.is_history_held) return "held";
  if (status.history_left_ms === null) return "–";
  return status.history_left_ms < 0 ? "gone" : duration(status.history_left_ms);
}

function gap(last) {
  if (!last) return "none";
  const rows = `${number(last.rows)} ${last.rows === 1 ? "row" : "rows"}`;
  const until = new Date(last.upper).toLocaleString();
  return `${duration(last.upper - last.lower)} until ${until} (${last.cause}); a ${last.resync ? "resync" : "snapshot"} wrote ${rows}`;
}

function look(status) {
  if (status.stuck) return "bad";
  if (withDeadLetters.has(`${status.tenant}/${status.sink}`)) return "warn";
  if (status.is_ready) return "good";
  return ["paused", "standing-by"].includes(status.state) ? "quiet" : "busy";
}

function loaded({ snapshot_ratio: ratio, snapshot_left_ms: left }) {
  if (typeof ratio !== "number") return "";
  return `, ${Math.floor(ratio * 100)}%${left === null ? "" : `, ${duration(left)} left`}`;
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
  const name = document.createElement("button");
  name.type = "button";
  name.className = "name";
  name.textContent = sink.name;
  name.addEventListener("click", () => open(sink.name));
  const why = document.createElement("small");
  cell().append(name, why);
  const state = document.createElement("span");
  state.className = "state";
  cell().append(state);
  const behind = cell();
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  svg.setAttribute("viewBox", `0 0 ${POINTS - 1} 20`);
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
  svg.append(path);
  cell("wide").append(svg);
  return { tr, why, state, behind, path, rate: cell("number"), left: cell("wide") };
}

function set(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

function draw(sink) {
  const { status, parts } = sink;
  const isFailure = ["failed", "failing"].includes(status.stuck?.code);
  const warning = withDeadLetters.has(sink.name) ? "Has dead letters: some rows did not reach the target." : "";
  set(parts.why, (isFailure && status.last_error?.text) || (status.stuck?.text ?? warning));
  const hasOther = status.stuck && status.stuck.code !== status.state;
  set(parts.state, hasOther ? `${status.state}: ${status.stuck.code}` : status.state + loaded(status));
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
    let sink = sinks.get(name);
    if (!sink) {
      sink = { name, lags: earlierLags[name] ?? [], rate: 0, at: now, drawn: -STEP, changes: status.changes_committed };
      sink.parts = row(sink);
      sinks.set(name, sink);
    }
    if (now > sink.at) {
      const rate = ((status.changes_committed - sink.changes) * 1000) / (now - sink.at);
      sink.rate = Math.max(0, sink.rate * 0.5 + rate * 0.5);
    }
    Object.assign(sink, { status, at: now, changes: status.changes_committed });
    if (now - sink.drawn >= STEP) {
      sink.drawn = now;
      if (status.lag_ms !== null) sink.lags.push(status.lag_ms);
      if (sink.lags.length > POINTS) sink.lags.shift();
    }
  }
  for (const [name, sink] of sinks) {
    if (!there.has(name)) { sink.parts.tr.remove(); sinks.delete(name); }
  }
  show();
}

function show() {
  const wanted = $("#filter").value.trim().toLowerCase();
  const fits = ({ name, status }) => [name, status.state, status.component, ...status.objects]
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
  const stuck = all.filter(({ status }) => status.stuck).length;
  const ready = all.filter(({ status }) => status.is_ready).length;
  const warned = withDeadLetters.size ? `, ${withDeadLetters.size} with dead letters` : "";
  set($("#summary"), `${ready} of ${all.length} up to date${stuck ? `, ${stuck} stuck` : ""}${warned}`);
  $("#sinks").hidden = !order.length;
  $("#nothing").hidden = order.length > 0;
  if (shown) detail();
}

// --- One sink

const path = () => `${API}/sinks/${shown.split("/").map(encodeURIComponent).join("/")}`;

function open(name) {
  shown = name;
  set($("#detail-name"), name);
  set($("#answer"), "");
  for (const part of document.querySelectorAll("#detail details")) part.open = false;
  detail();
  $("#detail").showModal();
}

function detail() {
  const sink = sinks.get(shown);
  if (!sink) return void $("#detail").close();
  const { status } = sink;
  const trouble = $("#trouble");
  const error = status.last_error && `${duration(status.last_error.ago_ms)} ago: ${status.last_error.text} (${status.last_error.code})`;
  trouble.hidden = !status.stuck;
  set(trouble, [status.stuck?.text, status.stuck && error].filter(Boolean).join("\n"));
  const facts = {
    State: `${status.state} for ${duration(status.state_for_ms)}${loaded(status)}`,
    Component: [status.component, status.guarantee].filter(Boolean).join(", ") || "–",
    Reads: status.objects.join(", ") || "–",
    Behind: duration(status.lag_ms),
    "Last commit": status.last_commit_ago_ms === null ? "–" : `${duration(status.last_commit_ago_ms)} ago`,
    "History left": history(status),
    "Last gap": gap(status.last_gap),
    "Changes committed": `${number(status.changes_committed)} in ${number(status.commits)} ${status.commits === 1 ? "commit" : "commits"}`,
    "Buffered changes": `${bytes(status.memory_bytes)} in memory, ${bytes(status.disk_bytes)} on disk`,
    Retries: number(status.retries),
    "Rejected since start": number(status.dead_letters),
    "Last error": error ?? "none",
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
  for (const button of document.querySelectorAll("[data-action]")) {
    const { action } = button.dataset;
    button.hidden = action === "resume" ? !isPaused : isPaused && action !== "resnapshot";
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
  replay: "Write the rows of all dead letters to the target?",
  discard: "Discard all dead letters permanently?",
};

async function act(action, target, body) {
  if (!await confirm(QUESTIONS[action])) return;
  const answer = $("#answer");
  set(answer, "…");
  const headers = { "idempotency-key": crypto.randomUUID?.() ?? `${Date.now()}-${Math.random()}`, "content-type": "application/json" };
  try {
    const response = await ask(target, { method: "POST", headers, body: JSON.stringify(body) });
    set(answer, (await response.json()).message);
  } catch (error) {
    set(answer, error instanceof Refused ? "The token was rejected." : `Failed: ${error.message}`);
  }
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

async function letters() {
  const rows = await fill($("#letters"), `${path()}/dead-letters`, {
    Time: (letter) => new Date(letter.time).toLocaleString(),
    View: (letter) => letter.view,
    Why: (letter) => `${letter.message} (${letter.category})`,
  }, "None.");
  if (!rows) return;
  const actions = document.createElement("div");
  actions.className = "actions";
  for (const [action, text] of [["replay", "Replay all"], ["discard", "Discard all"]]) {
    const button = document.createElement("button");
    button.type = "button";
    button.textContent = text;
    button.addEventListener("click", async () => {
      await act(action, `${path()}/dead-letters/${action}`, { ids: rows.map(({ id }) => id) });
      letters();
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
        ? `${new Date(data.time).toLocaleTimeString()} ${data.level.toUpperCase()} ${data.text}\n`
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
$("#detail").addEventListener("close", () => { shown = null; logReader?.abort(); });
for (const button of document.querySelectorAll("[data-action]")) {
  const { action } = button.dataset;
  button.addEventListener("click", () => act(action, `${path()}/${action}`, action === "resnapshot" ? { views: [] } : undefined));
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
    earlierLags = await (await ask(`${API}/lag`)).json();
    for await (const { data } of events(`${API}/events`)) {
      withDeadLetters = new Set(await (await ask(`${API}/dead-letters`)).json());
      take(data);
    }
  } catch (error) {
    if (error instanceof Refused) {
      await login(sessionStorage.getItem("token") !== null);
      continue;
    }
  }
  set($("#summary"), "The process is not responding. Retrying…");
  await new Promise((resolve) => setTimeout(resolve, 1000));
}
