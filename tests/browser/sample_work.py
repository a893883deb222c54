"""What the agents of the sample team work on."""

from __future__ import annotations

from typing import Literal, NamedTuple

TASKS = {
    "shop": [
        ("Fix the login redirect loop when the session cookie has expired", 90),
        ("Show the remaining session time in the account menu", 50),
        ("Write the changelog for the December release", 40),
        ("Remove the unused feature flags from checkout", 30),
    ],
    "payments": [
        ("Migrate the refunds table to bigint ids without downtime", 80),
        ("Verify the signature of incoming webhooks and refuse replays older than five minutes", 75),
        ("Upgrade the payment SDK to version 15", 70),
        ("Move invoice PDFs to a background job", 60),
    ],
    "site": [
        ("Build the new footer with a newsletter form", 60),
        ("Replace the image carousel with native scroll snapping", 40),
        ("Check all links of the documentation", 20),
    ],
}
PLAN = [
    {"content": "Reproduce the redirect loop", "status": "completed"},
    {"content": "Renew the session cookie before the redirect", "status": "completed"},
    {"content": "Test an expired and a missing cookie", "status": "in_progress"},
    {"content": "Update the changelog", "status": "pending"},
]
COMMANDS = {
    "shop": (
        "pytest tests/auth -q",
        "git diff --stat",
        "rg -n set_cookie src",
        "ruff check src",
        "git log --oneline -5",
    ),
    "payments": ("pytest tests/refunds -q", "rg -n refund_id src", "cat docs/webhooks.md", "mypy src/refunds"),
    "site": ("npm test -- footer", "npm run lint", "rg -n newsletter src", "npx tsc --noEmit", "git diff --stat"),
}


class DoneTask(NamedTuple):
    """A task that an agent has worked on, in minutes ago. Without an `id`, it is created at its start."""

    from_min: float
    until_min: float
    id: str = ""
    text: str = ""
    outcome: str = "completed"
    summary: str = ""


class Work(NamedTuple):
    """The session of an agent, from and until some minutes ago. It works in `pace` of ten minutes."""

    repository: str
    name: str
    agent: str
    from_min: float
    tasks: tuple[DoneTask, ...]
    files: tuple[str, ...]
    until_min: float = 1
    pace: int = 7
    ending: Literal["", "stop", "end", "silence"] = ""
    subagents: dict[str, str] = {}  # noqa: RUF012 - never changed


def done(from_min: float, until_min: float, text: str, summary: str) -> DoneTask:
    """Return a completed task."""
    return DoneTask(from_min, until_min, "", text, "completed", summary)


def begun(from_min: float, id_: str) -> DoneTask:
    """Return a task that the agent still works on."""
    return DoneTask(from_min, 0, id_)


FAILED = "test_partial_refund: expected 1999, got 2000"
WORK = (
    Work(
        "shop", "claude-1", "claude-code", 58,
        tasks=(
            done(58, 46, "Log out of all devices from the account page", "Added the button, the route and 4 tests."),
            done(45, 37, "Refuse passwords of fewer than 12 characters", "The form and the API check the length."),
            begun(29, "t-1"),
        ),
        files=("src/auth/cookies.py", "src/auth/redirect.py", "tests/auth/test_cookies.py"),
        pace=8,
        subagents={"explore": "explore", "test-writer": "test-writer"},
    ),
    Work(
        "shop", "gemini-1", "gemini", 50,
        tasks=(
            done(50, 33, "Sort the order history by date", "Newest first, with an index on created_at."),
            begun(24, "t-2"),
        ),
        files=("src/account/menu.tsx", "src/account/menu.test.tsx"),
        pace=5,
    ),
    Work(
        "shop", "claude-2", "claude-code", 52,
        tasks=(
            done(52, 41, "Translate the cart into French", "All 64 texts; two need a native speaker."),
            done(22, 9, "Load the recommendations after the cart", "The cart appears 300 ms earlier."),
        ),
        files=("src/cart/recommendations.ts",),
        until_min=9,
        pace=4,
        ending="stop",
    ),
    Work(
        "payments", "claude-1", "claude-code", 55,
        tasks=(
            done(55, 31, "Round amounts half to even", "One function for all currencies, with 31 cases."),
            begun(26, "t-1"),
        ),
        files=("migrations/0042_refund_ids.sql", "src/refunds/model.py"),
        pace=7,
    ),
    Work(
        "payments", "opencode-1", "opencode", 40,
        tasks=(DoneTask(28, 8, "t-2", "", "failed", FAILED), begun(7, "t-3")),
        files=("src/webhooks/signature.py", "src/webhooks/replay.py"),
        until_min=6,
        pace=8,
        ending="silence",
    ),
    Work(
        "site", "codex-1", "codex", 35,
        tasks=(begun(34, "t-1"),),
        files=("src/footer/Footer.tsx", "src/footer/newsletter.ts"),
        pace=6,
    ),
    Work(
        "site", "claude-1", "claude-code", 44,
        tasks=(
            done(44, 27, "Add a dark theme", "Colours are variables now. All pages pass the contrast check."),
            begun(20, "t-2"),
        ),
        files=("src/carousel/Carousel.tsx", "src/carousel/carousel.css"),
        pace=7,
    ),
    Work(
        "site", "claude-2", "claude-code", 30,
        tasks=(done(30, 14, "Compress the hero image", "From 840 kB to 96 kB, as AVIF with a fallback."),),
        files=("public/hero.html",),
        until_min=4,
        pace=3,
        ending="end",
    ),
)  # fmt: skip
