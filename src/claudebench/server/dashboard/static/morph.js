// Changes an element into another one, and keeps the nodes that both have, with their focus, typed text and open menus.

import { isInUse } from "./in-use.js";

const REACTION_MS = 500;
const changes = new WeakMap(); // when an update has added, moved or changed a button, and where it was before
let rows; // the items of all lists by id: they keep their selection and focus when they move to another list
let hasPostponed = false;
let clicked = null; // the control of the last click
let hasPointed = false; // whether the user has moved the pointer on this page, or touched it

addEventListener("pointermove", () => (hasPointed = true));
addEventListener("pointerdown", (event) => (hasPointed ||= event.pointerType !== "mouse")); // a finger may not move
addEventListener("click", ignoreEarlyClick, { capture: true });

// Makes `from` equal to `to`. Returns whether some changes were postponed, because their list is in use.
export function morph(from, to) {
  const focused = document.activeElement;
  const item = focused.closest("[id][tabindex]");
  const before = findButtons();
  hasPostponed = false;
  rows = new Map([...from.querySelectorAll("li[id], tr[id]")].map((row) => [row.id, row]));
  change(from, to);
  rows.clear();
  for (const [button, place] of findButtons()) noteChange(button, place, before.get(button));
  if (focused !== document.activeElement) (focused.isConnected ? focused : item)?.focus({ preventScroll: true });
  return hasPostponed;
}

// Returns the buttons that run a command at once, with what they do and where they are.
function findButtons() {
  const buttons = [...document.querySelectorAll("main button[data-call]:not([data-confirm])")];
  const place = (button) => ({ command: button.dataset.call + button.dataset.params, box: button.getBoundingClientRect() });
  return new Map(buttons.map((button) => [button, place(button)]));
}

// Records when an update has added, moved or changed a button, for `ignoreEarlyClick`.
function noteChange(button, { command, box }, previous) {
  const isSame = command === previous?.command;
  if (isSame && box.x === previous.box.x && box.y === previous.box.y) return;
  let from = null; // where the user last saw this button; a new button has no such place
  if (isSame) {
    const lastChange = changes.get(button);
    from = isRecent(lastChange) ? lastChange.from : previous.box;
  }
  changes.set(button, { at: Date.now(), from });
}

const isRecent = (change) => Date.now() - change?.at < REACTION_MS;
const isInside = ({ clientX: x, clientY: y }, box) => x >= box.left && x <= box.right && y >= box.top && y <= box.bottom;

// Cancels three kinds of clicks that were probably meant for something else:
// - a click on a button that was not under the pointer half a second ago;
// - the second half of a double-click, on something that the first half has opened, such as a dialog;
// - a click on a command before the pointer has moved on this page, because another site can open the page between
//   the clicks of a double-click.
function ignoreEarlyClick(event) {
  if (event.detail === 0) return; // a key has pressed it
  const change = changes.get(event.target.closest("button"));
  const isNew = isRecent(change) && !(change.from && isInside(event, change.from));
  const control = event.target.closest("a, button, label, summary") ?? event.target;
  const isSecond = event.detail > 1 && control !== clicked;
  clicked = control;
  const isUnmoved = !hasPointed && event.target.closest("[data-call]");
  if (!isNew && !isSecond && !isUnmoved) return;
  event.preventDefault();
  event.stopImmediatePropagation();
}

const idOf = (node) => node.getAttribute?.("id"); // in a form with a field `id`, `form.id` is that field

// Returns what two versions of a node have in common: the id, the heading of a section, or the command of a button.
function keyOf(node) {
  if (idOf(node)) return `#${idOf(node)}`;
  return [node.nodeName, node.dataset?.call, node.getAttribute?.("aria-labelledby")].join();
}

