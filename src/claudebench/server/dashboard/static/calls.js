// Buttons and forms with `data-call` run a command of the API:
// <button data-call="task.retry" data-workspace="shop" data-params='{"id": "t-1"}' data-confirm="Retry t-1?">Retry</button>
// A form adds its fields to the parameters. `data-json` marks a field with JSON, `data-list` one with commas.

import { refresh } from "./live.js";

const BUTTONS = "button:is([data-call], [data-run]), form[data-call] button:not([type=button])";
const errorText = document.getElementById("call-error");

export async function call(command, workspace, params) {
  const path = `${workspace ? `/w/${workspace}` : ""}/${command.replaceAll(".", "/")}`;
  let reply;
  try {
    reply = await fetch(path, {
      method: "POST",
      headers: {
        "content-type": "application/json",
        "claudebench-session-key": localStorage.getItem("session-key") ?? "",
      },
      body: JSON.stringify(params),
    });
  } catch {
    throw new Error("The server did not answer. Check whether the command has run before you repeat it.");
  }
  const result = await reply.json().catch(() => ({}));
  if (!reply.ok) throw new Error(result.detail ?? `The server answered with status ${reply.status}.`);
  return result;
}

addEventListener("click", (event) => {
  const button = event.target.closest("button[data-call]");
  if (button) run(button, button);
});
addEventListener("submit", (event) => {
  if (!event.target.matches("form[data-call]")) return;
  event.preventDefault();
  run(event.target, event.submitter);
});

// Runs the command of a button or form, after a confirmation if it needs one. Then refreshes the page or shows the error.
async function run(element, button) {
  const { call: command, workspace, params = "{}", confirm } = element.dataset;
  const place = (button.closest("details.menu") ?? button).getBoundingClientRect(); // an update can remove it
  if (confirm && !(await isConfirmed(confirm, button.textContent))) return;
  // A disabled button loses the focus. Its row takes it, so that updates leave the row in its place.
  if (button === document.activeElement) button.closest("li[id][tabindex], tr[id][tabindex]")?.focus({ preventScroll: true });
  button.ariaBusy = true;
  button.disabled = true;
  try {
    const isForm = element.matches("form");
    const fields = isForm ? readFields(element) : {};
    const result = await call(command, fields.workspace ?? workspace, { ...JSON.parse(params), ...fields.params });
    element.dispatchEvent(new CustomEvent("called", { bubbles: true, detail: result }));
    const isUnchanged = () => JSON.stringify(readFields(element)) === JSON.stringify(fields); // since it was sent
    if (isForm && !("keep" in element.dataset) && isUnchanged()) {
      element.reset();
      element.closest("dialog")?.close();
    }
    await refresh();
  } catch (error) {
    showError(error.message, button, place);
  } finally {
    button.ariaBusy = null;
    if (!button.closest(".is-done")) enable(button); // else nothing is left to do
  }
}

// Returns a form's fields as the parameters of a command.
// Empty fields are left out, so that the command uses its defaults. A <select name="workspace"> selects the workspace.
export function readFields(form) {
  const params = {};
  for (const field of form.elements) {
    if (!field.name || field.disabled || (field.type === "radio" && !field.checked)) continue;
    if (field.type === "checkbox") params[field.name] = field.checked;
    else if (field.value === "") continue;
    else if (field.type === "number") params[field.name] = field.valueAsNumber;
    else if ("json" in field.dataset) params[field.name] = readJson(field);
    else if ("list" in field.dataset) params[field.name] = field.value.split(",").map((part) => part.trim()).filter(Boolean);
    else params[field.name] = field.value;
  }
  if (!form.querySelector("select[name=workspace]")) return { params };
  const { workspace, ...others } = params;
  return { workspace, params: others };
}

function readJson(field) {
  try {
    return JSON.parse(field.value);
  } catch {
    throw new Error(`${field.name} is not valid JSON.`);
  }
}

export function isConfirmed(text, action) {
  const dialog = document.getElementById("confirm");
  dialog.querySelector("p").textContent = text;
  dialog.querySelector("[value=yes]").textContent = action.trim();
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}

// Shows an error below the button's place. The text is outside of <main>, where updates would remove it.
export function showError(message, button, place) {
  (button.closest("dialog") ?? document.body).append(errorText);
  errorText.textContent = message;
  errorText.showPopover();
  const left = Math.min(place.right - errorText.offsetWidth, innerWidth - errorText.offsetWidth - 8);
  errorText.style.left = `${scrollX + Math.max(8, left)}px`;
  errorText.style.top = `${scrollY + place.bottom + 4}px`;
}

// Without a connection the page can be old, so its buttons run no commands.
let isLost = false;

// Enables a button. Without a connection, it is instead disabled and marked, to be enabled when the connection returns.
export function enable(button) {
  button.disabled = isLost;
  button.toggleAttribute("data-offline", isLost);
}

addEventListener("connection", ({ detail: state }) => {
  isLost = state === "lost";
  for (const button of document.querySelectorAll(isLost ? BUTTONS : "[data-offline]")) {
    if (!isLost || !button.disabled) enable(button);
  }
});
