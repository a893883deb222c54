// Keeps the page equal to what the server would show now.

import { reportNewItems } from "./alerts.js";
import { showConnection, showCount } from "./connection.js";
import { untilIdle } from "./in-use.js";
import { morph } from "./morph.js";
import { followUpdates } from "./stream.js";
import { passedSince, writeDurations, writeTimes } from "./times.js";

const LOST_AFTER_MS = 3000;
const REFRESH_EVERY_MS = 10_000; // ages and measurements change without an event
const PROGRESS_EVERY_MS = 1500; // so does a running program's log
const ANSWER_WITHIN_MS = 15_000;
const PAUSE_MIN_MS = 500;
const PAUSE_MAX_MS = 5000;
const PAUSE_FACTOR = 10; // a page takes at most a tenth of the server's time

const workspace = decodeURIComponent(location.pathname.match(/^\/w\/([^/]+)/)?.[1] ?? "");
const main = document.querySelector("main");
const pauseButton = document.querySelector('[data-do="pause"]');

let isPaused = false;
let isLost = false;
let repliedAt = Date.now(); // when the server and its store last replied
let clockOffset = 0; // how far the server's clock is ahead
let currentAt = repliedAt; // when the page was last known to be equal to the server's version
let problem = { error: "server" };
let written = null; // the number of events that were ever written to the page's workspaces
let writtenAtPause = 0;
let isChanged = true; // whether the server may have a newer page: at first, what has happened while this one was loaded
let isRefreshing = false;
let refreshedAt = repliedAt;
let request = null; // the AbortController of the running page request
let tookMs = 0; // the duration of the last page request

writeTimes(main, Date.now());
const stream = connect();
setInterval(tick, 1000);
document.addEventListener("visibilitychange", () => {
  repliedAt = Date.now(); // a hidden page may have received nothing
  tick();
});
pauseButton.addEventListener("click", pauseOrResume);
addEventListener("click", (event) => {
  if (event.target.closest('[data-do="reconnect"]')) stream.open();
});

// Subscribes to `/updates`, through a worker that all tabs share if the browser supports one.
function connect() {
  if (!window.SharedWorker) {
    const stream = followUpdates((update) => receive({ ...update, isLast: true }));
    document.addEventListener("visibilitychange", () => (document.hidden ? stream.close() : stream.open()));
    return stream;
  }
  const { port } = new SharedWorker(new URL("updates-worker.js", import.meta.url), { type: "module" });
  port.onmessage = ({ data }) => receive(data);
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden) port.postMessage("visible");
  });
  // Messages to a frozen page would fill the memory.
  for (const type of ["freeze", "pagehide"]) addEventListener(type, () => port.postMessage("closed"), { capture: true });
  for (const type of ["resume", "pageshow"]) addEventListener(type, () => port.postMessage("visible"), { capture: true });
  return { open: () => port.postMessage("retry") };
}

// Handles one line of `/updates`: records that the server is alive, and refreshes the page if something has changed.
function receive(update) {
  if (update.error) {
    problem = update;
    return;
  }
  const isFirst = written === null;
  repliedAt = Date.now();
  clockOffset = update.now - repliedAt;
  if (isPaused) isLost = false;
  if (!isLost) problem = { error: "server" };
  else if (!request) isChanged = true;
  if (update.written) countEvents(update.written);
  if (!isChanged && !request) currentAt = repliedAt;
  if (update.attention) showAttention(update.attention, update.isLast);
  if (isFirst) tick();
  else refreshWhileChanged();
}

function countEvents(counts) {
  const count = workspace ? (counts[workspace] ?? 0) : Object.values(counts).reduce((sum, events) => sum + events, 0);
  if (written !== null && count !== written) isChanged = true;
  written = count;
}

function showAttention(items, isLast) {
  const itemsOfPage = items.filter((item) => !workspace || !item.workspace || item.workspace === workspace);
  if (document.hidden) showCount(itemsOfPage.filter((item) => item.kind !== "notice").length);
  if (isLast) reportNewItems(items.filter((item) => item.kind !== "quiet"));
}

function pauseOrResume() {
  isPaused = !isPaused;
  writtenAtPause = written;
  isChanged = true;
  request?.abort();
  pauseButton.setAttribute("aria-pressed", isPaused);
  tick();
}

