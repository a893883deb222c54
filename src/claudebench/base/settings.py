"""Settings of a server.

Sources, highest priority first: options of the command line, `CLAUDEBENCH_*` variables, `config.toml` in the user's
configuration directory, defaults. A setting has the same name in all of them. No setting is read from the working
directory, because a repository could then run code in the server or receive the user's token.
"""

from __future__ import annotations

import os
from ipaddress import IPv4Network, IPv6Network, ip_network
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, get_args
from urllib.parse import urlsplit

import msgspec
import tomli
from msgspec import Meta
from platformdirs import user_config_path, user_data_path

from claudebench.base.timeouts import DEFAULT_TIMEOUTS, Timeouts
from claudebench.errors import SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

FILE = "config.toml"
PREFIX = "CLAUDEBENCH_"
SECRET_NAMES = frozenset({"token"})
CLIENT_NAMES = frozenset({"url", "token_file", "hook_token", "server_user", "task", "epoch", "in_sandbox", "lock_term"})
"""`CLAUDEBENCH_*` variables that only clients read. A server ignores them instead of rejecting them as unknown."""
INTERNAL_NAMES = frozenset({"timeouts"})
"""Settings for tests, which the reference and `config show` leave out."""
NOTIFY_AFTER_MS = 20_000
DEFAULT = "default"
ENVIRONMENT = "env"
LOOPBACK = frozenset({"127.0.0.1", "localhost", "::1"})
ALL_ADDRESSES = frozenset({"0.0.0.0", "::"})  # noqa: S104 - only if the user chooses it
ACCEPTED = {
    "advertise": "a URL such as http://node-1.example:7420",
    "host": "an address or a host name, such as 127.0.0.1",
    "otlp_endpoint": "a URL such as http://127.0.0.1:4318",
    "prices": "dollars for a million tokens, such as my-model=3/15 or my-model=3/15/0.3/3.75",
    "redis_url": "the URL of a store, or leave it out to use the embedded store",
    "timeouts": "a JSON object with fields of claudebench.base.timeouts.Timeouts",
    "token": "at least 16 characters",
    "trusted_proxies": "addresses and networks such as 10.0.0.5,10.1.0.0/16",
    "workspace": "1 to 40 characters of a-z, 0-9 and -",
}
"""The accepted values of settings whose type does not describe them."""
ACCEPTED_BY_TYPE = {str: "text", bool: "true or false", Path: "a path"}

NO_HOME = Path("/dev/null")  # no file can exist below it


def user_file() -> Path:
    """Return the path of the user's settings."""
    return _user_path(user_config_path) / FILE


def _default_rules_file() -> Path:
    return user_file().with_name("rules.toml")


def _user_path(find: Callable[[str], Path]) -> Path:
    """Return a directory of the user. It never depends on the working directory, even if the user has no home.

    `find` receives the application's name and returns the platform's directory for it.
    """
    try:
        return NO_HOME / find("claudebench")  # an absolute path replaces NO_HOME
    except RuntimeError:
        return NO_HOME / "claudebench"


