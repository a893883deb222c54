// Shows whether the page is current: in the header, and over old data in a notice, the navigation and the title.

import { formatClock, formatDuration, passedSince, setText } from "./times.js";

const LOST = { server: "No connection", starting: "Server starts", store: "No store", access: "Signed out", page: "Error" };
const LATE_MS = 10_000;
const connection = document.querySelector(".conn");
const [stateName, age] = connection.children;
const main = document.querySelector("main");

// Shows the state `live`, `paused` or `lost`, and sends the event `connection` when it changes.
// `currentAt`: when the page was last known to be current. `waiting`: events since the page was paused.
export function showConnection(state, { currentAt, error, retryAt, waiting }) {
  const passed = passedSince(currentAt);
  const ago = formatDuration(passed);
  if (state === "live") {
    setText(stateName, passed < LATE_MS ? "Live" : "Updating");
    setText(age, `${ago} ago`);
  } else if (state === "paused") {
    setText(stateName, "Paused");
    setText(age, `${waiting} new`);
  } else {
    setText(stateName, LOST[error]);
    setText(age, `for ${ago}`);
    showNotice(error, retryAt, currentAt);
  }
  if (connection.dataset.state === state) return;
  connection.dataset.state = state;
  main.classList.toggle("stale", state === "lost");
  if (state === "lost") markCountsOld();
  else main.querySelector(".note.lost")?.remove();
  dispatchEvent(new CustomEvent("connection", { detail: state }));
}

export function showCount(count) {
  document.title = (count ? `(${count}) ` : "") + document.title.replace(/^\([\d?]+\) /, "");
}

function showNotice(error, retryAt, currentAt) {
  let notice = main.querySelector(".note.lost");
  if (notice?.dataset.error !== error) {
    notice?.remove();
    notice = document.querySelector("#lost").content.querySelector(`[data-error="${error}"]`).cloneNode(true);
    notice.id = "lost-notice"; // keeps it apart from the content when that is updated
    main.prepend(notice);
    for (const label of main.querySelectorAll("[data-last-seen]")) setText(label, formatClock(new Date(currentAt)));
  }
  const seconds = Math.ceil((retryAt - Date.now()) / 1000);
  const countdown = notice.querySelector("[data-retry]");
  countdown.hidden = !(seconds > 0);
  setText(countdown, `${seconds} s`);
}

function markCountsOld() {
  showCount("?");
  const now = document.querySelector(".rail li a");
  now.querySelector(".count")?.remove();
  now.insertAdjacentHTML("beforeend", ' <span class="count old">?<span class="sr"> unknown</span></span>');
}
