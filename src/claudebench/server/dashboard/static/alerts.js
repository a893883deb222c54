// Shows a notification and plays a sound when something new needs the user, if these are switched on.

const KNOWN = "alerts-known"; // the ids that were already reported, in all tabs
const boxes = [...document.querySelectorAll("#alerts input[type=checkbox]")];
const isOn = (name) => localStorage.getItem(`alerts-${name}`) === "on";

for (const box of boxes) {
  box.checked = isOn(box.name);
  box.addEventListener("change", () => switchAlert(box));
}
showSwitches();

async function switchAlert(box) {
  box.setCustomValidity("");
  if (box.checked && box.name === "notify" && !(await mayNotify())) {
    box.checked = false;
    box.setCustomValidity("The browser blocks notifications of this page. Allow them in the settings of the site.");
    box.reportValidity();
  }
  localStorage.setItem(`alerts-${box.name}`, box.checked ? "on" : "off");
  if (box.checked && box.name === "sound") playSound();
  showSwitches();
}

async function mayNotify() {
  if (!("Notification" in window) || (await Notification.requestPermission()) !== "granted") return false;
  try {
    return Boolean(new Notification("ClaudeBench", { body: "Notifications look like this." }));
  } catch {
    return false; // Chrome on Android has permissions without notifications
  }
}

function showSwitches() {
  const text = boxes.some((box) => box.checked) ? "on" : "off";
  for (const label of document.querySelectorAll("[data-alerts-state]")) label.textContent = text;
}

// Reports the items that were not there at the last call. The first call in a browser only records them.
export function reportNewItems(items) {
  const known = JSON.parse(localStorage.getItem(KNOWN));
  localStorage.setItem(KNOWN, JSON.stringify(items.map((item) => item.id)));
  const added = known ? items.filter((item) => !known.includes(item.id)) : [];
  if (!added.length) return;
  if (isOn("notify")) notify(added);
  if (isOn("sound")) playSound();
}

function notify(added) {
  const text = added.length === 1 ? added[0].text : `${added.length} new items need you`;
  const notification = new Notification("ClaudeBench", { body: text, tag: added[0].id });
  notification.onclick = () => {
    window.focus();
    location.href = "/";
  };
}

// Two short tones. Browsers play them after the first click or key press on the page.
function playSound() {
  const audio = new AudioContext();
  const volume = new GainNode(audio, { gain: 0.1 });
  volume.connect(audio.destination);
  for (const [delay, frequency] of [[0, 660], [0.15, 880]]) {
    const tone = new OscillatorNode(audio, { frequency });
    tone.connect(volume);
    tone.start(audio.currentTime + delay);
    tone.stop(audio.currentTime + delay + 0.12);
    if (delay > 0) tone.onended = () => audio.close(); // the second tone ends last
  }
}
