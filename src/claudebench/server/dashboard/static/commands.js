// The page of commands: opens a command without losing the place in the list, shows replies, and the same call elsewhere.

import { readFields } from "./calls.js";
import { refresh } from "./live.js";

addEventListener("click", (event) => {
  const link = event.target.closest("a[data-open]");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  history.pushState(null, "", link.href);
  refresh();
});
addEventListener("popstate", refresh);
addEventListener("called", ({ target, detail: result }) => {
  const reply = document.getElementById(`reply-${target.dataset.call}`);
  reply.querySelector("pre").textContent = JSON.stringify(result, null, 2);
  reply.hidden = false;
});
addEventListener("input", (event) => showCommandLines(event.target.form));
document.addEventListener("refreshed", () => showCommandLines(document.querySelector("form.call")));
showCommandLines(document.querySelector("form.call"));

function quote(text) {
  return `'${text.replaceAll("'", "'\\''")}'`;
}

// Shows the form's call as a `claudebench` and a `curl` command line.
function showCommandLines(form) {
  if (!form?.dataset.call) return;
  let fields;
  try {
    fields = readFields(form);
  } catch {
    return; // the JSON of a field is not complete yet
  }
  const command = form.dataset.call;
  const workspace = fields.workspace ?? form.dataset.workspace;
  const params = JSON.stringify(fields.params);
  const path = command.replaceAll(".", "/");
  const same = {
    shell: `claudebench command call ${command} ${workspace ? `--workspace ${workspace} ` : ""}${params === "{}" ? "" : quote(params)}`,
    curl: `curl ${location.origin}${workspace ? `/w/${workspace}` : ""}/${path} -H content-type:application/json -d ${quote(params)}`,
  };
  for (const code of document.querySelectorAll("[data-same]")) {
    code.textContent = same[code.dataset.same].trim();
    code.nextElementSibling.dataset.copy = code.textContent;
  }
}
