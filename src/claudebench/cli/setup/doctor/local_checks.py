"""Checks of the installation and of this machine that need no running server."""

from __future__ import annotations

import errno
import os
import platform
import re
import resource
import shlex
import shutil
import socket
import sys
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

import psutil

from claudebench import __version__
from claudebench.agents.guard.rules.rule_loader import RuleLoader, describe_watching
from claudebench.agents.guard.rules.signature import RuleSigner
from claudebench.base.machine.project import load_sandbox_settings
from claudebench.base.machine.repository import find_repository
from claudebench.base.settings import DEFAULT, user_file
from claudebench.cli.setup.background import load_remembered
from claudebench.cli.setup.doctor.finding import Finding, check_minimum, error, ok, warning
from claudebench.core.store.datadir import DataDir
from claudebench.core.store.disk_reserve import MARGIN_BYTES, RESERVE_BYTES
from claudebench.core.store.engine import find_engine, parse_memory_size
from claudebench.errors import ClaudeBenchError
from claudebench.work.programs.sandbox.bubblewrap import find_sandbox_problem

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.cli.setup.doctor.installation import Installation
    from claudebench.core.store.aof import AofDamage

MB = 2**20
DISK_WARNING = 1024 * MB
RECORD_MARGIN = 64 * MB  # for its write-ahead log, and its growth between two checks
# Each kind of file in the data directory, and a part of the name that identifies it.
_FILE_KINDS = (("record", "record.db"), ("store", "appendonly"), ("logs", ".log"), ("backups", "backup"))
GROUP_AND_OTHERS = 0o077

MEMORY_ERROR = 128 * MB
MEMORY_WARNING = 512 * MB
FILES_ERROR = 256
FILES_WARNING = 1024
# Matches `name>=version`, unless it has a marker after `;` as optional and platform-specific packages do.
_REQUIREMENT = re.compile(r"([\w.-]+)[^;]*>=([\d.]+)[^;]*$")


def check_settings(installation: Installation) -> Finding:
    """List the settings that the user has set, with their sources. An invalid `max_memory` raises an error."""
    parse_memory_size(installation.settings.max_memory)
    _, sources = load_remembered()
    configured = [f"{name} ({source})" for name, source in sources.items() if source != DEFAULT]
    return ok(", ".join(configured) or "all defaults")


def check_rules(installation: Installation) -> Finding:
    """Check that the guard's rules for the working directory load, and that the guard enforces them."""
    path = installation.settings.rules_file
    if problem := installation.settings.rules_file_error:
        return warning(problem, f"touch {path}")
    effective = RuleLoader(path, RuleSigner(installation.settings.data_dir)).load_sync(str(Path.cwd()))
    if problem := effective.rules.load_error:
        return error(problem, "correct this file", "until then, every tool call here needs your approval")
    if watching := describe_watching(RuleLoader(path).load_sync(cwd=None)):
        return warning(f"the guard {watching}", "claudebench guard mode standard", why="dangerous commands run")
    return ok(", ".join(layer.path for layer in effective.layers) or "none of your own")


def check_data_dir(installation: Installation) -> Finding:
    """Check that the data directory is writable or can be created, and that other users have no access to it."""
    path = installation.settings.data_dir
    if not path.exists():
        return _check_creatable(path)
    if not path.is_dir():
        return error(f"{path} is not a directory", _move_aside_command(path))
    if not os.access(path, os.R_OK | os.W_OK | os.X_OK):
        return error(f"{path} is not writable", f"chown -R $USER {path}")
    token = path / "token"
    if token.is_file() and _is_exposed(token):
        return error(f"other users can read {token}", f"chmod 600 {token}")
    if _is_exposed(path):
        return warning(f"other users can enter {path}", f"chmod 700 {path}")
    return ok(str(path))


def _check_creatable(path: Path) -> Finding:
    parent = _existing_parent(path)
    if parent.is_dir() and os.access(parent, os.W_OK | os.X_OK):
        return ok(f"{path} will be created")
    return error(f"{path} does not exist and cannot be created in {parent}", "claudebench up --data-dir OTHER")


