"""A GitHub for tests: the npm package `emulate`, behind a stand-in for what that emulator lacks.

The stand-in adds ETags, commit statuses and the replies that a test sets. It checks every request, and each reply of
its own, against GitHub's OpenAPI description.
"""

from __future__ import annotations

import json
import secrets
import subprocess
from contextlib import closing, contextmanager
from dataclasses import replace
from hashlib import sha256
from http import HTTPStatus
from http.client import HTTPConnection
from typing import TYPE_CHECKING, Any

from tests.integration.repositories import git
from tests.support.gitea import LABEL, OWNER, REVIEWER, STRANGER, WRITER, wait_until
from tests.support.github_description import NODE_MODULES, load_description
from tests.support.web_server import WebReply, scripted_web_server

from claudebench.testing.store import free_port
from claudebench.work.forge.api.model import ForgeRepository

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from tests.support.web_server import ScriptedWebServer, WebRequest

TRIAGER = "triager"
USERS = (OWNER, WRITER, REVIEWER, TRIAGER, STRANGER)


def token_of(user: str) -> str:
    """Return a user's token."""
    return f"token-of-{user}"


class GitHubEmulator:
    """A client of the emulator."""

    def __init__(self) -> None:
        self.port = free_port()

    def send(self, method: str, target: str, body: bytes, authorization: str) -> WebReply:
        """Send a request."""
        headers = {"Authorization": authorization, "Content-Type": "application/json"}
        with closing(HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request(method, target, body or None, headers)
            reply = connection.getresponse()
            return WebReply(json.loads(reply.read() or "{}"), reply.status, {"Link": reply.getheader("Link", "")})

    def call(self, method: str, target: str, *, by: str = OWNER, **fields: object) -> Any:
        """Act as a user, and return the reply's JSON."""
        reply = self.send(method, target, json.dumps(fields).encode() if fields else b"", f"Bearer {token_of(by)}")
        assert reply.status < HTTPStatus.BAD_REQUEST, reply
        return reply.body


class GitHubStandIn:
    """A new repository with the label `agents`, served as GitHub Enterprise Server would.

    `statuses` has the status of each reply. `replies` replaces the emulator for requests such as `GET /issues/1`.
    """

    def __init__(self, emulator: GitHubEmulator, web: ScriptedWebServer) -> None:
        self.repository = ForgeRepository(web.url, OWNER, f"shop-{secrets.token_hex(3)}")
        self.requests = web.requests
        self.statuses: list[int] = []
        self.violations: list[str] = []
        self.replies: dict[str, Callable[[WebRequest], WebReply]] = {}
        self.bare: Path | None = None  # the git repository that has the pull requests' branches
        self._emulator = emulator
        self._path = f"/repos/{self.repository.full_name}"
        self._cloud = load_description("api.github.com")
        self._enterprise = load_description("ghes-3.17")
        web.answer = self._answer
        emulator.call("POST", "/user/repos", name=self.repository.name, auto_init=True)
        self.commit = self.call("GET", "/branches/main")["commit"]["sha"]
        self.call("POST", "/labels", name=LABEL, color="336699")
        # The emulator reports a permission by the name that granted it. GitHub has other names.
        for user, granted, reported in (
            (WRITER, "push", "write"),
            (REVIEWER, "push", "write"),
            (TRIAGER, "triage", "read"),
        ):
            self.call("PUT", f"/collaborators/{user}", permission=granted)
            self.reply(f"GET /collaborators/{user}/permission", {"permission": reported})

    def call(self, method: str, path: str, /, *, by: str = OWNER, **fields: object) -> Any:
        """Act as a user on the emulator, at a path below the repository."""
        return self._emulator.call(method, f"{self._path}{path}", by=by, **fields)

    def reply(self, request: str, body: object, status: int = 200, headers: dict[str, str] | None = None) -> None:
        """Set the reply to a request. Its missing fields are filled in from the description."""
        self.replies[request] = lambda _: WebReply(body, status, headers or {})

    def add_branch(self, name: str) -> None:
        """Create a branch at `commit`."""
        self.call("POST", "/git/refs", ref=f"refs/heads/{name}", sha=self.commit)

    def fail_in_merge_queue(self, head: str, events: Sequence[str], *, committed_hour: int = 0) -> None:
        """Give pull request 1 these events, one for each hour. Its head passes CI, but its merge group fails."""
        group = "1" * 40
        passed = {"id": 1, "status": "completed", "conclusion": "success", "name": "CI", "head_sha": head}
        failed = passed | {"id": 2, "conclusion": "failure", "head_sha": group, "event": "merge_group"}
        failed["head_branch"] = f"gh-readonly-queue/main/pr-1-{self.commit}"
        other = passed | {"id": 3, "event": "merge_group", "head_branch": f"gh-readonly-queue/main/pr-12-{group}"}

        def list_runs(request: WebRequest) -> WebReply:
            if "event=merge_group" in request.target:
                return WebReply({"workflow_runs": [failed, other]})
            return WebReply({"workflow_runs": [failed if group in request.target else passed]})

        self.replies["GET /actions/runs"] = list_runs
        self.reply(
            "GET /actions/runs/2/jobs", {"jobs": [{"name": "test", "status": "completed", "conclusion": "failure"}]}
        )
        self.reply("GET /actions/jobs/1/logs", {"message": "Not Found"}, 404)
        self.reply(f"GET /commits/{group}/check-runs", {"check_runs": []})
        self.reply(f"GET /git/commits/{head}", {"committer": {"date": f"2026-01-01T0{committed_hour}:00:00Z"}})
        listed = [
            {"id": hour, "event": event, "created_at": f"2026-01-01T0{hour}:00:00Z", "actor": {"type": "Bot"}}
            for hour, event in enumerate(events, start=1)
        ]
        self.reply("GET /issues/1/events", listed)

    def _answer(self, request: WebRequest) -> WebReply:
        try:
            assert request.target.startswith("/api/v3/")
            reply = self._find_reply(replace(request, target=request.target.removeprefix("/api/v3")))
        except Exception as error:  # noqa: BLE001 - the fixture reports it
            self.violations.append(f"{request.method} {request.target}: {error!r:.500}")
            return WebReply(status=HTTPStatus.INTERNAL_SERVER_ERROR)
        if request.method == "GET" and reply.status == HTTPStatus.OK:
            etag = f'W/"{sha256(json.dumps(reply.body).encode()).hexdigest()}"'
            reply = replace(reply, headers={**reply.headers, "ETag": etag})
            if request.headers.get("if-none-match") == etag:
                reply = WebReply(status=HTTPStatus.NOT_MODIFIED)
        self.statuses.append(reply.status)
        return reply

    def _find_reply(self, request: WebRequest) -> WebReply:
        self._cloud.check_request(request)
        self._enterprise.check_request(request)
        if answer := self.replies.get(f"{request.method} {request.path.removeprefix(self._path)}".strip()):
            reply = answer(request)
        elif request.path.endswith("/status"):
            reply = WebReply({"state": "pending", "statuses": []})
        elif request.path.endswith("/events") and self._is_pull_request(request.path.removesuffix("/events")):
            reply = WebReply([])
        elif request.path.endswith("/check-runs") and self.bare:
            reply = WebReply({"total_count": 0, "check_runs": []})
        else:
            return self._forward(request)
        return replace(reply, body=self._cloud.complete_reply(request, reply))

    def _is_pull_request(self, issue_path: str) -> bool:
        """Return whether a path names a pull request as an issue, for which the emulator has no events."""
        path = issue_path.replace("/issues/", "/pulls/")
        return (
            path != issue_path
            and self._emulator.send("GET", path, b"", f"Bearer {token_of(OWNER)}").status == HTTPStatus.OK
        )

    def _forward(self, request: WebRequest) -> WebReply:
        reply = self._emulator.send(request.method, request.target, request.body, request.headers["authorization"])
        entries: list[Any] = reply.body if isinstance(reply.body, list) else [reply.body]
        for entry in entries:
            if self.bare and "head" in entry:  # the emulator has no git, and invents its commits
                entry["head"]["sha"] = git(self.bare, "rev-parse", entry["head"]["ref"])
        return reply


@contextmanager
def running_emulator(folder: Path) -> Iterator[GitHubEmulator]:
    """Run the emulator for the duration of a `with` block."""
    program = NODE_MODULES / "emulate" / "dist" / "index.js"
    assert program.exists(), "`scripts/test -m forge` installs the emulator"
    tokens = {token_of(user): {"login": user, "scopes": ["repo", "user"]} for user in USERS}
    seed = {"tokens": tokens, "github": {"users": [{"login": user} for user in USERS]}}
    (folder / "seed.json").write_text(json.dumps(seed))
    emulator = GitHubEmulator()
    command = ["node", str(program), "--service=github", f"--port={emulator.port}", "--seed=seed.json"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: process.poll() is not None or emulator.call("GET", "/user"))
            assert process.poll() is None, "the emulator has ended; it needs Node 22"
            yield emulator
        finally:
            process.kill()


@contextmanager
def running_stand_in(emulator: GitHubEmulator) -> Iterator[GitHubStandIn]:
    """Run a stand-in, and fail afterwards if a request or a reply contradicted the description."""
    with scripted_web_server() as web:
        stand_in = GitHubStandIn(emulator, web)
        yield stand_in
    assert not stand_in.violations, stand_in.violations
