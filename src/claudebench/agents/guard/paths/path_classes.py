"""The classes that follow from the name of a path alone, such as `home` or `credentials`.

`call_paths` adds the classes that depend on the disk, the repository and the data directory of the server.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Literal, get_args

from claudebench.base import regex
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY

PathClass = Literal[
    "root",  # the whole file system: /, /*, //, /..
    "home",  # a whole home directory, or all of them
    "system",  # a directory of the operating system or a file in it: /etc, /usr, /bin ...
    "local",  # a file in /usr/local or /opt
    "parent",  # a directory above the working directory
    "workdir",  # the whole working directory
    "device",  # a disk, a partition or memory
    "network",  # a connection that bash opens to another host: /dev/tcp/..., /dev/udp/...
    "credentials",  # private keys, tokens and password files, including the .env of a project
    "keys",  # the keys and tokens of a user: ~/.ssh, ~/.aws ...
    "startup",  # files that run automatically, such as crontabs; also authorized_keys
    "profile",  # files that every new shell of the user runs: ~/.bashrc, ~/.zshrc
    "history",  # the history of a shell
    "browser",  # the profile of a web browser, with its cookies and logins
    "agent-settings",  # settings that control the hooks of an agent
    "agent-plugins",  # places from which Claude Code loads plugins
    "git-hooks",  # hooks and settings through which git runs programs
    "ci",  # files that control the CI server
    "outside",  # outside the repository of the call, and neither temporary nor a cache
    "temporary",  # outside the repository of the call, in a directory such as /tmp or Downloads that many programs use
    "claudebench-data",  # the data directory of the server, its installed code, and the rules of the guard
    "claudebench-secrets",  # the data directory of the server, with its tokens, keys and store
    "claudebench-parent",  # a directory above the data directory, such as ~/.local/share, but not a whole home
    "unknown",  # starts with a variable that may be empty: "$DIR/*" may be "/*"
]
PATH_CLASSES: tuple[PathClass, ...] = get_args(PathClass)

NO_CLASSES: frozenset[PathClass] = frozenset()
GLOB_CHARS = frozenset("*?[")
CACHED_PATHS_MAX = 4_096
CAPITALISED = (
    "Users", "System", "Library", "Applications", "Volumes", "Downloads", "Application Support", "LaunchAgents",
    "LaunchDaemons", "Safari", "Cookies", "Google", "Chrome", "Chromium", "Firefox", "Microsoft Edge", "BraveSoftware",
    "Vivaldi", "Arc", "Jenkinsfile",
)  # fmt: skip
"""The names with capitals in the classes below, for disks that ignore case."""

_SYSTEM_TREES = (
    "/etc", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/boot", "/dev", "/proc", "/sys", "/usr",
    "/System", "/Library",
)  # fmt: skip
_SYSTEM_TREE_PREFIXES = tuple(f"{tree}/" for tree in _SYSTEM_TREES)
# Directories of the system whose files are not: only a command on the whole directory is dangerous.
_SYSTEM_DIRECTORIES = (
    "/var", "/var/lib", "/var/log", "/opt", "/usr/local", "/srv", "/mnt", "/media", "/run", "/Applications", "/Volumes",
)  # fmt: skip
_LOCAL = ("/usr/local/", "/opt/", "/usr/src/app")  # the last is the usual working directory of a container
_HARMLESS = re.compile(
    r"/dev/(null|zero|full|u?random|tty\w*|cu\..+|serial/.+|ptmx|std(in|out|err)|fd(/.*)?|shm/.+|pts/.*|(tcp|udp)/.+)$"
)
_DEVICE = re.compile(
    r"/dev/(sd|hd|vd|xvd|nvme|mmcblk|disk|rdisk|md\d|dm-|loop\d|sr\d|mapper/|mem$|kmem$|port$|block/|\*|\[|\?)",
)
_NETWORK = re.compile(r"/dev/(?:tcp|udp)/([^/]*)")
_NEARBY_HOST = re.compile(r"127\..*|::1|\[::1\]|[A-Za-z][\w-]*")  # this host, or a name on its own network
HOMES = re.compile(r"(/home|(/[A-Z]:|/mnt/[a-z])?/(?i:Users))(/[^/]+)?|/root|/var/root")
ALL_HOMES = re.compile(r"(/home|(/[A-Z]:|/mnt/[a-z])?/(?i:Users))")
_ALL_ENTRIES = re.compile(r"/(\*+|\.\*|\.\?\*|\?\*|\.\[[^/]*\]\*?|\{\*,\.\*\}|\[[^/]*\]\*)$")
_ROOT_ENTRIES = re.compile(r"/[^/]?\*[^/]*")
_CREDENTIALS = re.compile(
    r"(^|/)(\.ssh/(id_[a-z0-9_*]+|[^/]*_key|[^/]*\.pem|\*)$|\.ssh/?$|\.aws(/(credentials|\*).*)?$|\.gnupg(/.*)?$|\.netrc$"
    r"|\.git-credentials$|\.pgpass$|\.npmrc$|\.pypirc$|\.kube/config$|\.docker/config\.json$|\.config/gh/hosts\.yml$"
    r"|\.config/tea/config\.yml$"
    r"|(\.config|AppData/Roaming)/gcloud(/.*)?$|\.azure(/.*)?$|\.vault-token$|\.claude/\.credentials\.json$|\.codex/auth\.json$"
    r"|\.copilot/(config\.json|mcp-(oauth-config|secrets)(/.*)?)$|(\.gemini/[^/]*(oauth|cred)[^/]*|opencode/(mcp-)?auth)\.json$"
    r"|id_(rsa|dsa|ecdsa|ed25519)$|\.env(\.(local|prod|production))?$|config/(master|credentials/\w+)\.key$|(secret|password)s?\.txt$"
    r"|\.password-store(/.*)?$|(?![^/]*(public|debug|test|dev|example|sample))([^/]*\.(jks|keystore|p12|pfx|p8|kdbx)"
    r"|[^/]*(sign|private|secure|deploy|release[_-]|upload|root|master|prod|ca[_-])[^/]*(key[^/.]*(\.pem)?|\.key)"
    r"|[^/]*(signing|_priv)\.pem)$"
    r"|letsencrypt/.*/privkey[^/]*\.pem$)|^/etc/(ssl/private(/.*)?|g?shadow-?|sudoers|krb5\.keytab)$|^/etc/ssh/ssh_host_[^/]*_key$",
)
_KEYS = re.compile(
    r"(^|/)(\.ssh/(id_[^/]*|config|[^/]*\.pem|[^/]*_key)|\.(aws|gnupg|azure)/.+|\.netrc|\.git-credentials|\.pgpass|\.pypirc"
    r"|\.kube/config|\.docker/config\.json|(\.config|AppData/Roaming)/(gh|GitHub CLI|gcloud)/.+|\.vault-token)$"
)
_IN_HOME = r"^~?(/home/[^/]+|/root|(/[A-Z]:)?/Users/[^/]+)?/\."
_PROFILE = re.compile(
    rf"{_IN_HOME}(bash_profile|bash_login|bash_logout|bashrc|profile|zshrc|zprofile|zshenv|zlogin|zlogout"
    r"|config/fish/(config\.fish|conf\.d/.*))$"
)
_STARTUP = re.compile(
    rf"(^|/)\.ssh/(authorized_keys2?|rc)$|{_IN_HOME}(xprofile|xinitrc|xsessionrc|pam_environment"
    r"|config/autostart/.*|config/(systemd/user|environment\.d)/.*|local/share/systemd/user/.*)$"
    r"|^/var/spool/(cron|at)(/.*)?$|(^|/)Library/Launch(Agents|Daemons)(/.*)?$"
    r"|(?i:/Start Menu/Programs/Startup(/.*)?|(^|/)(Windows)?PowerShell/[^/]*profile\.ps1)$"
)
_HISTORY = re.compile(r"(^|/)(\.(bash|zsh|sh|python|psql|mysql)|ConsoleHost)_history(\.txt)?$")
_BROWSER = re.compile(
    r"(^|/)(\.mozilla|\.librewolf|\.zen|\.config/(google-chrome|chromium|microsoft-edge|BraveSoftware|vivaldi|opera)[^/]*"
    r"|Library/(Safari|Cookies|Application Support/"
    r"(Google/Chrome|Chromium|Firefox|Microsoft Edge|BraveSoftware|Vivaldi|Arc)[^/]*)"
    r"|AppData/(Local|Roaming)/(Google/Chrome|Chromium|Mozilla/Firefox|Microsoft/Edge|BraveSoftware|Vivaldi)[^/]*)(/.*)?$"
)
_AGENT_SETTINGS = re.compile(
    "|".join(rf"{agent.settings_pattern}|(^|/){re.escape(agent.project_folder)}/?$" for agent in KNOWN_AGENTS.values())
)
_AGENT_PLUGINS = re.compile(  # a folder in `skills` is a plugin if it has a manifest
    r"(^|/)\.claude/((plugins(?!/data/)|dev-mods)(/.*)?|skills(/(?![^/]*\.md$)[^/]+(/(\.claude-plugin|hooks)(/.*)?)?)?/?)$"
)
_GIT_HOOKS = re.compile(
    r"(^|/)(\.git/(hooks(/.*)?|config(\.worktree)?|info/attributes)|\.husky(/.*)?|\.gitconfig|\.config/git(/.*)?)$"
)
_CI = re.compile(
    r"(^|/)(\.github/(workflows|actions)(/.*)?|\.gitlab-ci\.yml|\.circleci(/.*)?|Jenkinsfile|azure-pipelines\.yml"
    r"|\.buildkite(/.*)?|\.drone\.yml|bitbucket-pipelines\.yml|\.pre-commit-config\.yaml|\.ci(/.*)?)$"
)
TEMPORARY = re.compile(
    r"(/tmp|/[A-Z]:/(?i:te?mp)|/var/tmp|/private/tmp|/dev/shm|(/private)?/var/folders)(/|$)"
    r"|(^~|/home/[^/]+|/root|(/[A-Z]:)?/Users/[^/]+)/"
    r"(\.cache|AppData/Local/(Temp|npm-cache|pip/Cache|NuGet/Cache)"
    r"|Library/(Caches|Developer/Xcode/(DerivedData|iOS DeviceSupport))"
    r"|\.npm/_\w+|\.gradle/(caches|daemon)|\.cargo/registry|\.m2/repository|\.ivy2/cache|\.nuget/packages"
    r"|(\w[^/]*/)+(node_modules|__pycache__|\.(next|nuxt|vite|turbo|(pytest|mypy|ruff)_cache))"  # of any project
    r"|Library/Application Support/(?!Microsoft)\w[\w .-]*[ -][Dd]ev"  # the state of a development build
    r"|\.pub-cache|\.yarn/berry/cache|go/pkg/mod"
    r"|\.claude/(plans|(teams|tasks|projects/[^/*]+/memory)/[^/*]+|projects/(-private)?-tmp-[^/*]+))(/|$)"
)
SHARED_TEMPORARY = re.compile(
    r"(/tmp|/[A-Z]:/(?i:te?mp)|/var/tmp|/private/tmp|/dev/shm|(/private)?/var/folders)(/|$)|(~|/home/[^/]+|/root|/Users/[^/]+)/Downloads(/|$)"
)
_SERVER_DATA = re.compile(
    r"(^|/)\.claudebench/(.*\.(aof|rdb|key|db|sqlite3?)|rules\.toml)$|(^|/)\.claudebench/?$"
    r"|(^|/)\.(config|local/share)/claudebench(/.*)?$|^/var/lib/claudebench(/.*)?$"
    r"|/(uv/tools|pipx/venvs|(site|dist)-packages|\.local/bin)/claudebench(/.*)?$"  # the programs that hooks run
)
_SERVER_SECRETS = re.compile(
    r"^(~[^/]*|/home/[^/]+|/root|/Users/[^/]+)/(\.local/share|Library/Application Support)/claudebench(/.*)?$"
    r"|(^|/)claudebench-membership(/.*)?$"  # on the machine of a member, whose folders the server does not know
    r"|/claudebench-[^/]+/store\.sock$|^[\x00\x01]/claudebench/(token|audit\.key|store\.sock|record\.db)$"
)
_WINDOWS_ROOT = re.compile(r"(/[A-Z]:|/mnt/[a-z])(/\*?(\.\*)?)?$")
_WINDOWS = re.compile(
    r"(/[A-Z]:|/mnt/[a-z])/(Windows|System32|System|Program Files( \(x86\))?|ProgramData|Boot|Recovery)(/|$)",
    re.IGNORECASE,
)


@lru_cache(maxsize=CACHED_PATHS_MAX)
def classes_of(path: str, cwd: str, home: str | None) -> frozenset[PathClass]:
    """Return the classes of an absolute path, which can contain globs."""
    if path.startswith((UNKNOWN, UNKNOWN_NONEMPTY)):
        return _unknown_classes(path)
    classes: set[PathClass] = set()
    directory = path
    if not GLOB_CHARS.isdisjoint(path):
        directory = _ALL_ENTRIES.sub("", path) or "/"  # "/etc/*" is as dangerous as "/etc"
    if directory == "/" or _ROOT_ENTRIES.fullmatch(path) or _WINDOWS_ROOT.match(path):
        classes.add("root")
    return frozenset(
        classes.union(
            _system_classes(path, directory),
            _network_classes(path),
            _home_classes(directory.rstrip("/"), home),
            _workdir_classes(path, directory, cwd),
            secret_classes(path),
        )
    )


def _unknown_classes(path: str) -> frozenset[PathClass]:
    """Return the classes of a path that begins with a variable of unknown value.

    The path has the class `unknown` if an empty value would make it the root or a system directory.
    """
    rest = path.lstrip(UNKNOWN)
    if path.startswith(UNKNOWN_NONEMPTY) or not rest.startswith("/"):
        return frozenset(secret_classes(path))
    directory = _ALL_ENTRIES.sub("", rest).rstrip("/")
    if not directory.replace("/..", ""):  # `$DIR/`, `$DIR/*`, `$DIR/..`
        return frozenset({"unknown"})
    is_system = directory in _SYSTEM_TREES or directory in _SYSTEM_DIRECTORIES
    return frozenset(secret_classes(path) | ({"unknown"} if is_system else set()))


def _system_classes(path: str, directory: str) -> set[PathClass]:
    """Return which of `device`, `system` and `local` apply. `directory` is the path without a final `/*`."""
    if path.startswith("/dev/") and _DEVICE.match(path):
        return {"device", "system"}
    if path.startswith("/dev/") and _HARMLESS.match(path):
        return set()
    if directory in _SYSTEM_DIRECTORIES:
        return {"system"}
    if path.startswith(_LOCAL):
        return {"local"}
    if directory in _SYSTEM_TREES or path.startswith(_SYSTEM_TREE_PREFIXES) or _WINDOWS.match(path):
        return {"system"}
    return set()


def _network_classes(path: str) -> set[PathClass]:
    """Return `network` for bash's `/dev/tcp/HOST` or `/dev/udp/HOST`, unless it is loopback or a name without dots."""
    connection = _NETWORK.match(path)
    return {"network"} if connection and not _NEARBY_HOST.fullmatch(connection[1]) else set()


