// The live log: adds new events on top of the table, and shows the payload of an event below its row.

import { isInUse } from "./in-use.js";

const ROWS_MAX = 500;
const rows = document.getElementById("event-rows"); // `data-refresh` is the URL of the events after those in the table
const fresh = document.getElementById("fresh");
const older = document.getElementById("older");
let search = location.search;
let newest = null; // the table of the last page

document.addEventListener("refreshed", ({ detail: page }) => receive(page));
fresh.addEventListener("click", () => {
  showNewest();
  scrollTo(0, 0);
});
rows.addEventListener("click", (event) => {
  const link = event.target.closest(".fold");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  togglePayload(link);
});

// Shows the events of a refreshed page. While the user reads, they wait behind a button; the next page has them again.
function receive(page) {
  const isNewSearch = search !== location.search;
  if (!isNewSearch && !rows.dataset.refresh) return; // a page of older events does not change
  search = location.search;
  newest = page.getElementById("event-rows");
  if (isNewSearch || !isBeingRead()) showNewest();
  else showButton();
}

function isBeingRead() {
  const isScrolled = rows.getBoundingClientRect().top < 0;
  return isScrolled || rows.matches(":focus-within, :has(.payload)") || isInUse(rows);
}

function showButton() {
  const count = findNew().length;
  fresh.hidden = !count;
  fresh.firstElementChild.textContent = `Show ${count}${continuesTable() ? "" : " or more"} new event${count === 1 ? "" : "s"}`;
}

const findNew = () => [...newest.children].filter((row) => !document.getElementById(row.id));

// Whether these are all events after those in the table: not only the newest of them, and not the results of another search.
const continuesTable = () => "newer" in newest.dataset && "complete" in newest.dataset;

function showNewest() {
  if (continuesTable()) {
    rows.prepend(...findNew());
    removeOldest();
  } else {
    rows.replaceChildren(...newest.children);
    const next = newest.ownerDocument.getElementById("older");
    older.replaceChildren(...next.children);
    older.hidden = next.hidden;
  }
  rows.dataset.refresh = newest.dataset.refresh;
  fresh.hidden = true;
}

function removeOldest() {
  if (rows.children.length <= ROWS_MAX) return;
  for (const row of [...rows.children].slice(ROWS_MAX)) row.remove();
  const [, milliseconds, number] = rows.lastElementChild.id.match(/(\d+)-(\d+)$/);
  const link = older.firstElementChild;
  const url = new URL(link.href);
  url.searchParams.set("before", `${milliseconds}-${Number(number) + 1}`); // another workspace may have an equal position
  link.href = url;
  older.hidden = false;
}

async function togglePayload(link) {
  const row = link.closest("tr");
  const next = row.nextElementSibling;
  const isOpen = next?.matches(".payload");
  link.setAttribute("aria-expanded", !isOpen);
  if (isOpen) return next.remove();
  const payload = row.cloneNode(false);
  payload.className = "payload";
  payload.removeAttribute("id");
  payload.removeAttribute("tabindex");
  const cell = payload.insertCell();
  cell.colSpan = row.cells.length;
  row.after(payload);
  try {
    const reply = await fetch(link.href, { headers: { accept: "text/html" } });
    const page = new DOMParser().parseFromString(await reply.text(), "text/html");
    cell.replaceChildren(...(page.getElementById("event-detail") ?? page.querySelector("main")).children);
  } catch {
    cell.textContent = "The server does not answer.";
  }
}
