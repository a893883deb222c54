// Finds out what the user is doing on the page. Updates wait for the end of a click, and leave a list in use as it is.

const RECENT_MS = 10_000; // people read without moving
const AIM_MS = 300; // from pointing at a control to pressing it
const AIM_MAX_MS = 5000; // a hand that trembles on a control moves the pointer for ever
const PRESS_MAX_MS = 60_000; // the browser may not report a release outside the window
const POLL_MS = 50;
const CONTROLS = "a, button, input, label, select, summary, textarea";

// By `performance.now()`, because the clock of a computer can be set back.
let inputAt = -Infinity;
let aimedAt = -Infinity;
let selectedAt = -Infinity;
let isPressed = false; // whether the mouse, a finger or the space bar holds a control down, so that its release is a click

const passedSince = (time) => performance.now() - time;
const listen = (types, listener) => {
  for (const type of types) addEventListener(type, listener, { capture: true, passive: true });
};

listen(["pointermove", "pointerdown", "touchmove", "wheel", "keydown"], () => (inputAt = performance.now()));
listen(["pointermove", "pointerdown", "pointerup", "pointercancel"], ({ buttons, target }) => {
  const isControl = Boolean(target.closest?.(CONTROLS));
  if (isControl) aimedAt = performance.now();
  isPressed = isControl && buttons === 1;
});
listen(["keydown", "keyup"], ({ type, key }) => (isPressed = type === "keydown" && key === " "));
listen(["click"], () => (aimedAt = -Infinity));
listen(["blur"], ({ target }) => {
  if (target === window) isPressed = false;
});
listen(["selectionchange"], () => (selectedAt = performance.now()));

// Returns whether the pointer or the keyboard focus is in a list, and the user has moved one of them lately.
export function isInUse(list) {
  return passedSince(inputAt) < RECENT_MS && list.matches(":hover, :has(:focus-visible)");
}

// Returns whether an update could move or replace what the user is about to click, or the text to copy.
function isBusy(waitedMs) {
  const isAiming = passedSince(aimedAt) < AIM_MS && waitedMs < AIM_MAX_MS;
  const isPressing = isPressed && passedSince(inputAt) < PRESS_MAX_MS;
  return isAiming || isPressing || (passedSince(selectedAt) < RECENT_MS && !getSelection().isCollapsed);
}

export async function untilIdle() {
  const beganAt = performance.now();
  while (isBusy(passedSince(beganAt))) await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
