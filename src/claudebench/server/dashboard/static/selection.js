// Runs a command for each selected task: <button data-run="task.cancel" data-for="pending blocked">. `data-for` has the
// states in which the command is possible; the button is hidden if no selected task has one of them.

import { call, enable, isConfirmed } from "./calls.js";
import { refresh } from "./live.js";

const bar = document.getElementById("selection");
const errors = bar.querySelector("[role=status]");

// Returns the checked boxes. With a button, only the boxes of the tasks to which its command applies.
function selected(button) {
  const boxes = [...document.querySelectorAll("main td input:checked")];
  return button ? boxes.filter((box) => button.dataset.for.split(" ").includes(box.dataset.state)) : boxes;
}

function update() {
  const count = selected().length;
  bar.hidden = !count;
  bar.querySelector("[data-count]").textContent = count;
  for (const button of bar.querySelectorAll("[data-run]")) button.hidden = !selected(button).length;
}

function clear() {
  for (const box of selected()) box.checked = false;
  errors.textContent = "";
  update();
}

async function run(button) {
  const boxes = selected(button);
  const { run: command, confirm } = button.dataset;
  const tasks = boxes.length === 1 ? boxes[0].dataset.id : `${boxes.length} tasks`;
  if (confirm && !(await isConfirmed(`Cancel ${tasks}? ${confirm}`, button.textContent))) return;
  const failures = [];
  button.disabled = true;
  for (const box of boxes) {
    const { workspace, id, epoch, agent } = box.dataset;
    // The state that the user saw. The server refuses the command if the task has changed since.
    const seen = { "task.retry": { epoch: Number(epoch) }, "task.unassign": { instanceId: agent } };
    try {
      await call(command, workspace, { id, ...seen[command] });
      box.checked = false;
    } catch (error) {
      failures.push(`${id}: ${error.message}`);
    }
  }
  errors.textContent = failures.join(" ");
  await refresh();
  enable(button);
  update();
}

bar.addEventListener("click", (event) => {
  const button = event.target.closest("button");
  if (button?.dataset.run) run(button);
  else if (button) clear();
});
addEventListener("change", update);
addEventListener("keydown", (event) => {
  if (event.key === "Escape" && !document.querySelector("dialog[open]")) clear();
});
new MutationObserver(update).observe(document.getElementById("main"), { childList: true, subtree: true });
