// Comments on lines. A draft is saved at each keystroke, and stays in this browser until it is sent or deleted.

import { change, diff, expand } from "./review-diff.js";
import { editNotes, readNotes } from "./review-storage.js";

const codeOf = (line) => [...line.firstElementChild.textContent].slice(0, change.codeMax).join("");
const pathOf = (file) => JSON.parse(file.dataset.path);
const mayComment = () => Boolean(document.querySelector("[data-may-comment]"));

export function focusLine(line) {
  line.tabIndex = -1;
  line.focus({ preventScroll: true });
  line.scrollIntoView({ block: "nearest" });
}

// Opens the draft below a line, or a new one.
export function commentOn(line) {
  if (!mayComment()) return;
  const side = line.dataset.new ? "new" : "old";
  const place = { path: pathOf(line.closest(".file")), side, line: Number(line.dataset[side]), code: codeOf(line) };
  const id = JSON.stringify([change.revision, place]);
  let box = [...diff.querySelectorAll(".draft")].find((other) => other.dataset.id === id);
  if (!box) {
    box = createDraftBox({ ...place, id, revision: change.revision, text: "" }, line);
    insertBelow(line, box);
  }
  box.querySelector("textarea").focus({ preventScroll: true });
  box.scrollIntoView({ block: "nearest" });
}

function insertBelow(line, box) {
  box.classList.toggle("on-right", line.matches(".pair > :last-child"));
  (line.closest(".pair") ?? line).after(box);
}

// Returns a copy of a template, with a comment's place, code and text. Invisible characters in the path are escaped.
export function fillTemplate(id, comment) {
  const box = document.getElementById(id).content.firstElementChild.cloneNode(true);
  const path = comment.path.replace(/\p{C}/gu, (char) => `\\u${char.codePointAt(0).toString(16).padStart(4, "0")}`);
  const removed = comment.side === "old" ? " (removed)" : "";
  const revision = comment.revision === change.revision ? "" : `, revision ${comment.revision}`;
  box.querySelector(".remark-place").textContent = `${path}:${comment.line}${removed}${revision}`;
  box.querySelector(".remark-code").textContent = comment.code.trim();
  box.querySelector(".remark-text").textContent = comment.text;
  return box;
}

// Returns the editor of a draft. `line` gets the focus when the user is done; it is absent if the diff lacks the line.
function createDraftBox(draft, line) {
  const box = fillTemplate("draft-box", draft);
  const field = box.querySelector("textarea");
  const finish = () => {
    if (!field.value.trim()) box.remove();
    if (line) focusLine(line);
    else field.blur();
  };
  box.dataset.id = draft.id;
  field.addEventListener("input", () => saveDraft({ ...draft, text: field.value }));
  field.addEventListener("keydown", (event) => {
    const isSubmit = event.key === "Enter" && (event.ctrlKey || event.metaKey);
    if (!event.isComposing && (isSubmit || event.key === "Escape")) finish();
  });
  box.querySelector("[data-delete]").addEventListener("click", () => {
    field.value = "";
    saveDraft({ ...draft, text: "" });
    finish();
  });
  return box;
}

// Saves a draft, or deletes it if it has no text.
function saveDraft(draft) {
  editNotes(change.key, (notes) => {
    notes.drafts = notes.drafts.filter(({ id }) => id !== draft.id);
    if (draft.text.trim()) notes.drafts.push(draft);
  });
}

// Returns the line that a comment is about, if the diff has it. A revision or a drop may have moved the line.
function findLine(comment) {
  const files = [...diff.querySelectorAll(".file")].filter((file) => pathOf(file) === comment.path);
  const lines = files.flatMap((file) => [...file.querySelectorAll(".ln:not(.twin)")]);
  const sameCode = lines.filter((line) => codeOf(line) === comment.code);
  const exact = sameCode.find((line) => Number(line.dataset[comment.side]) === comment.line);
  const mayBeLeftOut = comment.revision === change.revision && diff.querySelector("[data-interdiff]");
  if (exact || mayBeLeftOut || comment.revision > change.revision) return exact;
  return sameCode.length === 1 ? sameCode[0] : undefined;
}

function hasMoved(draft, line) {
  const number = Number(line?.dataset[draft.side]);
  return number > 0 && (draft.revision < change.revision || number !== draft.line);
}

// Shows the drafts and the sent comments below their lines. Drafts whose lines are not shown come before the files.
export function showComments() {
  const unplaced = document.getElementById("unplaced-drafts");
  if (!unplaced) return; // the diff could not be loaded
  for (const box of diff.querySelectorAll(".remark")) box.remove();
  for (const draft of readNotes(change.key).drafts) {
    const line = findLine(draft);
    if (hasMoved(draft, line)) {
      // The agent needs the line's number in the revision that it will correct.
      draft.line = Number(line.dataset[draft.side]);
      draft.revision = change.revision;
      saveDraft(draft);
    }
    const box = createDraftBox(draft, line);
    if (line) {
      insertBelow(line, box);
      expand(line.closest(".file"), true);
    } else unplaced.append(box);
  }
  for (const sent of document.querySelectorAll("[data-sent]")) {
    const line = findLine(JSON.parse(sent.dataset.sent));
    if (line) insertBelow(line, sent.firstElementChild.cloneNode(true));
  }
}

addEventListener("diffshown", showComments);
addEventListener("storage", ({ key }) => {
  if (key?.endsWith(change.key) && !document.hasFocus()) showComments(); // another tab has edited or sent the drafts
});
diff?.addEventListener("click", ({ target }) => {
  // The numbers are the part of a line outside its <code>.
  if (!target.matches(".ln")) return;
  commentOn(target.matches(".twin") ? target.nextElementSibling : target);
});