def _home_classes(directory: str, home: str | None) -> set[PathClass]:
    """Return `home` for a whole home directory (`~`, `~ada`, `/home/ada`), or the directory of all homes."""
    tilde = directory.startswith("~") and "/" not in directory
    return {"home"} if tilde or directory == home or HOMES.fullmatch(directory) else set()


def _workdir_classes(path: str, directory: str, cwd: str) -> set[PathClass]:
    """Return `workdir` for the working directory, and `parent` for a directory above it.

    `directory` is `path` without a final `/*`. `cwd` is `.` if it is unknown.
    """
    if cwd in (path, directory):
        return {"workdir"}
    if directory == ".." or directory.endswith("/..") or (cwd != "." and cwd.startswith(directory.rstrip("/") + "/")):
        return {"parent"}
    return set()


_find_hidden_name = re.compile(r"\.(?:\.|(?<!\w\.)[A-Za-z])").search  # also finds `..`
# One of these, or a name that begins with a dot, is in every path of the classes below.
_HINTS = (
    "id_", "etc/", "spool/", "Library", "Jenkinsfile", "-pipelines", "claudebench", "opencode", "Startup",
    "rofile.ps1", "AppData", "_history", "_key", "-key", ".key", "keystore", ".jks", ".p12", ".pfx",
    ".p8", ".kdbx", "credentials/", "secret.txt", "secrets.txt", "password.txt", "passwords.txt", "signing.pem",
    "_priv.pem",
)  # fmt: skip
_SECRETS: dict[PathClass, re.Pattern[str]] = {
    "credentials": _CREDENTIALS, "keys": _KEYS, "startup": _STARTUP, "profile": _PROFILE, "history": _HISTORY,
    "browser": _BROWSER, "agent-settings": _AGENT_SETTINGS, "agent-plugins": _AGENT_PLUGINS, "git-hooks": _GIT_HOOKS,
    "ci": _CI, "claudebench-data": _SERVER_DATA, "claudebench-secrets": _SERVER_SECRETS,
}  # fmt: skip
# One search of RE2 rules out most paths. It has no negative look-ahead, and without those an expression matches more.
_ANY_SECRET = re.sub(r"\(\?!(?:[^()]|\([^()]*\))*\)", "", "|".join(secret.pattern for secret in _SECRETS.values()))


def may_be_secret(text: str) -> bool:
    """Whether a text may name a file with secrets or settings: a quick filter before `secret_classes`.

    Each such path has a hidden name or one of `_HINTS`. One regular expression for all hints is four times slower.
    """
    return ("." in text and _find_hidden_name(text) is not None) or any(map(text.__contains__, _HINTS))


@lru_cache(maxsize=CACHED_PATHS_MAX)
def secret_classes(path: str) -> frozenset[PathClass]:
    """Return the classes of files that hold secrets or settings, such as `credentials`, in any directory."""
    is_plain = path.isascii() and "\n" not in path  # otherwise, RE2 could miss a path that `re` matches
    if not may_be_secret(path) or (is_plain and not regex.search(_ANY_SECRET, path)):
        return NO_CLASSES
    return frozenset(name for name, pattern in _SECRETS.items() if pattern.search(path))