def _is_exposed(path: Path) -> bool:
    return path.stat().st_mode & GROUP_AND_OTHERS != 0


def _existing_parent(path: Path) -> Path:
    return next(candidate for candidate in (path, *path.parents) if candidate.exists())


def _move_aside_command(path: Path) -> str:
    return f"mv {path} {path}.aside"


def check_token(installation: Installation) -> Finding:
    """Check that the operator token's file, if it exists yet, is a regular file and not empty."""
    path = installation.settings.data_dir / "token"
    if not path.exists():
        return ok("it will be created")
    if not path.is_file():
        return error(f"{path} is not a file", _move_aside_command(path))
    if not path.read_bytes().strip():
        return error(f"{path} is empty", f"rm {path}")
    return ok(str(path))


def check_data(installation: Installation) -> Finding:
    """Check that the embedded store's files are complete, undamaged, and readable by the installed engine."""
    directory = DataDir(installation.settings.data_dir)
    holder = installation.holder
    if installation.settings.redis_url:
        return ok("in the external store of redis_url")
    if not directory.path.is_dir():
        return ok("none yet")
    try:
        directory.check_engine(find_engine())
        directory.check_complete()
    except ClaudeBenchError as failure:
        if holder and holder.store_socket:  # a store that still runs can write its files again
            return error(failure.message, f"redis-cli -s {holder.store_socket} BGREWRITEAOF, before the server stops")
        return error(failure.message, str(failure.data.get("fix", "")))
    damage = directory.find_aof_damage() if holder is None else None  # a running store is still writing the file
    if damage:
        return error(f"{damage}; truncating the file there loses all later changes", _truncate_command(damage))
    return ok("no file is missing")


def _truncate_command(damage: AofDamage) -> str:
    """Return a shell command that backs up a damaged append-only file, and cuts it off where the damage begins."""
    folder = shlex.quote(str(damage.path.parent))
    file = shlex.quote(damage.path.name)
    return f"cp -r {folder} {folder}.damaged && head -c {damage.valid_bytes} {folder}.damaged/{file} > {folder}/{file}"


def check_lock(installation: Installation) -> Finding:
    """Check that no directory is in the place of a lock file, and report which server uses the data directory."""
    for name in ("lock", "store.lock"):
        path = installation.settings.data_dir / name
        if path.is_dir():
            return error(f"{path} is a directory", _move_aside_command(path))
    holder = installation.holder
    if holder is None:
        return ok("not in use")
    address = f" at {holder.url}" if holder.url else ""
    return ok(f"in use by server {holder.pid}{address}")


def check_disk(installation: Installation) -> Finding:
    """Check the free space on the data directory's disk."""
    free = shutil.disk_usage(_existing_parent(installation.settings.data_dir)).free
    return check_minimum(
        free,
        f"{free // MB:,} MB free",
        error_below=MARGIN_BYTES + RESERVE_BYTES,
        warning_below=DISK_WARNING,
        fix="free some disk space",
    )


def check_sizes(installation: Installation) -> Finding:
    """Report the data directory's disk usage by kind of file, and warn if the SQL record exceeds its limit."""
    settings = installation.settings
    sizes = dict.fromkeys(("record", "store", "logs", "backups", "other"), 0)
    for path in settings.data_dir.rglob("*"):
        top_name = path.relative_to(settings.data_dir).parts[0]
        if top_name == "undo":  # has its own check
            continue
        file_kind = next((kind for kind, name_part in _FILE_KINDS if name_part in top_name), "other")
        with suppress(FileNotFoundError):  # the server replaces files
            sizes[file_kind] += path.lstat().st_size
    used = ", ".join(f"{kind} {size / MB:,.1f} MB" for kind, size in sizes.items() if size) or "no files yet"
    uses_sqlite = not (settings.database_url or settings.redis_url)
    limit = f" and at most {settings.record_max_mb:,} MB" if uses_sqlite else ""
    message = f"{used}; the record keeps {settings.record_days} days{limit}"
    if uses_sqlite and sizes["record"] > settings.record_max_mb * MB + RECORD_MARGIN:
        why = "the record keeps what the store still has, whatever its size"
        return warning(message, f"lower retain_days or raise record_max_mb in {user_file()}", why)
    return ok(message)


