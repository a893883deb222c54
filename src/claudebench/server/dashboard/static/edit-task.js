// The dialog that edits a task. It sends only the fields that the user has changed, and replaces nobody's edit unseen.

import { call, enable, showError } from "./calls.js";
import { refresh } from "./live.js";

const LABELS = { text: "title", description: "description", priority: "priority", agent: "agent" };
const form = document.getElementById("edit-fields");
const conflict = document.getElementById("edit-conflict");
const save = form.querySelector("button.primary");
const { workspace, task: id } = form.dataset;

const fieldOf = (name) => form.elements[name];
const known = {}; // by field: the task's value that the user has seen
const filled = {}; // that value in the field, which changes its line breaks
const listChanged = () => Object.keys(filled).filter((name) => fieldOf(name).value !== filled[name]);

// Loads the task into the fields, but keeps what the user has typed. The page cannot supply the values, because it
// replaces invisible characters.
async function open() {
  const task = await call("task.get", workspace, { id });
  const changed = listChanged();
  for (const name of Object.keys(LABELS).filter((name) => !changed.includes(name))) {
    known[name] = task[name] ?? "";
    fieldOf(name).value = known[name];
    filled[name] = fieldOf(name).value;
  }
  form.closest("dialog").showModal();
}

async function submit() {
  const task = await call("task.get", workspace, { id });
  const changed = listChanged();
  const contested = changed.filter((name) => (task[name] ?? "") !== known[name]);
  if (contested.length) return showConflict(task, contested);
  const sent = Object.fromEntries(changed.map((name) => [name, fieldOf(name).value]));
  const updates = "priority" in sent ? { ...sent, priority: Number(sent.priority) } : sent;
  if (changed.length) {
    const saved = await call("task.update", workspace, { id, updates });
    for (const name of changed) known[name] = saved[name] ?? "";
  }
  Object.assign(filled, sent);
  conflict.hidden = true;
  if (!listChanged().length) form.closest("dialog").close(); // else the user has typed on
  await refresh();
}

function showConflict(task, names) {
  for (const name of names) known[name] = task[name] ?? "";
  conflict.querySelector("pre").textContent = names.map((name) => `New ${LABELS[name]}: ${known[name]}`).join("\n\n");
  conflict.hidden = false;
  conflict.scrollIntoView({ block: "nearest" });
}

const reportAt = (button) => (error) => showError(error.message, button, button.getBoundingClientRect());

addEventListener("click", ({ target }) => {
  if (target.closest("#edit")) open().catch(reportAt(target));
});
form.addEventListener("submit", async (event) => {
  event.preventDefault();
  save.disabled = true;
  await submit().catch(reportAt(save));
  enable(save);
});
// Only Cancel discards the draft. Escape and a click beside the dialog keep it.
form.querySelector("[data-close]").addEventListener("click", () => {
  for (const name of listChanged()) fieldOf(name).value = filled[name];
  conflict.hidden = true;
});