RATE = r"[0-9]{1,4}(\.[0-9]+)?"
NotEmpty = Annotated[str, Meta(min_length=1)]
Token = Annotated[str, Meta(min_length=16)]


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a server. `load` checks the values; the constructor does not."""

    host: Annotated[NotEmpty, Meta(description="address to listen on; 0.0.0.0 for all of this machine")] = "127.0.0.1"
    port: Annotated[int, Meta(ge=0, le=65_535, description="port to listen on; 0 selects a free port")] = 7420
    processes: Annotated[int, Meta(ge=1, le=64, description="processes that run commands, one for each core")] = 1
    advertise: Annotated[
        Annotated[str, Meta(pattern=r"^https?://[^\s/]+\S*\Z")] | None,
        Meta(description="URL at which other machines reach this server; default: its own address"),
    ] = None
    data_dir: Annotated[Path, Meta(description="directory of the store, the lock and the operator token")] = (
        msgspec.field(default_factory=lambda: _user_path(user_data_path))
    )
    redis_url: Annotated[
        NotEmpty | None, Meta(description="Redis or Valkey >= 7.0 to use instead of the embedded store")
    ] = None
    confirm_replicas: Annotated[
        int, Meta(ge=0, le=16, description="replicas of the store that must have a change before it is acknowledged")
    ] = 0
    consensus: Annotated[
        NotEmpty | None,
        Meta(description="what decides on the leader, locks, votes and shared state: `store`, or an `etcd://` URL"),
    ] = None
    database_url: Annotated[
        str | None,
        Meta(
            description="PostgreSQL URL of the SQL record, or `none`; default: SQLite for the embedded store, else none"
        ),
    ] = None
    workspace: Annotated[
        str, Meta(pattern=r"^[a-z0-9-]{1,40}\Z", description="workspace of a request whose path names none")
    ] = "default"
    durability: Annotated[
        Literal["everysec", "always"], Meta(description="how often the embedded store syncs to disk")
    ] = "everysec"
    limits: Annotated[
        Literal["on", "off"],
        Meta(description="rate limits and the detection of agents in a loop; circuits and timeouts always apply"),
    ] = "on"
    tracing: Annotated[
        Literal["on", "off"],
        Meta(description="record what each request did, for `claudebench server trace`"),
    ] = "on"
    otlp_endpoint: Annotated[
        Annotated[str, Meta(pattern=r"^https?://[^\s/]+\S*\Z")] | None,
        Meta(
            description="OpenTelemetry collector that receives all traces, such as http://127.0.0.1:4318; default: the "
            "variable OTEL_EXPORTER_OTLP_ENDPOINT"
        ),
    ] = None
    notify: Annotated[
        Literal["on", "off"],
        Meta(
            description="when an agent has waited for you for 20 seconds: a notification on the desktop of this "
            "machine, and the bell of a terminal that shows `claudebench`. The end of a run is also notified"
        ),
    ] = "off"
    retain_days: Annotated[
        int,
        Meta(
            ge=1,
            le=3650,
            description="days to keep finished tasks and handled events; at most 200,000 of these tasks and 500,000 of "
            "these events are kept",
        ),
    ] = 7
    record_days: Annotated[
        int,
        Meta(ge=1, le=36_500, description="days to keep the rows of the SQL record, including the audit rows"),
    ] = 90
    record_max_mb: Annotated[
        int,
        Meta(ge=1, le=2**30, description="size of `record.db` in MB above which its oldest rows are deleted earlier"),
    ] = 1024
    todo_tasks: Annotated[
        Literal["on", "off"],
        Meta(description="make a task of each todo of an agent, so that another agent can continue if it dies"),
    ] = "off"
    undo: Annotated[
        Literal["on", "off"],
        Meta(description="save the files of a checkout before an agent changes them, for `claudebench undo`"),
    ] = "on"
    undo_days: Annotated[int, Meta(ge=1, le=3650, description="days for which a call can be undone")] = 7
    undo_max_mb: Annotated[
        int, Meta(ge=1, le=2**30, description="size of the snapshots in MB above which the oldest are deleted earlier")
    ] = 2048
    priority_aging: Annotated[
        int,
        Meta(
            ge=0,
            le=100,
            description="points of priority that a waiting task gains per minute; 0 switches this off",
        ),
    ] = 1
    approval_wait: Annotated[
        int,
        Meta(
            ge=0,
            le=3600,
            description="seconds that a tool call waits for your approval if its agent has no dialog; 0 refuses it at "
            "once",
        ),
    ] = 300
    dialog_after: Annotated[
        int,
        Meta(
            ge=0,
            le=3600,
            description="seconds after which Codex, Gemini and Copilot ask in their own dialog if nobody has answered; "
            "Claude Code's dialog opens at once",
        ),
    ] = 20
    prices: Annotated[
        Annotated[str, Meta(pattern=rf"^\s*([^\s,=]+={RATE}/{RATE}(/{RATE}/{RATE})?([\s,]+|\Z))*\Z")] | None,
        Meta(description="dollars for 1 M tokens, comma-separated: `MODEL=INPUT/OUTPUT[/CACHE_READ/CACHE_WRITE]`"),
    ] = None
    max_memory: Annotated[str | None, Meta(description="memory limit of the embedded store, such as 512mb")] = None
    max_streams: Annotated[
        int, Meta(ge=0, le=50_000, description="maximum number of open WebSockets and event streams")
    ] = 1000
    max_connections: Annotated[
        int,
        Meta(
            ge=1,
            le=50_000,
            description="maximum number of other open connections; as many may also wait for tasks; 64 are kept for "
            "hooks",
        ),
    ] = 1000
    allowed_hosts: Annotated[
        str, Meta(description="additional names, comma-separated, that the Host header may contain")
    ] = ""
    trusted_proxies: Annotated[
        str, Meta(description="addresses and networks, comma-separated, whose header X-Forwarded-For names the client")
    ] = ""
    rules_file: Annotated[Path, Meta(description="file of your own guard rules, reloaded when it changes")] = (
        msgspec.field(default_factory=_default_rules_file)
    )
    audit_key_file: Annotated[
        Path | None,
        Meta(description="file of the audit key, shared by all servers of a store; default: audit.key in data_dir"),
    ] = None
    log_file: Annotated[
        Path | None,
        Meta(
            description="file of the log once the server is ready, renamed at 8 MB to FILE.1; default: standard error"
        ),
    ] = None
    adopt_record: Annotated[
        bool, Meta(description="let a store that lost all its data use the existing SQL database; set it for one start")
    ] = False
    app: Annotated[
        str,
        Meta(
            description="installed modules and paths of Python files, comma-separated, whose handlers and hooks the "
            "server loads"
        ),
    ] = ""
    webhook_allowed_hosts: Annotated[
        str,
        Meta(description="hosts and networks, comma-separated, that webhooks may reach besides the public Internet"),
    ] = ""
    token: Annotated[Token | None, Meta(description="bearer token that every request must carry")] = None
    timeouts: Annotated[Timeouts, Meta(description="internal timeouts")] = DEFAULT_TIMEOUTS

    @property
    def uses_etcd(self) -> bool:
        """Whether `consensus` names an etcd."""
        return self.consensus not in {None, "store"}

    @property
    def audit_key_path(self) -> Path:
        """The file of the audit key: `audit_key_file` or its default."""
        return self.audit_key_file or self.data_dir / "audit.key"

    @property
    def rules_file_error(self) -> str:
        """Why `rules_file` cannot be right, or "". The default file is optional."""
        if self.rules_file.exists() or self.rules_file == _default_rules_file():
            return ""
        return f"the rules file {self.rules_file} does not exist; create it, or correct the setting rules_file"

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can connect."""
        return self.host in LOOPBACK


