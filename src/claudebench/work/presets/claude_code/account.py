"""The account that pays for Claude Code.

In a terminal, Claude Code asks whether to use ANTHROPIC_API_KEY, and remembers the answer. Without a terminal, it uses
the key whatever the answer was. So a key that the user has declined is withheld from it.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.adapters.claude_code.settings import user_servers, user_settings
from claudebench.agents.setup.json_settings import section
from claudebench.work.presets.sandbox.needs import is_switched_on, read_json

if TYPE_CHECKING:
    from claudebench.work.programs.sandbox.sandbox import Sandbox

KEY = "ANTHROPIC_API_KEY"
REMEMBERED_CHARACTERS = 20  # it remembers a key by its end
RESTORE_KEY = Path(__file__).with_name("restore_key.sh")
STATUS_TIMEOUT_S = 5


class ClaudeLoginStatus(msgspec.Struct, rename="camel"):
    """The output of `claude auth status`."""

    logged_in: bool
    auth_method: str
    api_provider: str = ""
    api_key_source: str | None = None
    subscription_type: str | None = None
    email: str | None = None


def describe_account(program: str) -> str | None:
    """Ask Claude Code for its login, with the variables that its runs get."""
    try:
        process = subprocess.run(  # noqa: S603 - the user's own program
            (program, "auth", "status"),
            env={**os.environ, **withhold_declined_key(sandbox=None)},
            input=b"",
            capture_output=True,
            timeout=STATUS_TIMEOUT_S,
            check=False,  # it exits with 1 if it is not logged in
        )
        status = msgspec.json.decode(process.stdout, type=ClaudeLoginStatus)
    except (subprocess.TimeoutExpired, msgspec.DecodeError):
        return None
    is_declined = _is_key_declined()
    if not status.logged_in:
        reason = f", and you have declined {KEY} in it" if is_declined else ""
        return f"is not logged in{reason}; type: claude auth login"
    account = _name_account(status)
    if not account:
        return None
    if is_declined and status.api_key_source != KEY:  # its settings can also set the variable
        return f"uses {account}, not the {KEY} that you have declined"
    return f"uses {account}"


def withhold_declined_key(sandbox: Sandbox | None) -> dict[str, str]:
    """Return the variables that keep Claude Code from using a declined key, or none if there is no such key."""
    if not _is_key_declined():
        return {}
    is_kept_from_sandbox = sandbox and KEY not in sandbox.project.sandbox_variables
    if is_kept_from_sandbox or _hides_keys_from_shell():
        return {KEY: ""}
    # The project's tests can need the key. Claude Code's shell reads CLAUDE_ENV_FILE before each command.
    return {
        KEY: "",
        "CLAUDE_ENV_FILE": str(RESTORE_KEY),
        "CLAUDEBENCH_DECLINED_API_KEY": os.environ[KEY],
        "CLAUDEBENCH_USER_ENV_FILE": os.environ.get("CLAUDE_ENV_FILE", ""),
    }


def _is_key_declined() -> bool:
    key = os.environ.get(KEY, "").strip()
    if not key:
        return False
    try:
        answers = section(read_json(user_servers(Path.home())), "customApiKeyResponses")
    except (OSError, ValueError):  # then Claude Code knows no answer either
        return False
    ending = key[-REMEMBERED_CHARACTERS:]
    return ending in answers.get("rejected", ()) and ending not in answers.get("approved", ())


def _hides_keys_from_shell() -> bool:
    """Return whether the user has told Claude Code to remove keys from the environment of its commands."""
    variables = {**os.environ, **section(read_json(user_settings(Path.home())), "env")}
    return is_switched_on(variables.get("CLAUDE_CODE_SUBPROCESS_ENV_SCRUB"))


def _name_account(status: ClaudeLoginStatus) -> str | None:
    if status.auth_method == "third_party":
        return f"your account at the provider {status.api_provider}"
    if status.api_key_source:
        return f"the API key from {status.api_key_source}"
    if status.auth_method == "claude.ai":
        details = ", ".join(filter(None, (status.subscription_type, status.email)))
        return f"your Claude subscription ({details})" if details else "your Claude login"
    if status.auth_method == "oauth_token":
        # The status does not name the variable, so it is certain only if there is one.
        variables = [name for name in ("ANTHROPIC_AUTH_TOKEN", "CLAUDE_CODE_OAUTH_TOKEN") if os.environ.get(name)]
        return f"the token from {variables[0]}" if len(variables) == 1 else None
    return None
