// The page Review: approves the open change, sends its comments, and adds what only this browser knows to the list.

import { call, isConfirmed, showError } from "./calls.js";
import { refresh } from "./live.js";
import { fillTemplate, showComments } from "./review-comments.js";
import { change } from "./review-diff.js";
import "./review-keys.js";
import { countDrafts, editNotes, forgetOldNotes, readNotes } from "./review-storage.js";
import { setText } from "./times.js";

const REACTION_MS = 500;
const CONFIRMATIONS = {
  "change.approve": ({ name }) => `You approved ${name}.`,
  "change.reject": ({ name }) => `You sent ${name} back to its agent.`,
  // The other diffs lose its lines only after the next check.
  "change.drop": ({ name, onlyCloses }) => onlyCloses
    ? `You closed ${name}.`
    : `You dropped ${name}. Its lines are left out of merges, even if a diff still has them as context.`,
};
const dialog = document.getElementById("rejection");
const form = dialog.querySelector("form");
const countNoun = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
// The decision that has opened this page: its `command`, its `change`, and the `url` of that change.
const lastDecision = JSON.parse(sessionStorage.getItem("lastDecision"));

let hasSeenDiff = false;
let isDeciding = false;
// Another site can open this page between the clicks of a double-click, so a click needs an earlier sign of the user.
let isAttended = Boolean(lastDecision);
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
  if (rejectButton) setText(rejectButton, count ? `Send ${countNoun(count, "comment")}…` : "Request changes");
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
  if (await decide("change.approve", {}, button)) advance("change.approve");
}

// Opens the next change, whose page confirms the decision.
function advance(command) {
  sessionStorage.setItem("lastDecision", JSON.stringify({ command, change, url: location.href }));
  location.assign(document.getElementById("open-change").dataset.next);
}

// Opens the next change, unless this page reports that nothing is running to act on the decision.
async function advanceUnlessStalled(command) {
  refresh(); // its promise also resolves if a later request replaces it, so only the event shows a current page
  await new Promise((resolve) => document.addEventListener("refreshed", resolve, { once: true }));
  if (!document.querySelector("[data-stalled]")) return advance(command);
  showComments();
  scrollTo(0, 0);
  document.getElementById("next-change")?.focus();
}

function showLastDecision() {
  const notice = document.getElementById("last-decision");
  notice.hidden = false;
  notice.querySelector("span").textContent = CONFIRMATIONS[lastDecision.command](lastDecision.change);
  if (lastDecision.command !== "change.approve") notice.querySelector("button").remove();
}

async function undoApproval(button) {
  const { workspace, id, digest } = lastDecision.change;
  try {
    await call("change.approve", workspace, { id, digest, approved: false });
    location.assign(lastDecision.url);
  } catch (error) {
    showError(error.message, button, button.getBoundingClientRect());
  }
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
  await advanceUnlessStalled("change.reject");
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
  if (button?.id === "undo-approval") undoApproval(button);
  if (button?.id === "toggle-list") toggleList();
});
addEventListener("pointermove", () => (isAttended = true));
addEventListener("pointerdown", (event) => (isAttended ||= event.pointerType !== "mouse"));
addEventListener("keydown", (event) => {
  if (event.repeat && event.key === "Enter" && event.target.matches("button, a")) event.preventDefault();
});
addEventListener("called", ({ target }) => {
  if (target.dataset.mergeUrl) location.assign(target.dataset.mergeUrl);
  else if (target.dataset.call === "change.drop") advanceUnlessStalled("change.drop");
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
sessionStorage.removeItem("lastDecision");
if (lastDecision) showLastDecision();
restoreList();
