"""Reads the settings of package managers, such as `~/.npmrc`, and removes their credentials."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import tomli
import tomlkit

from claudebench.work.programs.sandbox.admission import FileAdmission
from claudebench.work.programs.sandbox.variables import is_secret, remove_logins

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

SETTINGS_FILES = (
    "~/.npmrc", "$NPM_CONFIG_USERCONFIG", "$npm_config_userconfig", "~/.yarnrc", "~/.yarnrc.yml", "~/.bunfig.toml",
    "~/.config/pnpm/rc", "~/.config/pnpm/config.yaml", "~/.config/pnpm/auth.ini",
    "~/.config/pip/pip.conf", "~/.pip/pip.conf", "$PIP_CONFIG_FILE", "~/.config/uv/uv.toml", "$UV_CONFIG_FILE",
    "~/.config/pypoetry/config.toml", "~/.config/pdm/config.toml", "~/.condarc", "$CONDARC",
    "~/.cargo/config.toml", "$CARGO_HOME/config.toml", "~/.config/go/env", "$GOENV", "~/.config/mise/config.toml",
    "~/.gemrc", "~/.bundle/config", "~/.m2/settings.xml", "~/.gradle/gradle.properties",
)  # fmt: skip
XDG_FOLDERS = {"~/.config/": "XDG_CONFIG_HOME", "~/.local/share/": "XDG_DATA_HOME", "~/.cache/": "XDG_CACHE_HOME"}
FILE_BYTES_MAX = 262_144
SETTING = re.compile(r"""\s*["']?(?P<name>[^\s="']*?)["']?(\s*=|:?\s|:?$)\s*(?P<value>.*)""")
"""Matches `name=value`, `name: value` and `name value`."""
REFERENCE = re.compile(r"\$\{(\w+)\}")
CACHE_SETTING = re.compile(r"cache|(cache|store|state|global)-?(dir|folder)|GO(MOD)?CACHE", re.IGNORECASE)
"""Settings that name one of the user's caches. Without them, a tool uses the sandbox's."""
CERTIFICATE_SETTING = re.compile(
    r"""^[ \t]*(?:cafile|cainfo|cert|ca_certs|ssl_verify|(?:https)?CaFilePath)[ \t=:"']+([~/][^"'\r\n]*)""",
    re.IGNORECASE | re.MULTILINE,
)
MAVEN_PRIVATE = re.compile(
    r"<!--.*?-->|<(servers|localRepository|[\w.-]*(?:password|passphrase|token|secret|key|login))>.*?</\1>",
    re.IGNORECASE | re.DOTALL,
)


class SettingsCopy(NamedTuple):
    """The text that the sandbox gets instead of the file at `path`, and the other files that this text names."""

    path: Path
    text: str
    named_files: Sequence[Path] = ()


def expand_path(template: str, environment: Mapping[str, str]) -> Path:
    """Expand a leading `~` or `$NAME`, and obey the XDG variables. With an unset variable, the path stays relative."""
    for default, variable in XDG_FOLDERS.items():
        if template.startswith(default) and environment.get(variable):
            return Path(environment[variable], template.removeprefix(default))
    first, _, rest = template.partition("/")
    if first == "~":
        return Path(environment.get("HOME") or Path.home(), rest)
    if first.startswith("$"):
        return Path(environment.get(first[1:]) or first, rest)
    return Path(template)


def copy_registry_settings(environment: Mapping[str, str], admission: FileAdmission) -> Iterator[SettingsCopy]:
    """Yield a copy without credentials for each of the user's files. `environment` is the sandbox's."""
    for path, original in read_user_settings(environment, admission):
        text = CredentialFilter(environment).apply(original, path.suffix)
        certificates = [expand_path(name.strip(), environment) for name in CERTIFICATE_SETTING.findall(text)]
        yield SettingsCopy(path, text, certificates)
        if path == expand_path("$CARGO_HOME/config.toml", environment):  # the sandbox may get the default one
            yield SettingsCopy(expand_path("~/.cargo/config.toml", environment), text)


def list_files_with_credentials(environment: Mapping[str, str]) -> list[Path]:
    """Return the settings files that lose a credential in the sandbox."""
    paths = []
    for path, text in read_user_settings(environment, FileAdmission()):
        credential_filter = CredentialFilter(environment)
        credential_filter.apply(text, path.suffix)
        if credential_filter.has_found_any:
            paths.append(path)
    return paths


def read_user_settings(environment: Mapping[str, str], admission: FileAdmission) -> Iterator[tuple[Path, str]]:
    """Yield the path and the whole text of each of the user's files."""
    for path in dict.fromkeys(expand_path(name, environment) for name in SETTINGS_FILES):
        file = admission.admit(path)
        text = read_settings_file(file.real) if file else None
        if text is not None:
            yield path, text


def read_settings_file(path: Path) -> str | None:
    """Return the text of a file, or None if it is unreadable, too large or no regular file."""
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= FILE_BYTES_MAX:
            return os.fsdecode(path.read_bytes())
    return None


class CredentialFilter:
    """Removes credentials and cache locations from a settings file. Comments go too, as they often hold old tokens."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self.has_found_any = False

    def apply(self, original: str, suffix: str) -> str:
        """Return the filtered text of a file with this suffix. Invalid TOML becomes empty."""
        text = remove_logins(original)
        self.has_found_any = text != original
        if suffix == ".xml":
            self.has_found_any |= "<password>" in text
            return MAVEN_PRIVATE.sub("", text)
        if suffix == ".toml":
            with suppress(tomli.TOMLDecodeError):
                return tomlkit.dumps(self._filter_toml(tomli.loads(text)))
            return ""
        return "".join(self._filter_lines(text))

    def _filter_toml(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._filter_toml(element) for element in value if self._keeps("", element)]
        if isinstance(value, dict):
            return {name: self._filter_toml(field) for name, field in value.items() if self._keeps(name, field)}
        return value

    def _filter_lines(self, text: str) -> Iterator[str]:
        name = ""
        name_indent = 0
        for line in text.splitlines():
            if not line.strip() or line.lstrip().startswith(("#", ";")):
                continue
            indent = len(line) - len(line.lstrip())
            if indent > name_indent and is_secret(name, "any value"):
                continue  # the secret continues on this line
            setting = SETTING.fullmatch(line)
            name = setting["name"] if setting else ""
            name_indent = indent
            value = setting["value"] if setting else line
            if self._keeps(name, value.strip("\"' ")) and self._keeps("", name):
                yield f"{line}\n"

    def _keeps(self, name: str, value: object) -> bool:
        if not isinstance(value, str):
            return True
        if CACHE_SETTING.fullmatch(name):
            return False
        if reference := REFERENCE.fullmatch(value):
            return reference[1] in self._environment  # Yarn and pnpm refuse a file that names a missing variable
        is_credential = is_secret(name, value)
        self.has_found_any |= is_credential
        return not is_credential
