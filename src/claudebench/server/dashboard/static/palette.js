// "Go to": searches on the server and shows what the page `/go` finds. What the user is choosing from does not change.

import { untilIdle } from "./in-use.js";

const WAIT_MS = 120;
const dialog = document.getElementById("palette");
const field = dialog.querySelector("input");
const matches = document.getElementById("matches");
let timer = 0;
let latest = 0; // the number of the last search; replies to earlier ones are ignored

dialog.addEventListener("toggle", () => {
  if (!dialog.open) return;
  field.select();
  search();
});
field.addEventListener("input", () => {
  clearTimeout(timer);
  timer = setTimeout(search, WAIT_MS);
});
dialog.addEventListener("keydown", (event) => {
  const links = [...matches.querySelectorAll("a")];
  const here = links.indexOf(document.activeElement);
  if (event.key === "Escape") dialog.close(); // otherwise the first Escape only empties the field
  else if (event.key === "ArrowDown") links[Math.min(here + 1, links.length - 1)]?.focus();
  else if (event.key === "ArrowUp") (links[here - 1] ?? field).focus();
  else if (event.key === "Enter" && event.target === field) open();
  else return;
  event.preventDefault();
});

async function open() {
  clearTimeout(timer);
  await search();
  matches.querySelector("a")?.click();
}

async function search() {
  const request = ++latest;
  const query = new URLSearchParams({ q: field.value });
  try {
    const reply = await fetch(`${matches.dataset.search}?${query}`, { headers: { accept: "text/html" } });
    const page = new DOMParser().parseFromString(await reply.text(), "text/html");
    await untilIdle();
    if (request !== latest || matches.contains(document.activeElement)) return;
    matches.replaceChildren(...page.getElementById("found").childNodes);
  } catch {
    matches.textContent = "No connection to the server.";
  }
}
