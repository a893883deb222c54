// Follows `/updates`, which sends one JSON object a line. Opens it again when it ends or falls silent.

const SILENT_MS = 4000;
const RETRY_MS = [100, 500, 1000, 2000];

// `report` receives each update, and `{error, retryAt}` when there is none: `server` does not answer, is `starting`, or
// refuses `access`. `open` connects at once.
export function followUpdates(report) {
  let request;
  let timer;
  let failures = 0;

  async function open() {
    close();
    const controller = new AbortController();
    request = controller;
    const error = await read(controller).catch(() => "server");
    if (controller !== request) return;
    const delay = RETRY_MS[Math.min(failures++, RETRY_MS.length - 1)];
    timer = setTimeout(open, delay);
    report({ error, retryAt: Date.now() + delay });
  }

  function close() {
    clearTimeout(timer);
    request?.abort();
    request = null;
  }

  // Reports each line until the stream ends, and returns why it has ended.
  async function read(controller) {
    let silence = setTimeout(() => controller.abort(), SILENT_MS);
    try {
      const reply = await fetch("/updates", { signal: controller.signal });
      if (!reply.ok) return reply.status === 401 ? "access" : "starting";
      const reader = reply.body.pipeThrough(new TextDecoderStream()).getReader();
      let partialLine = "";
      while (true) {
        const { done, value } = await reader.read();
        if (done) return "server";
        clearTimeout(silence);
        silence = setTimeout(() => controller.abort(), SILENT_MS);
        const lines = (partialLine + value).split("\n");
        partialLine = lines.pop();
        for (const line of lines) report(JSON.parse(line));
        failures = 0;
      }
    } finally {
      clearTimeout(silence);
    }
  }

  open();
  return { open, close };
}
