"""Checks whether Claude Code still sends its tool calls to a server, according to its settings files.

Claude Code reads its settings again while a session runs. `git clean -fdx`, a checkout or one line in another file can
therefore remove the hooks of a running session. It also ignores a whole file in which one known setting has a value of
the wrong type (measured with 2.1.349), so the types of common settings are checked. Other settings are not checked.
"""

from __future__ import annotations

import json
import os
import re
import stat
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Annotated, Any, Literal
from urllib.parse import parse_qsl, urlsplit

import msgspec
from msgspec import Meta

from claudebench.agents.guard.paths.globs import globs_of
from claudebench.agents.setup.json_settings import find_remote_url
from claudebench.agents.setup.settings_files import UTF16, decode, encoding_of
from claudebench.base.settings import LOOPBACK

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.agents.guard.paths.globs import Globs

HOOK_PATH = "/hooks/claude-code"
PLUGIN = "claudebench@"
HOOKS_ON = '--settings={"disableAllHooks":false}'  # this option overrides the settings files
HOOK_EVENTS = ("PreToolUse", "PreSkillShellCommand", "ConfigChange")
FILE_BYTES_MAX = 1_048_576
FOLDERS_MAX = 32
TIMEOUT_MIN_S = 1  # a hook with less time has no effect
MANAGED_SETTINGS = {
    "linux": "/etc/claude-code/managed-settings.json",
    "darwin": "/Library/Application Support/ClaudeCode/managed-settings.json",
}
CURL = "curl -qsf --noproxy 127.0.0.1,localhost -H content-type:application/json --data-binary @-"
"""Begins the command that replaces an http hook in the settings of a project."""
_CURL_HOOK = re.compile(rf"""{re.escape(CURL)} '([^']+)'( -H "[\w-]+: \$?\w+")* \|\| true""")
_decode = msgspec.json.Decoder().decode
Json = dict[str, Any]


class _HttpHook(msgspec.Struct, tag="http", tag_field="type"):
    url: str
    headers: dict[str, str] = {}
    timeout: Annotated[float, Meta(gt=0)] = TIMEOUT_MIN_S
    condition: str | None = msgspec.field(default=None, name="if")


class _CommandHook(msgspec.Struct, tag="command", tag_field="type"):
    command: str
    args: list[str] = []
    timeout: Annotated[float, Meta(gt=0)] = TIMEOUT_MIN_S
    condition: str | None = msgspec.field(default=None, name="if")
    is_async: bool = msgspec.field(default=False, name="async")


class _PromptHook(msgspec.Struct, tag="prompt", tag_field="type"):
    prompt: str


class _AgentHook(msgspec.Struct, tag="agent", tag_field="type"):
    prompt: str


class _McpToolHook(msgspec.Struct, tag="mcp_tool", tag_field="type"):
    server: str
    tool: str


class _HookGroup(msgspec.Struct):
    hooks: list[_HttpHook | _CommandHook | _PromptHook | _AgentHook | _McpToolHook]
    matcher: str = ""


class _Permissions(msgspec.Struct, rename="camel", frozen=True):
    allow: list[str] = []
    ask: list[str] = []
    deny: list[str] = []
    additional_directories: list[str] = []
    default_mode: Literal["default", "plan", "acceptEdits", "auto", "dontAsk", "bypassPermissions"] = "default"


class _StatusLine(msgspec.Struct):
    type: Literal["command"]
    command: str


class _Settings(msgspec.Struct, rename="camel"):
    """The common settings of Claude Code with their types. It ignores a file that does not match them."""

    hooks: dict[str, list[_HookGroup]] = {}
    schema: str = msgspec.field(default="", name="$schema")
    allowed_http_hook_urls: list[str] = []
    always_thinking_enabled: bool = False
    cleanup_period_days: Annotated[int, Meta(ge=1)] = 30
    disable_all_hooks: bool = False
    disabled_mcpjson_servers: list[str] = []
    enable_all_project_mcp_servers: bool = False
    enabled_mcpjson_servers: list[str] = []
    enabled_plugins: dict[str, bool] = {}
    env: dict[str, str] = {}
    include_co_authored_by: bool = True
    language: str = ""
    model: str = ""
    output_style: str = ""
    permissions: _Permissions = _Permissions()
    status_line: _StatusLine | None = None


