"""Recognises calls that read the user's token for a forge. With the token, a script could do all that is refused."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.agents.guard.confinement.places import Place
from claudebench.agents.guard.facts.argv import arguments_of
from claudebench.agents.guard.paths.call_paths import PATH_CHARS_MAX

if TYPE_CHECKING:
    from claudebench.agents.guard.confinement.places import Places
    from claudebench.base.shell import ShellCommand

# These patterns match the operands, each followed by a space.
_CLIENT_PRINTS = re.compile(r"auth (token|git-credential) |config get (\S+ )?(oauth_)?token ")
_KEYRING_PRINTS = re.compile(r"(find-\w+-password|lookup|search|get) .{0,200}\b(gh:|git(hub|lab|ea)|forgejo|codeberg)")
_PRINTS_TOKEN = {
    "gh": _CLIENT_PRINTS,
    "glab": _CLIENT_PRINTS,
    "tea": re.compile(r"logins? (helper|git-credential|edit|e) "),
    "git": re.compile(r"credential[ -]"),
    "security": _KEYRING_PRINTS,
    "secret-tool": _KEYRING_PRINTS,
    "keyring": _KEYRING_PRINTS,
}
_LOGIN_FILE = re.compile(
    r"/(\.config|Application Support)/(gh|tea|glab-cli|hub|git/credentials)(/|$)"
    r"|/(gh/hosts\.yml|tea/config\.yml|\.tea/tea\.yml|\.git-credentials|\.netrc)$"
    r"|^/proc/(?!self/).*/environ$"  # the worker and the user's shell can have the token in a variable
)
_INTERPRETERS = ("python", "node", "deno", "bun", "ruby", "perl", "php")
_QUOTED_PATH = re.compile(r"""["'](~?/[^"']{1,200})["']""")


def reads_login(command: ShellCommand, places: Places) -> bool:
    """Whether a command prints a forge's token, or names a file that holds one."""
    paths = [*command.words[1:], *(redirect.target for redirect in command.redirects)]
    if command.program.startswith(_INTERPRETERS):
        paths += _QUOTED_PATH.findall(" ".join(command.words))
    return _prints_token(command) or any(is_login_file(path, command.directory, places) for path in paths)


def is_login_file(word: str, directory: str, places: Places) -> bool:
    """Whether a path holds the user's login. The project's files and a test's temporary files do not."""
    path = places.paths.absolute(word[:PATH_CHARS_MAX], directory)
    match = _LOGIN_FILE.search(path)
    if not match:
        return False
    is_in_home = path[: match.start()] == places.worktree.home
    return is_in_home or places.locate(word, directory) not in (Place.OWN, Place.TEMPORARY)


def _prints_token(command: ShellCommand) -> bool:
    if command.program not in _PRINTS_TOKEN:
        return command.program.startswith("git-credential")
    arguments = arguments_of(command.program, command.words)
    phrase = " ".join((*arguments.operands, ""))
    if phrase.startswith("auth status "):
        return not arguments.options.isdisjoint(("-t", "--show-token"))
    return _PRINTS_TOKEN[command.program].match(phrase) is not None
