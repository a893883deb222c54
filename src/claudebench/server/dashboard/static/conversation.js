// The task page: follows the end of the conversation unless the user has scrolled up, and keeps the message's draft.

const NEAR_END_PX = 40;
const DRAFT = `draft:${location.pathname}`;
const conversation = document.getElementById("conversation");
const toEnd = document.querySelector("#to-end button");
const findBox = () => document.getElementById("comment-text"); // an update can add or remove it

let isFollowing = !new URLSearchParams(location.search).has("all"); // the user has asked for the beginning
let lastTop = 0;

function follow() {
  if (isFollowing) conversation.scrollTop = conversation.scrollHeight;
  lastTop = conversation.scrollTop;
  toEnd.hidden = isFollowing || isAtEnd();
}

function isAtEnd() {
  return conversation.scrollHeight - conversation.scrollTop - conversation.clientHeight < NEAR_END_PX;
}

function resumeFollowing() {
  isFollowing = true;
  follow();
}

conversation.addEventListener("scroll", () => {
  // New entries also move the end away, so only an upward scroll stops following.
  if (isAtEnd()) isFollowing = true;
  else if (conversation.scrollTop < lastTop) isFollowing = false;
  lastTop = conversation.scrollTop;
  toEnd.hidden = isFollowing;
});
// A log that the user opens must stay in view.
conversation.addEventListener("click", ({ target }) => {
  if (target.closest("summary")) isFollowing = false;
});
conversation.addEventListener("toggle", () => (isFollowing = isAtEnd()), { capture: true });
toEnd.addEventListener("click", resumeFollowing);
document.addEventListener("refreshed", follow);
new ResizeObserver(follow).observe(conversation);

if (findBox()) findBox().value ||= sessionStorage.getItem(DRAFT) ?? "";
addEventListener("input", ({ target }) => {
  if (target === findBox()) sessionStorage.setItem(DRAFT, target.value);
});
addEventListener("reset", ({ target }) => {
  if (target !== findBox()?.form) return; // a form is reset when its message has been sent
  sessionStorage.removeItem(DRAFT);
  resumeFollowing();
});
addEventListener("keydown", ({ target, key, ctrlKey, metaKey }) => {
  // The button is disabled while a message is sent, so a second press does nothing.
  if (target === findBox() && key === "Enter" && (ctrlKey || metaKey)) target.form.querySelector("button").click();
});
