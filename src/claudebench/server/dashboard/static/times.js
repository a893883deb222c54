// Keeps times up to date: durations since or until a moment, and times of the day in the time zone of the browser.

const UNITS = [[86_400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
const minutes = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const seconds = { ...minutes, second: "2-digit" };
const CLOCKS = {
  minutes: new Intl.DateTimeFormat([], minutes),
  seconds: new Intl.DateTimeFormat([], seconds),
  milliseconds: new Intl.DateTimeFormat([], { ...seconds, fractionalSecondDigits: 3 }),
  otherDay: new Intl.DateTimeFormat([], { ...minutes, day: "numeric", month: "short" }),
};

// Formats like `format_duration` on the server.
export function formatDuration(milliseconds) {
  const seconds = Math.floor(milliseconds / 1000);
  const [size, unit] = UNITS.find(([size]) => seconds >= size) ?? UNITS.at(-1);
  return `${Math.floor(seconds / size)} ${unit}`;
}

export function formatClock(time, precision = "seconds") {
  const isToday = time.toDateString() === new Date().toDateString();
  return CLOCKS[isToday ? precision : "otherDay"].format(time);
}

// Returns the milliseconds since a time. If the computer's clock was set back, that also counts as time passed.
export const passedSince = (time) => Math.abs(Date.now() - time);

// Writes all times of a new page. `now` is the time of the server.
export function writeTimes(page, now) {
  for (const element of page.querySelectorAll("time[data-clock]")) {
    setText(element, formatClock(new Date(element.dateTime), element.dataset.clock));
  }
  writeDurations(page, now);
}

// `data-until` marks a moment in the future.
export function writeDurations(root, now) {
  for (const element of root.querySelectorAll("time:not([data-clock])")) {
    const passed = now - Date.parse(element.dateTime);
    setText(element, formatDuration(Math.max(0, "until" in element.dataset ? -passed : passed)));
  }
}

// Sets an element's text, unless a selection begins or ends in it: a new text would end the selection.
export function setText(element, text) {
  const { isCollapsed, anchorNode, focusNode } = getSelection();
  const isSelected = !isCollapsed && (element.contains(anchorNode) || element.contains(focusNode));
  if (element.textContent !== text && !isSelected) element.textContent = text;
}
