"""A worker keeps its forge tokens to itself."""

from __future__ import annotations

import os
import subprocess
import sys
from base64 import b64encode
from typing import TYPE_CHECKING

from tests.support.web_server import WebReply, scripted_web_server

from claudebench.base.machine.forge_tokens import TOKEN_VARIABLES

if TYPE_CHECKING:
    from pathlib import Path

SECRET = "the-secret-of-this-test"
WORKER = """
import asyncio, pathlib, subprocess, sys, psutil
from claudebench.base.machine.forge_tokens import withhold_tokens
from claudebench.work.git.command import Git

withhold_tokens()
print(psutil.Process().environ())
if sys.platform == "linux":
    print(pathlib.Path("/proc/self/environ").read_bytes())
subprocess.run("env")
helper = "credential.helper=!echo username=me; echo password=$GH_TOKEN #"
git = Git(pathlib.Path.cwd(), ("-c", "credential.helper=", "-c", helper, "-c", "alias.local=!env"))
print(asyncio.run(git.run("local")))
asyncio.run(git.run("ls-remote", sys.argv[1], codes=[128]))
"""


def test_only_the_credential_helper_gets_a_withheld_token(tmp_path: Path) -> None:
    """Neither a child, nor a local git command, nor the worker's visible environment has any of the tokens."""
    environment = {**os.environ, **dict.fromkeys(TOKEN_VARIABLES, SECRET), "no_proxy": "*", "OTHER": "still-there"}
    with scripted_web_server() as remote:
        remote.always(WebReply(status=401, headers={"WWW-Authenticate": 'Basic realm="git"'}))
        command = [sys.executable, "-c", WORKER, remote.url]
        seen = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
    assert "still-there" in seen
    assert SECRET not in seen
    assert remote.requests[-1].headers["authorization"] == "Basic " + b64encode(f"me:{SECRET}".encode()).decode()
