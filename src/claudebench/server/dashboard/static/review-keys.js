// The keys of the page Review. `review/keys.html` lists them.

import { addShortcuts } from "./keys.js";
import { commentOn, focusLine } from "./review-comments.js";
import { diff, goToFile } from "./review-diff.js";

const LINES = ".file-body:not([hidden]) .ln:not(.twin)";
const find = (selector) => document.querySelector(selector);
const findAll = (selector) => [...document.querySelectorAll(selector)];
const visibleTop = () => find(".decide").getBoundingClientRect().bottom;
const isBelowTop = (element) => element.getBoundingClientRect().bottom > visibleTop();

// Returns the focused element of the diff, unless the user has scrolled away from it.
function findCursor() {
  const focused = document.activeElement;
  const isInView = diff?.contains(focused) && isBelowTop(focused) && focused.getBoundingClientRect().top < innerHeight;
  return isInView ? focused : null;
}

const findCurrentFile = () => findCursor()?.closest(".file") ?? findAll(".file").find(isBelowTop);

function findFirstVisibleLine() {
  // Measuring each line would lay out all the chunks that the browser has skipped.
  const chunk = findAll(".file-body:not([hidden]) .chunk").find(isBelowTop);
  return chunk && [...chunk.querySelectorAll(LINES)].find(isBelowTop);
}

function moveToLine(step) {
  const cursor = findCursor();
  const lines = step > 0 ? findAll(LINES) : findAll(LINES).reverse();
  const direction = step > 0 ? Node.DOCUMENT_POSITION_FOLLOWING : Node.DOCUMENT_POSITION_PRECEDING;
  const next = cursor ? lines.find((line) => cursor.compareDocumentPosition(line) & direction) : findFirstVisibleLine();
  if (next) focusLine(next);
}

function moveToFile(step) {
  const files = findAll(".file");
  const current = findCurrentFile();
  if (!current) return;
  const isReached = findCursor()?.closest(".file") || current.getBoundingClientRect().top <= visibleTop();
  const next = isReached ? files[files.indexOf(current) + step] : current;
  if (next) goToFile(next);
}

function moveToChange(step) {
  const links = findAll(".entries a");
  links[links.findIndex((link) => link.ariaCurrent) + step]?.click();
}

function commentAtCursor() {
  if (!findCursor()?.matches(".ln")) moveToLine(1);
  if (document.activeElement.matches(".ln")) commentOn(document.activeElement);
}

addShortcuts({
  "j": () => moveToLine(1),
  "k": () => moveToLine(-1),
  "n": () => moveToFile(1),
  "p": () => moveToFile(-1),
  "J": () => moveToChange(1),
  "K": () => moveToChange(-1),
  "c": commentAtCursor,
  "v": () => findCurrentFile()?.querySelector(".viewed input").click(),
  "s": () => find("[data-layout][aria-pressed=false]")?.click(),
  "l": () => find("#toggle-list")?.click(),
  "w": () => find("[data-scope][aria-pressed=false]")?.click(),
  "r": () => find("#request-changes")?.click(),
  "d": () => find('[data-call="change.drop"]')?.click(),
  // These two only take the focus, so that a stray or held key decides nothing.
  "a": () => find("#approve, #show-latest, #next-change")?.focus({ preventScroll: true }),
  "m": () => findAll("[data-merge-url]").findLast((button) => button.checkVisibility())?.focus(),
});

// The arrows and Enter also work when the single keys are switched off.
diff?.addEventListener("keydown", (event) => {
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey || event.shiftKey;
  if (hasModifier || !event.target.matches(".ln, .file-name")) return;
  if (event.key === "ArrowDown") moveToLine(1);
  else if (event.key === "ArrowUp") moveToLine(-1);
  else if (event.key === "Enter" && event.target.matches(".ln")) commentOn(event.target);
  else return;
  event.preventDefault();
});