class UnreadableSettings(Exception):
    """A settings file exists but has no readable settings."""


def files_of(event: Json) -> list[str]:
    """Return the settings files of a session, as far as a ConfigChange event identifies them.

    After a change of the user's settings, the repository is any folder above the working directory.
    """
    transcript = str(event.get("transcript_path") or "")
    cwd = str(event.get("cwd") or "")
    user_folder = transcript.partition("/projects/")[0] if "/projects/" in transcript else "~/.claude"
    if event.get("source") in ("project_settings", "local_settings"):
        folders = [PurePosixPath(str(event.get("file_path"))).parent]
    else:
        folder = PurePosixPath(cwd)
        folders = [ancestor / ".claude" for ancestor in [folder, *folder.parents][:FOLDERS_MAX]]
    names = ("settings.json", "settings.local.json")
    return [f"{user_folder}/settings.json", *(str(folder / name) for folder in folders for name in names)]


def find_problem(files: Iterable[str], server: str, *, is_forced: bool = False) -> str | None:
    """Return why tool calls would no longer reach a server, or None if they do. Blocks while it reads the files.

    Args:
        files: paths of settings files, which may not exist.
        server: host and port of the server, as in the URL of its hooks, and the query of this URL. `by=plugin` and
            `by=settings` mean that the hooks are in none of the files, but in a plugin or an argument of Claude Code.
        is_forced: whether Claude Code has the option `HOOKS_ON`.
    """
    host, _, query = server.partition("?")
    try:
        managed = dict(_read_all(MANAGED_SETTINGS.values()))
        settings_by_file = managed | dict(_read_all(map(os.path.expanduser, files)))
    except UnreadableSettings as error:
        return str(error)
    if is_forced:
        for file, settings in settings_by_file.items():
            settings_by_file[file] = settings | {"disableAllHooks": False}
        settings_by_file |= managed  # the option does not override the administrator's settings
    if not _find_hook_problem(managed, host):
        return None  # nobody else can disable the hooks that an administrator has set
    if dict(parse_qsl(query)).get("by") in ("plugin", "settings"):
        return _find_disabling_setting(settings_by_file, f"http://{host}{HOOK_PATH}?{query}")
    return _find_hook_problem(settings_by_file, host)


def _find_disabling_setting(settings_by_file: dict[str, Json], url: str) -> str | None:
    """Return how the settings disable the hook at `url`, which a plugin or an argument defines, or None."""
    for file, settings in settings_by_file.items():
        if settings.get("disableAllHooks"):
            return f"{file} disables all hooks"
        plugins = settings.get("enabledPlugins")
        if not isinstance(plugins, dict):
            continue
        for name, is_enabled in plugins.items():
            if name.startswith(PLUGIN) and not is_enabled:
                return f"{file} disables the plugin {name}"
    allowed = _allowed_urls(settings_by_file)
    return None if allowed is None or allowed.match(url) else f"the settings do not allow hooks to call {url}"


def _allowed_urls(settings_by_file: dict[str, Json]) -> Globs | None:
    """Return the patterns of `allowedHttpHookUrls` from all files, or None if no file restricts the URLs."""
    is_restricted = False
    patterns: list[str] = []
    for settings in settings_by_file.values():
        if "allowedHttpHookUrls" in settings:
            is_restricted = True
            urls = settings["allowedHttpHookUrls"]
            if isinstance(urls, list):
                patterns.extend(map(str, urls))
    return globs_of(tuple(patterns)) if is_restricted else None