def check_port(installation: Installation) -> Finding:
    """Check that the configured port is used by the user's own server, or can be bound."""
    host = installation.settings.host
    port = installation.settings.port
    holder = installation.holder
    if holder and holder.url and holder.url.endswith(f":{port}"):
        return ok(f"{host}:{port} is used by this server")
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as failure:
            reason = "in use by another program" if failure.errno == errno.EADDRINUSE else str(failure.strerror)
            # `init` also changes the hooks.
            return error(f"{host}:{port}: {reason}", f"set another port in {user_file()}, then run: claudebench init")
    return ok(f"{host}:{port} is free")


def check_notices(installation: Installation) -> Finding:
    """Check that the program for desktop notifications is installed, unless they are switched off."""
    if installation.settings.notify == "off":
        return ok(f'off; to switch them on, add to {user_file()}: notify = "on"')
    program = "osascript" if sys.platform == "darwin" else "notify-send"
    if not shutil.which(program):
        return warning(f"{program} is missing", "install libnotify, such as: apt install libnotify-bin")
    return ok("shown when an agent has waited for you for 20 s")


def check_bubblewrap() -> Finding:
    """Report whether `claudebench work` is sandboxed here. Only a sandbox that is on and cannot start is an error."""
    repository = find_repository(Path.cwd())
    is_on = load_sandbox_settings(Path(repository.path)).sandbox if repository else None
    problem = find_sandbox_problem()
    if problem and is_on:
        return error(problem.reason, problem.remedy)
    if problem:
        return ok(f"`work` is not sandboxed: {problem}")
    if is_on is False:
        return ok("works, but is switched off in this repository; to use it, type: claudebench work --sandbox")
    return ok("`work` is sandboxed in this repository" if repository else "`work` is sandboxed by default")


def check_python() -> Finding:
    return ok(f"{platform.python_version()}, claudebench {__version__}")


def check_packages() -> Finding:
    """Check that each required package is installed in at least its minimum version."""
    matches = map(_REQUIREMENT.match, metadata.requires("claudebench") or ())
    requirements = [match.groups() for match in matches if match]
    missing = [f"{name}>={minimum}" for name, minimum in requirements if not _is_installed(name, minimum)]
    if missing:
        quoted = " ".join(f"'{requirement}'" for requirement in missing)
        return error(f"missing or too old: {', '.join(missing)}", f"pip install {quoted}")
    return ok(", ".join(f"{name} {metadata.version(name)}" for name, _ in requirements))


def _is_installed(name: str, minimum: str) -> bool:
    try:
        return _version_numbers(metadata.version(name)) >= _version_numbers(minimum)
    except metadata.PackageNotFoundError:
        return False


def _version_numbers(version: str) -> tuple[int, ...]:
    return tuple(int(digits) for digits in re.findall(r"\d+", version))


def check_open_files() -> Finding:
    """Check that the soft limit on open files is high enough for a server."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return check_minimum(
        limit if limit != resource.RLIM_INFINITY else FILES_WARNING,
        f"limit {limit:,}",
        error_below=FILES_ERROR,
        warning_below=FILES_WARNING,
        fix="ulimit -n 4096",
    )


def check_memory() -> Finding:
    """Check the free memory of the machine or of the control group, whichever is less."""
    free = min(_free_memory())
    return check_minimum(
        free,
        f"{free // MB:,} MB free",
        error_below=MEMORY_ERROR,
        warning_below=MEMORY_WARNING,
        fix="claudebench up --max-memory 64mb",
    )


def _free_memory() -> Iterable[int]:
    """Yield the free memory of the machine and of the control group."""
    yield psutil.virtual_memory().available
    limit = _read_text("/sys/fs/cgroup/memory.max").strip()
    used = _read_text("/sys/fs/cgroup/memory.current").strip()
    if limit.isdigit() and used.isdigit():
        yield int(limit) - int(used)


def _read_text(path: str) -> str:
    try:
        return Path(path).read_text(encoding="ascii")
    except OSError:
        return ""
