// A button with `data-undo` shows what an undo of that call, agent or task would do. A second click carries it out.

import { call } from "./calls.js";

const dialog = document.getElementById("undo");
const [title, status, list, close, include, apply] = dialog.querySelectorAll("h2, p, ol, button");
const count = (files) => `${files.toLocaleString("en")} file${files === 1 ? "" : "s"}`;
const element = (name, className, textContent) => Object.assign(document.createElement(name), { className, textContent });
let latest = 0; // a late reply must not appear under the title of another undo

addEventListener("click", ({ target }) => {
  if (target.matches("[data-undo]")) request(target);
});

// Requests the plan, or with its fingerprint the undo. `withUnsure` adds the changes that others may have made.
async function request(button, withUnsure = false, fingerprint) {
  const number = ++latest;
  const { undo: target, workspace } = button.dataset;
  title.textContent = `Undo ${target}`;
  dialog.showModal();
  show(fingerprint ? "The files are being restored." : "The files are being compared.");
  const plan = await call(fingerprint ? "undo.apply" : "undo.plan", workspace, { target, withUnsure, fingerprint }).catch((error) => error);
  if (plan.undoId) button.dispatchEvent(new CustomEvent("called", { bubbles: true }));
  if (number !== latest) return;
  if (plan instanceof Error) return show(plan.message.replace(/^./, (first) => first.toUpperCase()));
  if (plan.undoId) return show(`Done: ${count(plan.files)} changed. To revert this: claudebench undo ${plan.undoId}`, plan.steps);
  const hasUnsure = plan.steps.some(({ action }) => action === "unsure");
  const ifUnchanged = hasUnsure ? "Unsure files are kept unless you include them." : "Nothing is left that an undo can change.";
  show(plan.files ? `In ${plan.checkout}, the undo would do this:` : ifUnchanged, plan.steps);
  include.hidden = !hasUnsure;
  include.onclick = () => request(button, true);
  apply.hidden = !plan.files;
  apply.textContent = `Change ${count(plan.files)}`;
  apply.onclick = () => request(button, withUnsure, plan.fingerprint);
}

function show(text, steps = []) {
  status.textContent = text;
  include.hidden = true;
  apply.hidden = true;
  close.focus();
  list.replaceChildren();
  for (const { action, path, files, detail } of steps) {
    const folderSize = path.endsWith("/") && files ? count(files) : "";
    const text = [folderSize, detail].filter(Boolean).join(", ");
    const style = { lost: "is-danger", skip: "is-unsure", unsure: "is-unsure" }[action] ?? "";
    list.appendChild(document.createElement("li")).append(element("b", style, action), element("code", "", path), element("span", "quiet", text));
  }
}
