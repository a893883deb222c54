"""A real Gitea on the loopback interface, and what people do in its repositories.

Every call blocks, and returns Gitea's JSON. `by` names the user who acts.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import subprocess
from base64 import b64encode
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from itertools import count
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from tests.integration.repositories import commit_files, git, scratch_repository

from claudebench.testing.store import free_port

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

OWNER = "owner"
WRITER = "writer"  # runs ClaudeBench
REVIEWER = "reviewer"  # also has write access
STRANGER = "stranger"
PASSWORD = "test-password"
LABEL = "agents"
CI_JOB = "ci"
WAIT_S = 120.0
POLL_S = 0.2
PAGE_SIZE = 50
SETTINGS = """
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
WORK_PATH = {folder}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 20000
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$1$16
[indexer]
ISSUE_INDEXER_TYPE = db
[i18n]
LANGS = en-US
NAMES = English
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
"""

Json = dict[str, Any]


class GiteaRefusalError(AssertionError):
    """A reply with an error status."""


class LineRemark(NamedTuple):
    """A review's comment on a line of the new file."""

    path: str
    line: int
    text: str


class GiteaServer:
    """A Gitea process with four users. `tokens` has each user's API token."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.tokens: dict[str, str] = {}
        self._process: subprocess.Popen[bytes] | None = None
        program = shutil.which("gitea")
        assert program, "gitea is not on PATH; `scripts/test -m forge` installs it"
        self._command = [program, "--config", str(folder / "app.ini")]
        self._environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "USER": "gitea"}
        (folder / "app.ini").write_text(SETTINGS.format(folder=folder, port=self.port))

    def start(self) -> None:
        """Start Gitea, also after `kill`, and wait until it answers."""
        log = self.folder / "output.log"
        with log.open("ab") as output:
            self._process = process = subprocess.Popen(
                [*self._command, "web"], env=self._environment, stdout=output, stderr=output, start_new_session=True
            )
        wait_until(lambda: process.poll() is not None or self.call("GET", "/version", by=""))
        assert process.poll() is None, log.read_text()

    def kill(self) -> None:
        """End Gitea with SIGKILL. Its data and its port stay the same for `start`."""
        if self._process:
            self._process.send_signal(signal.SIGKILL)
            self._process.wait()
            self._process = None

    @contextmanager
    def down(self) -> Iterator[None]:
        """Kill Gitea, and start it again after the block."""
        self.kill()
        try:
            yield
        finally:
            self.start()

    def create_users(self) -> None:
        """Create the users. The owner is also the site's administrator."""
        account = ["--username", OWNER, "--password", PASSWORD, "--email", f"{OWNER}@example.com"]
        command = [*self._command, "admin", "user", "create", "--admin", *account, "--must-change-password=false"]
        subprocess.run(command, env=self._environment, check=True, capture_output=True)
        self.tokens[OWNER] = self.create_token(OWNER)
        for user in (WRITER, REVIEWER, STRANGER):
            self.create_user(user)

    def create_user(self, user: str) -> None:
        """Create a user with a token."""
        account = {"username": user, "password": PASSWORD, "email": f"{user}@example.com"}
        self.call("POST", "/admin/users", {**account, "must_change_password": False})
        self.tokens[user] = self.create_token(user)

    def create_token(self, user: str, scopes: Sequence[str] = ("all",)) -> str:
        """Create a token with scopes such as `read:issue`."""
        request = {"name": secrets.token_hex(4), "scopes": scopes}
        return str(self.call("POST", f"/users/{user}/tokens", request, by=user)["sha1"])

    def call(self, method: str, path: str, body: object = None, *, by: str = OWNER) -> Any:
        """Send a request to a path below `/api/v1`. An error status raises `GiteaRefusalError`."""
        headers = {"Content-Type": "application/json"}
        if by:
            headers["Authorization"] = "Basic " + b64encode(f"{by}:{PASSWORD}".encode()).decode()
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=WAIT_S)) as connection:
            connection.request(method, f"/api/v1{path}", None if body is None else json.dumps(body), headers)
            reply = connection.getresponse()
            text = reply.read().decode()
        if reply.status >= HTTPStatus.BAD_REQUEST:
            raise GiteaRefusalError(f"{method} {path}: {reply.status} {text}")
        return json.loads(text) if text else None