FIELDS = {field.name: field for field in msgspec.structs.fields(Settings)}


def load(**options: Any) -> Settings:
    """Return the settings from all sources; an option that is None is not set.

    Relative paths of the user's file start at its directory, others at the working directory.

    Raises:
        SettingsError: a name is unknown or a value is not accepted.
    """
    in_options = {name: value for name, value in options.items() if value is not None}
    _check_names(in_options, "the options")
    in_environment = _environment_settings()
    in_file = _file_settings()
    file = user_file()
    labels = {
        **{name: f"{name} in {file}" for name in in_file},
        **{name: f"{PREFIX}{name.upper()}" for name in in_environment},
        **{name: f"--{name.replace('_', '-')}" for name in in_options},
    }
    from_file = in_file.keys() - in_environment.keys() - in_options.keys()
    values = {}
    for name, value in (in_file | in_environment | in_options).items():
        directory = file.parent if name in from_file else Path()
        values[name] = _converted(name, value, labels[name], directory)
    settings = Settings(**values)
    if settings.host not in LOOPBACK | ALL_ADDRESSES and not settings.token:
        raise SettingsError(
            f"on {settings.host} alone, your own agents need a token too; use the host 0.0.0.0, or set {PREFIX}TOKEN"
        )
    return settings


def absolute(name: str, value: str) -> str:
    """Return the value of a setting in a form that does not depend on the working directory."""
    return str(_converted(name, value, name, Path())) if value else ""


def sources() -> dict[str, str]:
    """Return the source of each setting when no option is given: `env`, `config.toml` or `default`."""
    in_file = _file_settings()
    in_environment = _environment_settings()

    def find_source(name: str) -> str:
        if name in in_environment:
            return ENVIRONMENT
        return FILE if name in in_file else DEFAULT

    return {name: find_source(name) for name in FIELDS if name not in INTERNAL_NAMES}


