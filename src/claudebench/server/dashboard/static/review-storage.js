// What this browser remembers about each change: drafts, viewed files, and the revision that the user last looked at.

const PREFIX = "review:";
const KEEP_MS = 90 * 24 * 3600 * 1000;

// Returns the notes on a change. `key` is its workspace and id.
export function readNotes(key) {
  const empty = {
    drafts: [], // line comments, each with an `id` and the `revision` on which it was written
    reason: "", // the draft of the overall comment
    viewed: [], // the digests of the viewed files
    seen: {}, // the digests of the revisions that were shown, by number
    wholeRevision: 0, // the revision for which the user has chosen the whole change
  };
  try {
    return { ...empty, ...JSON.parse(localStorage.getItem(PREFIX + key)) };
  } catch {
    return empty;
  }
}

// Lets `edit` change the notes, and saves them. They are read again first, because another tab may have changed them.
export function editNotes(key, edit) {
  const notes = readNotes(key);
  edit(notes);
  localStorage.setItem(PREFIX + key, JSON.stringify({ ...notes, savedAt: Date.now() }));
  dispatchEvent(new Event("notes"));
}

export function countDrafts(key) {
  const { drafts, reason } = readNotes(key);
  return drafts.length + (reason.trim() ? 1 : 0);
}

export function forgetOldNotes() {
  for (const name of Object.keys(localStorage).filter((name) => name.startsWith(PREFIX))) {
    const { savedAt } = readNotes(name.slice(PREFIX.length));
    if (Date.now() - savedAt > KEEP_MS) localStorage.removeItem(name);
  }
}
