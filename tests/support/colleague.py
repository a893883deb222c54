"""People with a home and a clone of their own, and nginx as `docs/how-to/access.md` configures it."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.integration.command_line import run_command
from tests.support.git import create_repository, git

from claudebench.testing.store import LocalProcess

if TYPE_CHECKING:
    from tests.integration.command_line import CommandResult

    from claudebench.testing import Server

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "access.md"
NGINX = """\
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path a; uwsgi_temp_path b; scgi_temp_path c;
    include claudebench.conf;
}
"""


class Colleague:
    """A user who has Claude Code and a clone of `origin`. With `data_dir`, the owner of that server."""

    def __init__(self, home: Path, origin: str, data_dir: Path | None = None) -> None:
        (home / ".claude").mkdir(parents=True)
        self.home = home
        self.clone = create_repository(home / "clone")
        git(self.clone, "remote", "add", "origin", origin)
        self.data_dir = data_dir or home / "data"
        self.settings = home / ".claude" / "settings.json"
        self._variables = {
            "HOME": str(home),
            "XDG_CONFIG_HOME": str(home / ".config"),
            "CLAUDEBENCH_DATA_DIR": str(self.data_dir),
        }

    async def run(self, *words: object, given: str = "", **variables: str) -> CommandResult:
        """Run a command line in the clone."""
        return await run_command(self.clone, *words, given=given.encode(), environment=self._variables | variables)

    async def read(self, *words: object) -> Any:
        """Return the JSON of a command line that must succeed."""
        done = await self.run(*words, "--json")
        assert done.code == 0, done
        return json.loads(done.out)

    async def join(self, command: str, *options: object) -> CommandResult:
        """Run the command that `member add` has printed."""
        echo, token, pipe, program, *words = command.split()
        assert (echo, pipe, program) == ("echo", "|", "claudebench")
        return await self.run(*words, "--no-check", *options, given=token)

    def hook(self, event: str) -> dict[str, Any]:
        """Return the last hook of Claude Code for an event."""
        return dict(json.loads(self.settings.read_text())["hooks"][event][-1]["hooks"][0])

    async def send(self, name: str, **fields: object) -> str:
        """Send an event as Claude Code does with its settings, and return the reply."""
        hook = self.hook(name)
        event = {"hook_event_name": name, "session_id": str(self.home).replace("/", "-"), "cwd": str(self.clone)}
        if hook["type"] == "command":
            words = ["sh", "-c", hook["command"]]
        else:
            headers = [f"-H{key}: {value}" for key, value in hook["headers"].items() if "$" not in value]
            headers.append("-Hclaudebench-entrypoint: cli")
            words = [
                "curl",
                "-qsS",
                "--noproxy",
                "*",
                "-Hcontent-type: application/json",
                "-d@-",
                hook["url"],
                *headers,
            ]
        text = json.dumps(event | fields)
        variables = self._variables | {"CLAUDE_CODE_ENTRYPOINT": "cli"}
        return await asyncio.to_thread(
            subprocess.check_output, words, input=text, text=True, cwd=self.clone, env=variables
        )

    async def judge(self, command: str) -> str:
        """Return the reply to the hook before a shell command."""
        return await self.send("PreToolUse", tool_name="Bash", tool_input={"command": command})


class DocumentedProxy(LocalProcess):
    """nginx with a self-signed certificate. It runs as the owner of the server, who needs no token."""

    def __init__(self, folder: Path, server: Server) -> None:
        super().__init__(folder)
        self.url = f"https://localhost:{self.port}"
        self.certificate = folder / "bench.example.com.pem"
        self._server = server

    def _prepare(self) -> list[str | Path]:
        certify = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        files = f"-addext subjectAltName=DNS:localhost -keyout bench.example.com.key -out {self.certificate.name}"
        subprocess.run(f"{certify} {files}".split(), cwd=self._folder, check=True, capture_output=True)
        (text,) = re.findall(r"```nginx\n(.*?)```", PAGE.read_text(), flags=re.DOTALL)
        text = text.replace("listen 443", f"listen 127.0.0.1:{self.port}").replace(":7420", f":{self._server.port}")
        (self._folder / "claudebench.conf").write_text(re.sub(r"/etc/ssl/\w+", str(self._folder), text))
        user = "user root;\n" if os.geteuid() == 0 else ""  # the namespace of the real clients has no other user
        (self._folder / "nginx.conf").write_text(user + NGINX)
        return [shutil.which("nginx") or "/usr/sbin/nginx", "-p", self._folder, "-c", "nginx.conf", "-e", "stderr"]
