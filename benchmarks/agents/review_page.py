"""How long the page Review takes to show a change of 5,000 lines among 100. The goal is under one second.

    python -m benchmarks.agents.review_page [--changes 100] [--lines 5000] [--rounds 5]

It needs Chromium and Playwright, which `scripts/test -m browser` installs. Each round opens another large change in a
new browser profile, so neither the server nor the browser has cached it. The first round is also the server's first
page. Times count from the start of the navigation. Meanwhile a client measures the server's slowest reply.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import tempfile
from pathlib import Path
from time import perf_counter
from typing import Any

from playwright.async_api import Browser, async_playwright
from tests.support.sample_changes import add_landed, sample_change

import claudebench
from claudebench.testing import RawClient, serve

FILE_LINES = 250
EDIT_EVERY = 10  # lines
PROBE_PAUSE_S = 0.02
# The second animation frame begins after the first one has been painted.
WATCH_PAINTS = """
const paintOf = (selector) => new Promise((resolve) => {
  const look = () => requestAnimationFrame(document.querySelector(selector) ? () => resolve(performance.now()) : look);
  look();
});
window.paints = Promise.all([paintOf(".ln"), paintOf("#diff-view:not([data-plain])")]);
"""


def make_change(folder: str, line_count: int) -> dict[str, Any]:
    """Return a change that adds this project's own source, with some edited lines in between."""
    sources = sorted((Path(claudebench.__file__).parent / "work").rglob("*.py"))
    code = [line for source in sources for line in source.read_text().splitlines()][:line_count]
    diff = []
    files = []
    for start in range(0, len(code), FILE_LINES):
        path = f"{folder}/module_{start}.py"
        lines = code[start : start + FILE_LINES]
        deleted = len(lines[::EDIT_EVERY])
        diff += [f"diff --git a/{path} b/{path}", f"@@ -1,{deleted} +1,{len(lines)} @@"]
        for index, line in enumerate(lines):
            if index % EDIT_EVERY == 0:
                diff.append(f"-{line.replace('e', 'a', 1)}")
            diff.append(f"+{line}")
        files.append({"path": path, "added": len(lines), "deleted": deleted})
    return sample_change(diff="\n".join(diff), files=files, fileCount=len(files), added=len(code))


async def measure(browser: Browser, client: RawClient, url: str, line_count: int) -> tuple[float, float, float]:
    """Return the milliseconds until the diff is painted and until it has colours, and the slowest reply."""
    page = await browser.new_page(viewport={"width": 1440, "height": 900})
    await page.add_init_script(WATCH_PAINTS)

    async def open_change() -> Any:
        await page.goto(url)
        return await page.evaluate("paints")

    opening = asyncio.create_task(open_change())
    slowest_s = 0.0
    while not opening.done():
        started = perf_counter()
        await client.call("task.get", id="t-1")
        slowest_s = max(slowest_s, perf_counter() - started)
        await asyncio.sleep(PROBE_PAUSE_S)
    painted, coloured = opening.result()
    assert await page.locator(".ln.added").count() == line_count
    await page.close()
    return painted, coloured, slowest_s * 1000


async def main() -> None:
    """Measure, and print a line for each round."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--changes", type=int, default=100)
    parser.add_argument("--lines", type=int, default=5000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        async with serve(Path(folder) / "data") as server, server.client() as client, async_playwright() as playwright:
            for index in range(options.changes):
                change = make_change(f"part_{index}", options.lines) if index < options.rounds else sample_change()
                await add_landed(client, f"Change {index}", change)
            browser = await playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu"])
            print("ms; round  painted  coloured  slowest reply")
            for number in range(1, options.rounds + 1):
                url = f"{server.url}/review?id=t-{number}"
                painted, coloured, slowest = await measure(browser, client, url, options.lines)
                print(f"{number:9}{painted:9.0f}{coloured:10.0f}{slowest:15.0f}")
            await browser.close()


if __name__ == "__main__":
    asyncio.run(main())
