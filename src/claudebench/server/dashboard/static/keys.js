// Keyboard shortcuts. The dialog `#keys` lists them, and can switch off those without Ctrl (WCAG 2.1.4).

const GO_MS = 1000;
const ROWS = "main :is(.ask, .card, tr[tabindex], li[tabindex])";
const TYPING = "input:not([type=checkbox], [type=radio]), textarea, select";
const actions = {
  "j": () => focusRow(1),
  "k": () => focusRow(-1),
  "/": () => document.querySelector("main input[type=search]")?.focus(),
  ".": () => document.querySelector("[data-do=pause]").click(),
  "?": () => document.querySelector("[data-do=keys]").click(),
};
const setting = document.getElementById("single-keys");
let goAt = 0; // when `g` was pressed, which begins the shortcut of a page

setting.checked = localStorage.getItem("singleKeys") !== "off";
setting.addEventListener("change", () => localStorage.setItem("singleKeys", setting.checked ? "on" : "off"));
if (/Mac|iPhone|iPad/.test(navigator.platform)) {
  for (const label of document.querySelectorAll("[data-modifier]")) label.textContent = label.textContent.replace("Ctrl ", "⌘");
}

addEventListener("keydown", (event) => {
  if ((event.metaKey || event.ctrlKey) && event.key === "k") {
    event.preventDefault();
    document.querySelector("[data-do=palette]").click();
    return;
  }
  if (event.metaKey || event.ctrlKey || event.altKey || event.target.matches(TYPING)) return;
  if (document.querySelector("dialog[open]")) return;
  if (event.key === "Enter" && event.target.matches(ROWS)) event.target.querySelector("a, .fold")?.click();
  else if (setting.checked && press(event.key)) event.preventDefault();
});

// Adds a page's own shortcuts, or replaces the common ones.
export function addShortcuts(shortcuts) {
  Object.assign(actions, shortcuts);
}

// Runs the shortcut of a key. Returns whether the browser's default action must be prevented.
function press(key) {
  const followsGo = Date.now() - goAt < GO_MS;
  const pageLink = followsGo ? document.querySelector(`.rail [data-go="${CSS.escape(key)}"]`) : null;
  goAt = key === "g" ? Date.now() : 0;
  if (pageLink) {
    pageLink.click();
    return false;
  }
  if (actions[key]) {
    actions[key]();
    return true;
  }
  const row = document.activeElement.closest(ROWS);
  row?.querySelector(`[data-key="${CSS.escape(key)}"]`)?.click();
  row?.querySelector(`[data-key-focus="${CSS.escape(key)}"]`)?.focus();
  return false;
}

function focusRow(step) {
  const rows = [...document.querySelectorAll(ROWS)].filter((row) => row.checkVisibility());
  const next = rows.indexOf(document.activeElement.closest(ROWS)) + step;
  rows[Math.max(0, Math.min(rows.length - 1, next))]?.focus();
}
