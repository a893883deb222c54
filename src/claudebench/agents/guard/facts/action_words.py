"""Guesses what an unknown program does from the words in its names: `apps:destroy`, `delete-zone`, `./wipe-db.sh`.

For inline code, the words come from the modules that it imports and the functions that it calls:
`python -c "import boto3; boto3.client('s3').delete_bucket(...)"` imports `boto` and calls `delete bucket`.
"""

from __future__ import annotations

import re
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.guard.facts.argv import asks_for_help
from claudebench.base import regex
from claudebench.base.shell.programs.data_arguments import (
    DATA_OPTIONS,
    DATA_PROGRAMS,
    NAME_PROGRAMS,
    NAME_VERBS,
    words_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.base.shell import ShellCommand

OPERANDS_MAX = 4  # operands that are searched for a verb: `kv namespace delete`, `shop orders lines purge`
SCANNED_WORDS_MAX = 64
WORD_CHARS_MAX = 200
NUMBER_DIGITS = 4  # a shorter number is taken for the id of a single object
# Tables without `program` do not apply to these: they change only this machine, or have rules of their own.
KNOWN_PROGRAMS = DATA_PROGRAMS.union(
    NAME_PROGRAMS,
    words_of(
        "idf.py esptool esptool.py pyocd probe-rs nrfjprog nrfutil west pio platformio flash aws aws2 awslocal",
        "gcloud az kubectl oc docker podman nerdctl docker-compose podman-compose terraform tofu terragrunt pulumi",
        "helm helmfile ansible ansible-playbook npm pnpm yarn bun npx bunx deno uv poetry pdm pipenv pipx hatch",
        "conda mamba micromamba pixi cargo rustup bundle composer flatpak nvm fnm volta asdf mise pyenv rbenv sdk",
        "cmake ccache sed gsed awk gawk find fd fdfind rsync scp sftp ssh tmux screen zellij osascript sudo doas",
        "env timeout xargs parallel watch time nice nohup start-stop-daemon zfs zpool btrfs rails reg reg.exe sc",
        "net schtasks vssadmin wmic bcdedit netsh wevtutil powershell pwsh cmd kind k3d minikube vagrant multipass",
        "limactl colima orb ddev lando skaffold tilt garden devspace devpod okteto molecule kitchen distrobox",
        "toolbox direnv jj gt hg sl svn tig todo todo.sh taskwarrior flutter dart dotnet nuget ng lerna claudebench",
        "gdb gdb-multiarch lldb arm-none-eabi-gdb riscv64-unknown-elf-gdb xtensa-esp32-elf-gdb",
        "xcrun simctl security pm am dumpsys settings supabase openocd program pm2 pg_dump pg_restore ember jupyter",
        "tmuxinator gsettings dconf defaults git-town wp aws-nuke flox octodns-sync dnscontrol hdiutil diskutil eject",
    ),
)
_VALUE_OPTIONS = DATA_OPTIONS | {"-k", "-t", "-g", "-q", "-o", "-i"}
_INTERPRETERS = re.compile(r"(ba|z|da|k)?sh|(python|ruby|node|php|perl|Rscript)[\d.]*|source|\.|tsx|ts-node|npx")
_DESTRUCTIVE_OPTION = re.compile(r"--?(erase|wipe|nuke|destroy|expunge)")
_VERB_IN_WORD = re.compile(r"\b(delete|erase|wipe|flushall)")  # `deleteproject`, `--eraseall`
_CODE_OPTIONS = frozenset({"-c", "-e", "-r", "-p", "--eval", "--print", "-"})
# Verbs that are followed by names, not by more verbs.
_BEFORE_NAMES = (NAME_VERBS - {"chat", "message", "send"}) | {"make", "generate", "g"}
_NAME = re.compile(r"[\w:-]+")
_TARGET = re.compile(r"[\w:.=,-]+")  # `inv db.drop`, `fab deploy:env=prod`
_PATH = re.compile(r"(?!(.*/)?(check|verify|validate|lint)[_-](?!and[_-])[^/]*$)[\w./~-]+")  # `check-rm.sh` only reads
# Words that stand for any of these names in `about` and `except_about`
SYSTEMS = {
    "production-system": frozenset(["prod", "production", "prd", "live"]),
    "test-system": words_of(
        "dev development test testing staging stg sandbox demo qa preview local localhost minikube kind dry help",
    ),
}
_CHOOSES_TARGET = re.compile(  # commands that choose the cluster, account or project of later ones
    r"kubectl config use-context|kubectx|kctx|kubens|oc project|(terraform|tofu) workspace (select|new)"
    r"|pulumi stack select|docker context use|gcloud config (set|configurations activate)|az account set|firebase use"
    r"|heroku git:remote|(granted )?assume "
)
_CHOOSES_CONTEXT = re.compile(rf"{_CHOOSES_TARGET.pattern}|export( |$)|(source|\.) ")
# These run a command on another machine, so `localhost` in the command is that machine.
REMOTE_WRAPPERS = frozenset({"ssh", "autossh", "sshpass", "kubectl", "oc"})
_PART = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_FILE = re.compile(r"(.*/)?([^/]*?)(\.\w{1,4})?", re.DOTALL)
_IGNORED_TEXT = re.compile(
    r"(~|/home/[\w.-]+|/Users/[\w.-]+)/(?i:projects?|repos|sites)/"  # where people keep all their checkouts
    r"|/dev/(tty|sd|nvme|std|null|disk)|/usr/local/|/Users/|user@|live-?reload"
    r"|(?i:\b(no|skip|without|ignore)[-_][\w-]+)"
)

CODE_CHARS_MAX = 20_000
# Only at the beginning of a statement, because a script that edits source files has other code in its strings.
_IMPORT = re.compile(
    r"(?:^|[;\n{(]|['\"] ?)\s*(?:(?:const|let|var|import|from)\s[^=;\n]{1,60}(?:=\s*(?:await\s+)?|from\s+))?"
    r"(?:new\s+)?\(?(?:import|from|require|use|using|library)\W{1,3}([\w@/.:-]+)"
)
_IMPORT_OPTION = re.compile(r"-[rM]([\w:/-]{3,})")
_LONG_STRING = re.compile(r"(?s)('{3}|\"{3})(?>(?:(?!\1).)*)\1")  # often the text of a file that the code edits
_PACKAGE = re.compile(r"\b(?:new\s+([\w\\]+)|([\w.]++)::)")  # in PHP and R
_CALL = re.compile(
    r"(?<!def )(?<!function )\b([A-Za-z_]\w*+)[!?]?(?=\(|\s?\{|[!?][\s;\"')}]|[!?]?$)|&:(\w+)|\.(\w+)(?=\s+[\"'])"
)
# Searched with RE2, which is thirty times as fast as `re` in long code.
_RUNS_TEXT = r"\b(exec|eval|subprocess|system|popen|runpy)\b"
_FOR_TESTS = r"localhost|127\.0\.0\.1|0\.0\.0\.0|:memory:|\bmoto\b|mock|sk_test|emulator|_test\b|\btest_db|sandbox"


def action_words(command: ShellCommand) -> set[str]:
    """Return the words in the name of the program or script, and in its first operands, up to a verb such as `add`."""
    if not command.words or "-WhatIf" in command.words or asks_for_help(command.words):  # nothing changes
        return set()
    words = command.words[: 3 * OPERANDS_MAX]
    start = _name_position(command.program, words)
    name = words[start] if start < len(words) else ""
    is_plain_word = name.isalpha() and not start  # may be the verb of another program: `foo delete x`
    is_method = name[:1] == "." and "/" not in name  # in code: `.delete()`
    names = [] if is_plain_word or is_method or not _PATH.fullmatch(name) else [_stem(name)]
    names += islice(_operands(words[start + 1 :], command.program, is_script=start > 0), OPERANDS_MAX)
    names += [word for word in words if _DESTRUCTIVE_OPTION.match(word)]
    parts = words_in(" ".join(names))
    return parts.union(_VERB_IN_WORD.findall(" ".join(parts)))


def _name_position(program: str, words: Sequence[str]) -> int:
    """Return the position of the program, or of the script or module that an interpreter or `go run` starts."""
    if program in NAME_PROGRAMS and words[1:2] == ("run",):
        position = 2
    elif _INTERPRETERS.fullmatch(program):
        position = 1
    else:
        return 0
    while words[position : position + 1] and words[position][:1] == "-":
        if words[position] in _CODE_OPTIONS:
            return len(words)  # inline code has no name
        position += 1
    return position


def _operands(words: Sequence[str], program: str, *, is_script: bool) -> Iterator[str]:
    """Yield operands that may be verbs, without paths, values of options and commands that the program runs."""
    pattern = _TARGET if program in NAME_PROGRAMS else _NAME
    option = ""
    for word, following in zip(words, (*words[1:], ""), strict=False):
        if (word == "--" and program not in KNOWN_PROGRAMS) or (word == "rm" and following[:2] == "-r"):
            return  # the rest is a command, which is judged by itself
        if word[:1] == "-" or option in _VALUE_OPTIONS:
            option = word
        elif pattern.fullmatch(word) and len(word) < WORD_CHARS_MAX:
            if is_script and word is words[0] and following.isdigit() and len(following) < NUMBER_DIGITS:
                return  # one object of an application: `node cli.js delete 3`
            option = ""
            yield word
            if not _BEFORE_NAMES.isdisjoint(word.split(":")):  # `make:migration drop_orders`
                return


def words_in(text: str) -> set[str]:
    """Return the words of names such as `delete_zone`, `deleteZone` and `zone:delete`, in lower case."""
    return {part.lower() for part in _PART.findall(text)}


def _stem(path: str) -> str:
    """Return a file's name without its directory and extension."""
    match = _FILE.fullmatch(path[:WORD_CHARS_MAX])
    return match[2] if match else ""


def _variables(command: ShellCommand) -> list[str]:
    """Return the values that a command sets, and the names of the variables whose value the line does not show."""
    return [*(value for _, value in command.assignments), *command.unknown_variables]


def chooses_target(command: ShellCommand) -> bool:
    """Whether a command selects the cluster, account or project for later commands."""
    return _CHOOSES_TARGET.match(" ".join(command.words[:WORD_CHARS_MAX])) is not None


def all_words(command: ShellCommand, earlier: Sequence[ShellCommand]) -> set[str]:
    """Return the words that hint at what a command acts on, such as `prod`.

    They come from its arguments, variables and directory, and from a host or cluster that an `earlier` command of the
    line chose. A plural adds its singular: `app` for `--apps`. A word in `SYSTEMS` adds its category:
    `production-system` for `prd`.
    """
    texts = [*command.words[:SCANNED_WORDS_MAX], *_variables(command), command.directory]
    for span in (command.substitutions, *command.value_sources):  # `DATABASE_URL=$(heroku config:get URL -a shop-prod)`
        texts += [word for source in earlier[slice(*span)] for word in source.words]
    for previous in earlier:
        if previous.program in command.wrappers:
            texts += [word for word in previous.words[1:6] if " " not in word]  # the host: `ssh prod-1 reboot`
            texts += _variables(previous)
        elif _CHOOSES_CONTEXT.match(" ".join(previous.words[:WORD_CHARS_MAX])):
            texts += [*previous.words[1:6], *_variables(previous)]
    parts = words_in(_IGNORED_TEXT.sub(" ", " ".join(text[:WORD_CHARS_MAX] for text in texts)))
    if "*" in command.words:
        parts.add("all")
    if not REMOTE_WRAPPERS.isdisjoint(command.wrappers):
        parts.discard("localhost")
    parts |= {part[:-1] for part in parts if part.endswith("s")}
    parts |= {"prod" for part in parts if part.endswith("prod")}  # the account `shopprod`
    return parts | {name for name, words in SYSTEMS.items() if not words.isdisjoint(parts)}


class CodeWords(NamedTuple):
    """The words in the names of imported modules, and of called functions."""

    imports: frozenset[str]
    calls: frozenset[str]


NO_CODE = CodeWords(frozenset(), frozenset())


def code_words(command: ShellCommand) -> CodeWords:
    """Return the words of the code in the arguments or the standard input. Code that uses a mock has none."""
    texts = [word for word in command.words[1:] if "(" in word or "&:" in word or "delete" in word]
    if not texts and command.stdin:
        texts = [command.stdin]
    code = "\n".join(texts)[:CODE_CHARS_MAX]
    if not code or regex.search(_FOR_TESTS, code) or any("test" in value for _, value in command.assignments):
        return NO_CODE
    if ".write" in code and not regex.search(_RUNS_TEXT, code):
        code = _LONG_STRING.sub("''", code)
    modules = _IMPORT.findall(code) + [" ".join(groups) for groups in _PACKAGE.findall(code)]
    modules = [module for module in modules if not module.startswith("django.")]  # `django.contrib.auth` is no service
    modules += [option[1] for option in map(_IMPORT_OPTION.fullmatch, command.words) if option]
    names = (next(filter(None, groups), "") for groups in _CALL.findall(code))
    return CodeWords(frozenset(words_in(" ".join(modules))), frozenset(words_in(" ".join(names))))