function change(from, to) {
  if (from.isEqualNode(to)) return;
  if (keyOf(from) !== keyOf(to)) return from.replaceWith(to.cloneNode(true));
  if (from.nodeType !== Node.ELEMENT_NODE) {
    from.nodeValue = to.nodeValue;
    return;
  }
  if (from.hasAttribute("data-keep") || to.hasAttribute("data-late")) return; // the server had nothing newer in time
  changeAttributes(from, to);
  if (from.matches("ol, ul, tbody")) keepPlaces(from, to);
  changeChildren(from, to);
}

function changeAttributes(from, to) {
  let preserved = [];
  if (from.matches("details, dialog")) preserved = ["open"]; // only the user opens and closes these
  else if (from.ariaBusy) preserved = ["disabled", "aria-busy"]; // a button stays disabled while its command runs
  const isKept = (name) => preserved.includes(name);
  for (const { name } of [...from.attributes]) if (!to.hasAttribute(name) && !isKept(name)) from.removeAttribute(name);
  for (const { name, value } of to.attributes) {
    if (from.getAttribute(name) !== value && !isKept(name)) from.setAttribute(name, value);
  }
}

// Makes the children of `from` equal to the children of `to`. The cursor `next` walks through the old children, and removes
// those that are no longer needed. Each wanted node is then updated in place, moved here by its id, or created.
function changeChildren(from, to) {
  const known = new Map([...from.children].filter(idOf).map((child) => [idOf(child), child]));
  const missing = [...to.childNodes].map(keyOf); // the keys of the new nodes that are not in place yet
  let next = from.firstChild;
  const removeNext = () => {
    const after = next.nextSibling;
    next.remove();
    next = after;
  };
  for (const wanted of to.childNodes) {
    const same = rows.get(idOf(wanted)) ?? known.get(idOf(wanted));
    const isSpace = () => next.nodeType === Node.TEXT_NODE && wanted.nodeType !== Node.TEXT_NODE;
    while (next && next !== same && (isSpace() || !missing.includes(keyOf(next)))) removeNext();
    const key = missing.shift();
    const isInPlace = same ? same === next : next && keyOf(next) === key;
    if (isInPlace) {
      const current = next;
      next = next.nextSibling;
      change(current, wanted);
    } else if (same) {
      from.insertBefore(same, next);
      change(same, wanted);
    } else {
      const added = wanted.cloneNode(false);
      if (wanted.hasChildNodes()) changeChildren(added, wanted);
      from.insertBefore(added, next);
    }
  }
  while (next) removeNext();
}

// While a list is in use, its items keep their places: new ones come last, and those that have gone stay without their
// buttons. The item with the focus always stays.
function keepPlaces(list, wanted) {
  const next = new Map([...wanted.children].map((item) => [item.id, item]));
  const isMoved = ({ id }) => !next.has(id) && wanted.ownerDocument.getElementById(id); // to another list
  const items = [...list.children].filter((item) => !isMoved(item));
  if (!items.every((item) => item.id)) return;
  const focused = items.find((item) => item.matches(":focus-visible, :has(:focus-visible)"));
  if (isInUse(list) && String(items.map((item) => item.id)) !== String([...next.keys()])) {
    hasPostponed = true;
    const added = [...next.values()].filter(({ id }) => !items.some((item) => item.id === id));
    wanted.replaceChildren(...items.map((item) => next.get(item.id) ?? withoutButtons(item)), ...added);
  } else if (focused && !next.has(focused.id)) {
    wanted.insertBefore(withoutButtons(focused), wanted.children[items.indexOf(focused)] ?? null);
  }
}

// Buttons name their effect in `data-done`.
addEventListener("called", ({ target }) => {
  const item = target.closest("li[id], tr[id]");
  if (item) item.dataset.done = target.dataset.done ?? "Done";
});

function withoutButtons(item) {
  const copy = item.cloneNode(true);
  copy.classList.add("is-done");
  const actions = copy.querySelector(".ask-act");
  if (actions) actions.textContent = item.dataset.done ?? "No longer waits";
  for (const control of copy.querySelectorAll("button, input")) control.remove();
  return copy;
}
