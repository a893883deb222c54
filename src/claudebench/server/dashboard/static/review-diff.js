// The diff of the open change. It is requested apart from the page, so live updates neither send nor touch it.

import { untilIdle } from "./in-use.js";
import { editNotes, readNotes } from "./review-storage.js";

export const diff = document.getElementById("diff");
// The open change: `key`, `workspace`, `id`, `name`, `revision`, `digest`, `rejectedRevision`, `diffUrl`, `codeMax`.
// It is read once, so that a decision is always about what this page has shown.
export const change = Object.freeze(JSON.parse(diff?.dataset.change ?? "{}"));

const narrow = matchMedia("(max-width: 62rem)");
let request = null; // the AbortController of the latest request

// Returns the URL of the diff. It is compared with the last revision that the user saw, or else the rejected one.
function buildUrl() {
  const { seen, wholeRevision } = readNotes(change.key);
  const known = [change.rejectedRevision, ...Object.keys(seen).map(Number)];
  const since = known.findLast((revision) => revision > 0 && revision < change.revision) ?? 0;
  const url = new URL(change.diffUrl, location.href);
  url.searchParams.set("since", since);
  url.searchParams.set("since_digest", seen[since] ?? "");
  if (wholeRevision === change.revision) url.searchParams.set("whole", "1");
  if (localStorage.getItem("diffLayout") === "split" && !narrow.matches) url.searchParams.set("layout", "split");
  return url;
}

// Requests the diff and shows it. Then sends the event `diffshown`.
async function loadDiff() {
  if (!diff.checkVisibility()) return; // a narrow window shows only the list, so the user is not looking at the change
  request?.abort();
  request = new AbortController();
  const { signal } = request;
  const url = buildUrl();
  const view = await requestView(url, signal);
  if (signal.aborted) return;
  if (view) showDiff(view);
  else diff.replaceChildren(document.getElementById("diff-failure").content.cloneNode(true));
  dispatchEvent(new Event("diffshown"));
  if (view?.hasAttribute("data-plain")) requestAnimationFrame(() => addColours(view, url, signal));
}

// Returns the element with the files, or null after an error.
async function requestView(url, signal) {
  try {
    const reply = await fetch(url, { headers: { accept: "text/html" }, signal });
    const template = document.createElement("template");
    template.innerHTML = await reply.text();
    return template.content.getElementById("diff-view");
  } catch {
    return null;
  }
}

// A long diff first comes without colours. Only the code is replaced, so the focus and the drafts stay.
async function addColours(view, url, signal) {
  const coloured = await requestView(`${url}&colours=1`, signal);
  if (!coloured) return;
  await untilIdle();
  const codes = coloured.querySelectorAll(".ln > code");
  for (const [index, plain] of view.querySelectorAll(".ln > code").entries()) {
    if (plain.textContent === codes[index]?.textContent) plain.replaceWith(codes[index]);
  }
  view.removeAttribute("data-plain");
}

function showDiff(view) {
  const focusedId = diff.contains(document.activeElement) ? document.activeElement.id : "";
  rememberRevision(view);
  const { viewed } = readNotes(change.key);
  for (const file of view.querySelectorAll(".file")) {
    if (!viewed.includes(file.dataset.digest)) continue;
    file.querySelector(".viewed input").checked = true;
    expand(file, false);
  }
  for (const chunk of view.querySelectorAll(".chunk")) chunk.style.setProperty("--rows", chunk.childElementCount);
  diff.replaceChildren(view);
  showViewedCount();
  document.getElementById(focusedId)?.focus({ preventScroll: true });
}

// Records the first look at a revision. A file keeps its digest if an edit has only moved, so its mark is cleared here.
function rememberRevision(view) {
  const revised = [...view.querySelectorAll("[data-interdiff] .file")].map((file) => file.dataset.digest);
  editNotes(change.key, (notes) => {
    if (notes.seen[change.revision] === change.digest) return;
    notes.seen[change.revision] = change.digest;
    notes.viewed = notes.viewed.filter((digest) => !revised.includes(digest));
  });
}

export function expand(file, isExpanded) {
  file.querySelector(".file-name").setAttribute("aria-expanded", isExpanded);
  file.querySelector(".file-body").hidden = !isExpanded;
}

// Collapses or expands a file, and keeps its header in view.
function fold(file, isExpanded) {
  expand(file, isExpanded);
  if (isExpanded) return;
  if (!file.querySelector(".file-head").contains(document.activeElement)) file.querySelector(".file-name").focus();
  file.scrollIntoView({ block: "nearest" });
}

function markViewed(file, isViewed) {
  editNotes(change.key, (notes) => {
    notes.viewed = notes.viewed.filter((digest) => digest !== file.dataset.digest);
    if (isViewed) notes.viewed.push(file.dataset.digest);
  });
  fold(file, !isViewed);
  showViewedCount();
}

function showViewedCount() {
  const count = document.getElementById("viewed-count");
  if (count) count.textContent = diff.querySelectorAll(".viewed :checked").length;
}

function handleClick(event) {
  const control = event.target.closest("button, a");
  if (!control) return;
  const { layout, scope } = control.dataset;
  if (layout) localStorage.setItem("diffLayout", layout);
  if (scope) editNotes(change.key, (notes) => (notes.wholeRevision = scope === "whole" ? change.revision : 0));
  if (layout || scope) loadDiff();
  if (control.matches(".file-name")) fold(control.closest(".file"), control.ariaExpanded === "false");
  if (control.matches(".file-index a")) {
    event.preventDefault();
    control.closest("details").open = false;
    const file = diff.querySelector(control.hash);
    expand(file, true);
    goToFile(file);
  }
}

export function goToFile(file) {
  file.querySelector(".file-name").focus({ preventScroll: true });
  file.scrollIntoView();
}

// In the split view, a selection stays in the column in which it begins.
function limitSelection({ target }) {
  const line = target.closest(".pair > .ln");
  if (line) line.closest(".file").dataset.selecting = line.previousElementSibling ? "new" : "old";
}

if (diff) {
  diff.addEventListener("click", handleClick);
  diff.addEventListener("pointerdown", limitSelection);
  diff.addEventListener("change", ({ target }) => {
    if (target.matches(".viewed input")) markViewed(target.closest(".file"), target.checked);
  });
  narrow.addEventListener("change", () => {
    if (!request || localStorage.getItem("diffLayout") === "split") loadDiff();
  });
  loadDiff();
}