class HostedRepository:
    """A new public repository with the label `agents`.

    A pull request into `main` needs one approval and the status `ci`, and a push dismisses approvals.
    Only the owner can push to `main`.
    """

    def __init__(self, gitea: GiteaServer, folder: Path, files: Mapping[str, str]) -> None:
        name = f"shop-{secrets.token_hex(3)}"
        self.gitea = gitea
        self.full_name = f"{OWNER}/{name}"
        self.url = f"{gitea.url}/{self.full_name}"
        self.bare = gitea.folder / "data" / "gitea-repositories" / f"{self.full_name}.git"
        self._checkout = scratch_repository(folder, files)
        gitea.call("POST", "/user/repos", {"name": name, "default_branch": "main"})
        (self.bare / "hooks" / "update").unlink()  # starts Gitea's program at each push, only to protect refs/pull
        git(folder, "push", self._url_for(OWNER), "main")
        for user in (WRITER, REVIEWER):
            self.call("PUT", f"/collaborators/{user}", {"permission": "write"})
        self._label_id = self.call("POST", "/labels", {"name": LABEL, "color": "#336699"})["id"]
        self._protect_main()
        wait_until(lambda: not self.call("GET", "")["empty"])

    def call(self, method: str, path: str, body: object = None, *, by: str = OWNER) -> Any:
        """Send a request to a path below the repository, such as `/issues/1`."""
        return self.gitea.call(method, f"/repos/{self.full_name}{path}", body, by=by)

    def clone(self, folder: Path, *, by: str = WRITER) -> Path:
        """Clone the repository. Git logs in with the user's password, so the clone contains no token."""
        helper = f"!printf 'username={by}\\npassword={PASSWORD}\\n' #"
        settings = (f"user.name={by}", f"user.email={by}@example.com", f"credential.helper={helper}")
        options = [f"--config={setting}" for setting in settings]
        git(folder.parent, "clone", *options, f"{self.url}.git", folder.name)
        return folder

    def open_issue(self, title: str, body: str = "", *, by: str = REVIEWER, labelled: bool = True) -> int:
        """Open an issue and return its number. The owner adds the label."""
        number = int(self.call("POST", "/issues", {"title": title, "body": body}, by=by)["number"])
        if labelled:
            self.add_label(number)
        return number

    def attach(self, number: int, image: bytes) -> str:
        """Upload an image to an issue, and return its UUID."""
        start = b'--end\r\nContent-Disposition: form-data; name="attachment"; filename="a.png"\r\n\r\n'
        headers = {
            "Content-Type": "multipart/form-data; boundary=end",
            "Authorization": f"Bearer {self.gitea.tokens[OWNER]}",
        }
        path = f"/api/v1/repos/{self.full_name}/issues/{number}/assets"
        with closing(HTTPConnection("127.0.0.1", self.gitea.port, timeout=WAIT_S)) as connection:
            connection.request("POST", path, start + image + b"\r\n--end--\r\n", headers)
            return str(json.load(connection.getresponse())["uuid"])

    def issue(self, number: int) -> Json:
        """Return an issue."""
        return dict(self.call("GET", f"/issues/{number}"))

    def edit(self, number: int, *, by: str = REVIEWER, **fields: str) -> None:
        """Change the `title`, `body` or `state` of an issue or a pull request."""
        self.call("PATCH", f"/issues/{number}", fields, by=by)

    def close(self, number: int) -> None:
        """Close an issue, or a pull request without merging it."""
        self.edit(number, state="closed")

    def add_label(self, number: int) -> None:
        """Give an issue the label `agents`."""
        self.call("POST", f"/issues/{number}/labels", {"labels": [self._label_id]})

    def remove_label(self, number: int) -> None:
        """Take the label `agents` from an issue."""
        self.call("DELETE", f"/issues/{number}/labels/{self._label_id}")

    def comment(self, number: int, text: str, *, by: str = REVIEWER) -> Json:
        """Comment on an issue or a pull request."""
        return dict(self.call("POST", f"/issues/{number}/comments", {"body": text}, by=by))

    def comments(self, number: int) -> list[Json]:
        """Return the comments on an issue or a pull request, oldest first."""
        return list(self.call("GET", f"/issues/{number}/comments"))

    def open_pull(self, branch: str, title: str = "A change", body: str = "", *, by: str = WRITER) -> int:
        """Open a pull request into `main` and return its number."""
        request = {"head": branch, "base": "main", "title": title, "body": body}
        return int(self.call("POST", "/pulls", request, by=by)["number"])

    def pull(self, number: int) -> Json:
        """Return a pull request. Its branch is `["head"]["label"]`."""
        return dict(self.call("GET", f"/pulls/{number}"))

    def pulls(self, state: Literal["all", "open", "closed"] = "all") -> list[Json]:
        """Return the pull requests, oldest first."""
        found: list[Json] = []
        for page in count(1):
            entries = self.call("GET", f"/pulls?state={state}&limit={PAGE_SIZE}&page={page}")
            found += entries
            if len(entries) < PAGE_SIZE:
                break
        return sorted(found, key=lambda pull: pull["number"])

    def head(self, number: int) -> str:
        """Return an open pull request's commit, once Gitea has processed the latest push to its branch."""
        branch = self.pull(number)["head"]["label"]
        wait_until(lambda: self.tip(f"refs/pull/{number}/head") == self.tip(branch))
        return self.tip(branch)

    def set_status(self, commit: str, state: str, *, job: str = CI_JOB, description: str = "") -> None:
        """Report a CI job as `pending`, `success`, `failure`, `error` or `warning`."""
        self.call("POST", f"/statuses/{commit}", {"context": job, "state": state, "description": description})

    def review(
        self,
        number: int,
        verdict: Literal["APPROVED", "REQUEST_CHANGES", "COMMENT", "PENDING"],
        text: str = "",
        lines: Sequence[LineRemark] = (),
        *,
        by: str = REVIEWER,
    ) -> Json:
        """Review a pull request's current commit."""
        comments = [{"path": remark.path, "new_position": remark.line, "body": remark.text} for remark in lines]
        request = {"event": verdict, "body": text, "commit_id": self.head(number), "comments": comments}
        return dict(self.call("POST", f"/pulls/{number}/reviews", request, by=by))

    def approve(self, number: int) -> None:
        """Let a pull request's CI pass, and approve it."""
        self.set_status(self.head(number), "success")
        self.review(number, "APPROVED")

    def merge(self, number: int, style: Literal["squash", "merge", "rebase"] = "squash") -> None:
        """Approve and merge a pull request, and delete its branch."""

        def try_merge() -> bool:
            # Gitea refuses while it looks for conflicts, and dismisses approvals some time after a push.
            self.approve(number)
            self.call("POST", f"/pulls/{number}/merge", {"Do": style, "delete_branch_after_merge": True}, by=REVIEWER)
            return True

        wait_until(lambda: self.pull(number)["mergeable"] and try_merge())

    def commit(self, branch: str, files: Mapping[str, str | None], message: str = "A person's change") -> str:
        """Push a commit as the owner, and return it. A new branch starts at `main`; None deletes a file."""
        start = branch if branch in self.branches() else "main"
        while True:
            base = self.tip(start)
            git(self._checkout, "fetch", str(self.bare), start)
            git(self._checkout, "reset", "--hard", "FETCH_HEAD")
            commit = commit_files(self._checkout, files, message)
            try:
                git(self._checkout, "push", self._url_for(OWNER), f"HEAD:refs/heads/{branch}")
            except subprocess.CalledProcessError:
                if self.tip(start) == base:  # otherwise a worker has pushed first
                    raise
            else:
                return commit

    def replay_lost_pushes(self) -> None:
        """Run Gitea's hook again for each pull request whose latest push a killed Gitea has not processed."""
        owner, name = self.full_name.split("/")
        pusher = {"SSH_ORIGINAL_COMMAND": "git-receive-pack", "GITEA_PUSHER_NAME": OWNER, "GITEA_PUSHER_ID": "1"}
        environment = {**os.environ, **pusher, "GITEA_REPO_USER_NAME": owner, "GITEA_REPO_NAME": name}
        for pull in self.pulls("open"):
            branch = pull["head"]["label"]
            old = self.tip(f"refs/pull/{pull['number']}/head")
            if old != self.tip(branch):
                push = f"{old} {self.tip(branch)} refs/heads/{branch}\n".encode()
                hook = self.bare / "hooks" / "post-receive.d" / "gitea"
                subprocess.run([hook], input=push, cwd=self.bare, env=environment, check=True, capture_output=True)

    def branches(self) -> list[str]:
        """Return the names of the branches."""
        return git(self.bare, "branch", "--format=%(refname:short)").split()

    def tip(self, ref: str) -> str:
        """Return the commit of a branch or another ref."""
        return git(self.bare, "rev-parse", "--verify", ref)

    def files(self, ref: str = "main") -> list[str]:
        """Return the paths in a branch or a commit."""
        return git(self.bare, "ls-tree", "-r", "--name-only", ref).splitlines()

    def read(self, path: str, ref: str = "main") -> str:
        """Return a file without its last line break."""
        return git(self.bare, "show", f"{ref}:{path}")

    def _url_for(self, user: str) -> str:
        return self.url.replace("://", f"://{user}:{PASSWORD}@") + ".git"

    def _protect_main(self) -> None:
        rule = {
            "rule_name": "main",
            "enable_push": True,
            "enable_push_whitelist": True,
            "push_whitelist_usernames": [OWNER],
            "required_approvals": 1,
            "dismiss_stale_approvals": True,
            "enable_status_check": True,
            "status_check_contexts": [CI_JOB],
        }
        self.call("POST", "/branch_protections", rule)


def wait_until(condition: Callable[[], object]) -> None:
    """Block until a condition is true. A refused request or connection counts as false."""
    deadline_s = monotonic() + WAIT_S
    while monotonic() < deadline_s:
        with suppress(OSError, GiteaRefusalError, subprocess.CalledProcessError):
            if condition():
                return
        sleep(POLL_S)
    assert condition()


@contextmanager
def running_gitea(folder: Path) -> Iterator[GiteaServer]:
    """Run Gitea for the duration of a `with` block."""
    gitea = GiteaServer(folder)
    try:
        gitea.start()
        gitea.create_users()
        yield gitea
    finally:
        gitea.kill()