def _environment_settings() -> dict[str, str]:
    """Return the settings in `CLAUDEBENCH_*` variables, by setting name. Raise SettingsError for an unknown name."""
    values = {name: value for name, value in os.environ.items() if name.upper().startswith(PREFIX)}
    for name in values:
        if name != name.upper():
            raise SettingsError(f"{name} in the environment is not a setting; write it in capitals: {name.upper()}")
    values = {name.removeprefix(PREFIX).lower(): value for name, value in values.items()}
    _check_names(values.keys() - CLIENT_NAMES, "the environment", prefix=PREFIX)
    # A member's or a task's token is a client credential. It must not become the token that this server requires.
    if values.get("token", "").startswith(("cbm_", "cba_", "cbt_")):
        del values["token"]
    # An empty variable is the same as an unset one.
    return {name: value for name, value in values.items() if value and name not in CLIENT_NAMES}


def _file_settings() -> dict[str, Any]:
    """Return the settings in the user's `config.toml`, or {} without that file. Only their names are validated."""
    path = user_file()
    try:
        values = tomli.loads(path.read_text(encoding="utf-8"))
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except OSError as error:
        raise SettingsError(f"{path} cannot be read: {error.strerror}") from None
    except (tomli.TOMLDecodeError, UnicodeDecodeError) as error:
        raise SettingsError(f"{path} is not valid TOML: {error}") from None
    _check_names(values, str(path))
    return values


def _check_names(names: Iterable[str], where: str, prefix: str = "") -> None:
    """Raise SettingsError for a name that is not a setting. With `prefix`, the message spells it as a variable."""

    def shown(name: str) -> str:
        return f"{prefix}{name.upper()}" if prefix else name

    for name in names:
        if name not in FIELDS:
            near = nearest(name, FIELDS)
            hint = f"; did you mean {shown(near)}?" if near else ""
            raise SettingsError(f"{shown(name)} in {where} is not a setting{hint}")


def _converted(name: str, value: Any, label: str, directory: Path) -> Any:
    """Validate a setting and convert it to its type. Errors name it as `label`; relative paths start at `directory`."""
    type_ = FIELDS[name].type
    try:
        if name == "timeouts":
            return msgspec.json.decode(str(value), type=Timeouts)
        converted = msgspec.convert(value, type_, strict=False, dec_hook=lambda _, path: _absolute(path, directory))
        if name == "advertise":
            _check_url(converted)
        if name == "trusted_proxies":
            read_networks(converted)
    except (ValueError, msgspec.DecodeError, RuntimeError):  # RuntimeError: `~name` of an unknown user
        shown = "this value" if name in SECRET_NAMES else repr(value)
        raise SettingsError(f"{label} cannot be {shown}; use {ACCEPTED.get(name) or _accepted(type_)}") from None
    if name == "app":
        apps = filter(None, map(str.strip, converted.split(",")))
        return ",".join(str(_absolute(app, directory)) if is_path(app) else app for app in apps)
    return converted


def _check_url(url: str) -> None:
    parts = urlsplit(url)
    if not parts.hostname or parts.port == 0:  # `port` raises ValueError if it is above 65535
        raise ValueError("the URL has no host, or the port 0")


def read_networks(text: str) -> list[IPv4Network | IPv6Network]:
    """Return the networks in a comma-separated list, or raise ValueError."""
    return [ip_network(network) for network in text.replace(",", " ").split()]


def _absolute(path: Any, directory: Path) -> Path:
    if not path:
        raise ValueError("the path is empty")
    return (directory / Path(path).expanduser()).absolute()


def is_path(app: str) -> bool:
    """Return whether an entry of `app` is a path and not the name of an installed module."""
    return "/" in app or app.endswith(".py") or app in {".", ".."}


def _accepted(type_: Any) -> str:
    """Describe the values that an annotated type accepts, for an error message."""
    bare_type, meta = get_args(type_)
    if meta.ge is not None:
        return f"a whole number from {meta.ge} to {meta.le}"
    choices = [choice for choice in get_args(bare_type) if isinstance(choice, str)]
    if choices:
        return " or ".join(choices)
    union_types = get_args(bare_type)  # of `Path | None`, for example
    return ACCEPTED_BY_TYPE[union_types[0] if union_types else bare_type]
