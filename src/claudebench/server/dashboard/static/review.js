// The page Review: approves the open change, sends its comments, and adds what only this browser knows to the list.

import { call, isConfirmed, showError } from "./calls.js";
import { refresh } from "./live.js";
import { fillTemplate, showComments } from "./review-comments.js";
import { change } from "./review-diff.js";
import "./review-keys.js";
import { countDrafts, editNotes, forgetOldNotes, readNotes } from "./review-storage.js";
import { setText } from "./times.js";

const REACTION_MS = 500;
const dialog = document.getElementById("rejection");
const form = dialog.querySelector("form");
const countNoun = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const approvedBefore = sessionStorage.getItem("approved"); // the name of the change whose approval has opened this page

let hasSeenDiff = false;
let isDeciding = false;
// Another site can open this page between the clicks of a double-click, so a click needs an earlier sign of the user.
let isAttended = Boolean(approvedBefore);
let listedDrafts = []; // the drafts that the dialog shows

const mayApprove = () => hasSeenDiff && !isDeciding && Boolean(document.getElementById("diff-view"));

// Shows the state that the server does not know. Each live update removes it.
function showLocalState() {
  for (const label of document.querySelectorAll("[data-drafts-of]")) {
    const count = countDrafts(label.dataset.draftsOf);
    setText(label, count ? countNoun(count, "draft") : "");
  }
  const count = countDrafts(change.key);
  const approveButton = document.getElementById("approve");
  approveButton?.setAttribute("aria-disabled", !mayApprove());
  approveButton?.classList.toggle("primary", !count);
  const rejectButton = document.getElementById("request-changes");
  rejectButton?.classList.toggle("primary", count > 0);
  if (rejectButton) setText(rejectButton, count ? `Send ${countNoun(count, "comment")}` : "Request changes");
}

// Sends a decision on the revision that this page shows. Returns whether the server has accepted it.
async function decide(command, params, button) {
  if (isDeciding) return false;
  isDeciding = true;
  const place = button.getBoundingClientRect();
  try {
    await call(command, change.workspace, { id: change.id, digest: change.digest, ...params });
    return true;
  } catch (error) {
    showError(error.message, button, place);
    return false;
  } finally {
    isDeciding = false;
  }
}

async function approve(button) {
  const count = countDrafts(change.key);
  const unsent = count ? `You have ${countNoun(count, "unsent comment")}, which the agent will not get.` : "";
  const doubts = [unsent, document.getElementById("diff-cut")?.textContent].filter(Boolean);
  if (doubts.length && !(await isConfirmed(doubts.join(" "), "Approve anyway"))) return;
  if (!(await decide("change.approve", {}, button))) return;
  sessionStorage.setItem("approved", change.name);
  location.assign(button.dataset.next);
}

function openRejection() {
  const { drafts, reason } = readNotes(change.key);
  listedDrafts = drafts.toSorted((one, other) => one.path.localeCompare(other.path) || one.line - other.line);
  dialog.querySelector("ol").replaceChildren(...listedDrafts.map((draft) => fillTemplate("listed-draft", draft)));
  form.elements.reason.value = reason;
  form.elements.reason.required = !drafts.length;
  dialog.showModal();
}

async function reject() {
  const comments = listedDrafts.map(({ path, line, side, code, text }) => ({ path, line, side, code, text }));
  const reason = form.elements.reason.value.trim();
  if (!(await decide("change.reject", { reason, comments }, form.querySelector(".primary")))) return;
  const isSent = (draft) => listedDrafts.some(({ id, text }) => id === draft.id && text === draft.text);
  editNotes(change.key, (notes) => {
    notes.drafts = notes.drafts.filter((draft) => !isSent(draft));
    notes.reason = "";
  });
  dialog.close();
  await refresh();
  showComments();
  scrollTo(0, 0); // the top of the page states who will revise the change
  document.getElementById("next-change")?.focus();
}

function toggleList() {
  sessionStorage.setItem("hidesList", document.body.classList.toggle("hides-list"));
}

// Each change is a page of its own. The list stays as the user has left it, unless the open change would be out of sight.
function restoreList() {
  const link = document.querySelector(".entries [aria-current]");
  if (!link || !document.querySelector(".pane").checkVisibility()) return;
  history.replaceState(null, "", link.href); // a reload opens this change, even if the server has chosen it
  document.body.classList.toggle("hides-list", sessionStorage.getItem("hidesList") === "true");
  const list = link.closest(".entries");
  const top = Number(sessionStorage.getItem("listTop"));
  const isInSight = link.offsetTop >= top && link.offsetTop + link.offsetHeight <= top + list.clientHeight;
  list.scrollTop = isInSight ? top : link.offsetTop - list.clientHeight / 2;
  addEventListener("pagehide", () => sessionStorage.setItem("listTop", list.scrollTop));
}

addEventListener("click", (event) => {
  const button = event.target.closest("button");
  const isDeliberate = event.detail === 0 || (event.detail === 1 && isAttended); // 0: a key has pressed it
  if (button?.id === "approve" && isDeliberate && mayApprove()) approve(button);
  if (button?.id === "request-changes") openRejection();
  if (button?.id === "toggle-list") toggleList();
});
addEventListener("pointermove", () => (isAttended = true));
addEventListener("pointerdown", (event) => (isAttended ||= event.pointerType !== "mouse"));
addEventListener("keydown", (event) => {
  if (event.repeat && event.key === "Enter" && event.target.matches("button, a")) event.preventDefault();
});
addEventListener("called", ({ target }) => {
  if (target.dataset.mergeUrl) location.assign(target.dataset.mergeUrl);
  else scrollTo(0, 0);
});
addEventListener("diffshown", () => {
  // An earlier click was meant for the previous change, whose button was in the same place.
  setTimeout(() => {
    hasSeenDiff = true;
    showLocalState();
  }, REACTION_MS);
});
form.addEventListener("input", () => editNotes(change.key, (notes) => (notes.reason = form.elements.reason.value)));
form.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
});
form.addEventListener("submit", (event) => {
  event.preventDefault();
  reject();
});
addEventListener("notes", showLocalState);
addEventListener("storage", showLocalState);
document.addEventListener("refreshed", showLocalState);

forgetOldNotes();
showLocalState();
sessionStorage.removeItem("approved");
if (approvedBefore) setText(document.getElementById("toast"), `Approved ${approvedBefore}`);
restoreList();