// Runs every second: detects a lost connection, updates the durations and the status, and refreshes an old page.
function tick() {
  if (passedSince(repliedAt) > LOST_AFTER_MS) isLost = true;
  const intervalMs = main.querySelector("[data-in-progress]") ? PROGRESS_EVERY_MS : REFRESH_EVERY_MS;
  if (passedSince(refreshedAt) > intervalMs) isChanged = true;
  if (!isLost && !isPaused && !document.hidden) writeDurations(main, Date.now() + clockOffset);
  if (written === null && !isLost) return; // still connecting
  const waiting = Math.max(0, written - writtenAtPause);
  let state = "live";
  if (isLost) state = "lost";
  else if (isPaused) state = "paused";
  showConnection(state, { ...problem, currentAt, waiting });
  refreshWhileChanged();
}

async function refreshWhileChanged() {
  if (isRefreshing) return;
  isRefreshing = true;
  try {
    while (isChanged && !isPaused && !document.hidden && passedSince(repliedAt) < LOST_AFTER_MS) {
      await refresh({ mayWait: true });
      const pause = Math.min(Math.max(tookMs * PAUSE_FACTOR, PAUSE_MIN_MS), PAUSE_MAX_MS);
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  } finally {
    isRefreshing = false;
  }
}

// Requests the page again and replaces the elements that differ. If this is called again meanwhile, only the last call
// has an effect. With `mayWait`, the new page appears when nobody is clicking or selecting text.
export async function refresh({ mayWait = false } = {}) {
  request?.abort();
  const controller = new AbortController();
  request = controller;
  const requestedAt = Date.now();
  isChanged = false;
  const late = AbortSignal.timeout(ANSWER_WITHIN_MS);
  // `page` is a Document, or the name of the error: "server", "page" or "access".
  let page = await requestPage(AbortSignal.any([controller.signal, late])).catch(() => (late.aborted ? "page" : "server"));
  tookMs = Date.now() - requestedAt;
  if (mayWait) await untilIdle();
  if (passedSince(repliedAt) > LOST_AFTER_MS) page = "server"; // it has gone meanwhile, so this page is old
  if (controller !== request) return;
  request = null;
  if (page instanceof Document && !controller.signal.aborted) return show(page, requestedAt);
  isChanged = true;
  if (page === "server" || controller.signal.aborted) return; // the stream ends, too, or the page was paused
  problem = { error: page };
  isLost = true;
}

// Returns the page, or why there is none.
async function requestPage(signal) {
  const url = document.querySelector("[data-refresh]")?.dataset.refresh || location.href;
  const reply = await fetch(url, { headers: { accept: "text/html" }, signal });
  if (reply.status === 401) return "access";
  const page = new DOMParser().parseFromString(await reply.text(), "text/html");
  return reply.status < 500 && page.querySelector("main") ? page : "page";
}

function hasUnsentInput() {
  const isBox = (field) => field.type === "checkbox"; // its value is not what the user changes
  const isChanged = (field) => (isBox(field) ? field.checked !== field.defaultChecked : field.value !== field.defaultValue);
  const fields = [...document.querySelectorAll(":is(main, dialog[open]) :is(input, textarea)")];
  return document.activeElement.matches("input, select, textarea") || fields.some(isChanged);
}

function show(page, requestedAt) {
  const version = (root) => root.querySelector("link[rel=stylesheet]").getAttribute("href") + root.body.dataset.role;
  const isOld = version(page) !== version(document); // after an upgrade, or the end of the session
  const mayReload = !page.querySelector("[data-no-reload]"); // a reload would replace the revision under review
  if (isOld && mayReload && !hasUnsentInput()) return location.reload();
  document.title = page.title;
  writeTimes(page, Date.now() + clockOffset);
  isChanged = morph(main, page.querySelector("main")) || isChanged;
  for (const list of [".rail ul", ".scope ul"]) {
    const shown = document.querySelector(list);
    const next = page.querySelector(list);
    if (shown && next) morph(shown, next);
  }
  refreshedAt = requestedAt;
  currentAt = requestedAt;
  writtenAtPause = written;
  if (isLost) {
    isLost = false;
    tick();
  }
  document.dispatchEvent(new CustomEvent("refreshed", { detail: page }));
}