def _find_hook_problem(settings_by_file: dict[str, Json], server: str) -> str | None:
    """Return why these settings do not send each of `HOOK_EVENTS` for every tool to `server`, or None if they do."""
    for file, settings in settings_by_file.items():
        if settings.get("disableAllHooks"):
            return f"{file} disables all hooks"
    allowed = _allowed_urls(settings_by_file)
    # For each event, collect the tool patterns of the hooks that reach the server through an allowed URL.
    matchers: dict[str, set[str]] = {event: set() for event in HOOK_EVENTS}
    errors = []
    for file, settings in settings_by_file.items():
        try:
            hooks = msgspec.convert(settings, _Settings).hooks
        except msgspec.ValidationError as error:
            errors.append(f" (the hooks in {file} are ignored: {error})")
            continue
        for event in HOOK_EVENTS:
            for matcher, url in _urls_of(hooks.get(event, [])):
                if _is_hook_url(url, server) and (allowed is None or allowed.match(url)):
                    matchers[event].add(matcher)
    missing = ", ".join(event for event in HOOK_EVENTS if not _match_all(matchers[event]))
    if not missing:
        return None
    first_error = errors[0] if errors else ""
    return f"the settings have no working hook for {missing} at http://{server}{HOOK_PATH}{first_error}"


def _urls_of(groups: list[_HookGroup]) -> Iterator[tuple[str, str]]:
    """Yield the URLs that receive events without a further condition, each with its matcher."""
    for group in groups:
        for hook in group.hooks:
            if not isinstance(hook, _HttpHook | _CommandHook) or hook.condition is not None:
                continue
            if isinstance(hook, _HttpHook):
                url = hook.url
            elif hook.args or hook.is_async:
                continue
            else:
                curl_match = _CURL_HOOK.fullmatch(hook.command)
                url = curl_match[1] if curl_match else find_remote_url(hook.command)
            if url and hook.timeout >= TIMEOUT_MIN_S:
                yield group.matcher, url


def _match_all(matchers: set[str]) -> bool:
    """Whether each tool has a matcher: one for all tools, or one for some names and one for all others."""
    return bool(matchers & {"", "*"}) or any(f"^(?!({names})$)" in matchers for names in matchers)


def _read_all(files: Iterable[str]) -> Iterator[tuple[str, Json]]:
    """Yield the path and the settings of each file that exists. Raise UnreadableSettings for a broken one."""
    for file in files:
        try:
            yield file, _read(file)
        except FileNotFoundError:
            continue
        except (OSError, ValueError, RecursionError) as error:
            raise UnreadableSettings(f"{file} cannot be read as settings") from error


def _read(path: str) -> Json:
    """Read a settings file. Raise ValueError unless it is a regular file of limited size with a JSON object."""
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)  # a pipe must not block
    with os.fdopen(fd, "rb") as file:
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise ValueError("not a regular file")
        text = file.read(FILE_BYTES_MAX + 1)
    settings = _parse(text) if len(text) <= FILE_BYTES_MAX else None
    if not isinstance(settings, dict):
        raise ValueError("not a JSON object, or too large")  # noqa: TRY004 - the text is wrong, not its type
    return settings


def _parse(data: bytes) -> Any:
    """Parse a settings file. Invalid JSON counts as empty, unless the file may contain hooks that matter."""
    text = decode(data, "replace")
    try:
        json.loads(text)  # accepts all that Claude Code accepts, unlike msgspec
    except json.JSONDecodeError:
        # Claude Code ignores such a file. Two cases raise below instead: UTF-16, which Claude Code still reads if it
        # has an odd last byte, and a file with our hooks, whose error the user should see.
        if encoding_of(data) != UTF16 and HOOK_PATH not in text:
            return {}
    return _decode(text)


def _is_hook_url(url: str, server: str) -> bool:
    return is_same_server(url, f"//{server}") and urlsplit(url).path.endswith(HOOK_PATH)


def is_same_server(*urls: str) -> bool:
    """Return whether URLs have the same host and port. All names of loopback count as one host."""
    servers = set()
    try:
        for url in urls:
            parts = urlsplit(url)
            host = "localhost" if parts.hostname in LOOPBACK else parts.hostname
            servers.add((host, parts.port))
    except ValueError:
        return False
    return len(servers) == 1
