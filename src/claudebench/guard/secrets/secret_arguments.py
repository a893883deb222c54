"""Finds secrets in the arguments of known programs, by their position: `sshpass -p SECRET`, `curl -u USER:SECRET`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.telemetry.secret_names import is_secret_name
from claudebench.guard import regex

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

PROGRAMS_MAX = 8  # in one command: `sudo sshpass mysql`
NESTED_MAX = 3  # command lines in the quotes of other command lines
HEREDOCS_MAX = 16
VARIABLES_MAX = 16
PRINTERS = frozenset({"echo", "printf"})
_TOKEN = re.compile(
    r"""(?P<word>(?>(?:[^\s"'\\;|&<>()`]++|\\.|"(?>(?:[^"\\]++|\\.)*)(?:"|\\?\Z)|'[^']*+(?:'|\Z)|\\\Z)+))"""
    r"""|<<-?\s*+["']?(?P<heredoc>\w++)["']?|(?P<redirect><<<|[<>]&?|&>)|(?P<operator>\|\|?|&&?|[;()`\n])""",
    re.DOTALL,
)
_QUOTED = re.compile(r""""((?>(?:[^"\\]++|\\.)*))|'([^']*+)""", re.DOTALL)
_SEPARATOR = re.compile(r"[:%,=]")  # between the name and the secret of a pair
_SHORT_OPTIONS = re.compile(r"-[a-zA-Z]{2,4}")
_VARIABLE = re.compile(r"[\"']?\$\{?(\w{1,64})\}?[\"']?")
_NAME_PARTS = re.compile(r"[.:/]")  # separate the parts of `//registry.npmjs.org/:_authToken`


class SecretArguments(NamedTuple):
    """Where a program takes secrets. `subcommands` must occur among its arguments."""

    subcommands: tuple[str, ...] = ()
    next_word: tuple[str, ...] = ()  # options whose secret is the next word: `-p SECRET`
    same_word: tuple[str, ...] = ()  # options whose secret follows in the same word: `-pSECRET`
    pairs: tuple[str, ...] = ()  # options with a name and a secret, in the next or the same word: `-u USER:SECRET`
    operands_from: int | None = None  # number of the first secret among the operands after the last subcommand
    after_name: bool = False  # the word after the name of a secret: `set api_key SECRET`


def _short(*options: str, subcommands: tuple[str, ...] = ()) -> SecretArguments:
    return SecretArguments(subcommands, next_word=options, same_word=options)


_PASSWORD = _short("-p")
_LOGIN = _short("-p", subcommands=("login",))
_CONFIG = SecretArguments(("config",), after_name=True)

_BY_PROGRAMS: dict[str, tuple[SecretArguments, ...]] = {
    # containers and clouds
    "docker nerdctl helm oc cf ibmcloud": (_LOGIN,),
    "podman skopeo buildah": (_LOGIN, SecretArguments(pairs=("--creds", "--src-creds", "--dest-creds"))),
    "kubectl": (SecretArguments(("secret",), pairs=("--from-literal",)),),
    "az": (_LOGIN, SecretArguments(("secret", "set"), next_word=("--value",))),
    "aws": (
        SecretArguments(("configure",), after_name=True),
        SecretArguments(("put-parameter",), next_word=("--value",)),
    ),
    "fly flyctl supabase": (SecretArguments(("secrets", "set"), operands_from=0),),
    "heroku": (SecretArguments(("config:set",), operands_from=0),),
    "pulumi": (SecretArguments(("set", "--secret"), operands_from=1),),
    "mc": (SecretArguments(("alias", "set"), operands_from=2),),
    "rclone": (_CONFIG,),
    "vault": (
        SecretArguments(("login",), operands_from=0),
        SecretArguments(("unseal",), operands_from=0),
        SecretArguments(("put",), operands_from=1),
        SecretArguments(("write",), operands_from=1),
    ),
    "ansible-vault": (SecretArguments(("encrypt_string",), operands_from=0),),
    # databases and queues
    "mysql mysqldump mysqlimport mysqlshow mysqlcheck mariadb mariadb-dump": (SecretArguments(same_word=("-p",)),),
    "mysqladmin": (SecretArguments(same_word=("-p",)), SecretArguments(after_name=True)),
    "mongo mongosh mongodump mongorestore mongoexport mongoimport cqlsh cypher-shell rabbitmqadmin": (_PASSWORD,),
    "redis-cli valkey-cli": (
        SecretArguments(next_word=("-a", "--pass"), same_word=("-a",)),
        *(SecretArguments((name,), operands_from=0) for name in ("AUTH", "auth", "requirepass")),
    ),
    "sqlcmd bcp mosquitto_pub mosquitto_sub p4": (_short("-P"),),
    "sqlplus": (SecretArguments(operands_from=0),),
    "etcdctl": (SecretArguments(pairs=("--user",)),),
    "rabbitmqctl": (
        SecretArguments(("add_user",), operands_from=1),
        SecretArguments(("change_password",), operands_from=1),
    ),
    # network
    "curl": (
        SecretArguments(
            next_word=("--pass", "--proxy-pass", "--tlspassword", "--oauth2-bearer"),
            pairs=("-u", "--user", "-U", "--proxy-user", "-b", "--cookie"),
        ),
    ),
    "http https xh": (SecretArguments(pairs=("-a", "--auth")),),
    "smbclient rpcclient lftp": (SecretArguments(pairs=("-U", "-u", "--user")),),
    "ldapsearch ldapadd ldapmodify ldapdelete ldapwhoami": (_short("-w"),),
    "ngrok": (SecretArguments(("add-authtoken",), operands_from=0), SecretArguments(("authtoken",), operands_from=0)),
    "nmcli": (SecretArguments(after_name=True),),
    "wpa_passphrase": (SecretArguments(operands_from=1),),
    "ipmitool": (_short("-P"),),
    "snmpget snmpset snmpwalk snmpbulkwalk": (_short("-c", "-A", "-X"),),
    "net": (SecretArguments(("use",), operands_from=2),),
    # packages and code
    "npm pnpm yarn": (SecretArguments(("set",), after_name=True),),
    "poetry": (_CONFIG, SecretArguments(("config",), operands_from=2), _PASSWORD),
    "twine": (_PASSWORD,),
    "cargo": (SecretArguments(("login",), operands_from=0),),
    "dotnet": (SecretArguments(("push",), next_word=("-k",)),),
    "gh": (SecretArguments(("secret", "set"), next_word=("-b", "--body"), same_word=("-b",)),),
    "codecov": (_short("-t"),),
    # system, keys and archives
    "sshpass useradd usermod": (_PASSWORD,),
    "set setenv": (SecretArguments(after_name=True),),
    "htpasswd": (SecretArguments(operands_from=1),),
    "openssl": (
        SecretArguments(next_word=("-k", "-K"), pairs=("-pass", "-passin", "-passout", "-password")),
        SecretArguments(("passwd",), operands_from=0),
    ),
    "ssh-keygen": (SecretArguments(next_word=("-N", "-P")),),
    "keytool jarsigner": (SecretArguments(next_word=("-storepass", "-keypass")),),
    "security": (_short("-w"), SecretArguments(("unlock-keychain",), next_word=("-p",))),
    "zip unzip": (_short("-P"),),
    "7z 7za 7zz rar unrar": (SecretArguments(same_word=("-p", "-hp")),),
}
PROGRAMS = {name: arguments for names, arguments in _BY_PROGRAMS.items() for name in names.split()}

# A command that contains all words of one of these reads a secret from its standard input. The rarest word comes first.
READ_FROM_STDIN = (
    "--password-stdin",
    "--with-token",
    "--passphrase-fd",
    "-S sudo",
    "--stdin sudo",
    "--stdin passwd",
    "chpasswd",
    "cryptsetup",
    "secret set gh",
    "secret create docker",
    "secret put wrangler",
    "smbpasswd -s",
    "htpasswd -i",
    "kinit",
    "insert pass",
    "--data-file=- secrets",
)
_READ_FROM_STDIN = tuple(frozenset(line.split()) for line in READ_FROM_STDIN)
_STDIN_WORDS = frozenset(line.split()[0] for line in READ_FROM_STDIN)
_NAMES = "|".join(map(re.escape, sorted({*PROGRAMS, *_STDIN_WORDS})))
_HINT = rf"(?:^|[^\w.-])(?:{_NAMES})(?:[\s;|&<>()`\"']|$)"  # matches every line with a secret that this module finds


def program_name(word: str) -> str:
    """Return a program without its directory."""
    return word.rpartition("/")[2]


def reads_secret(words: Sequence[str]) -> bool:
    """Whether a command reads a secret from its standard input."""
    if _STDIN_WORDS.isdisjoint(words):
        return False
    names = {program_name(word) for word in words}
    return any(required <= names for required in _READ_FROM_STDIN)


def find_secrets(words: Sequence[str]) -> Iterator[tuple[int, int]]:
    """Yield the index of each word with a secret, and the position in the word where the secret begins."""
    seen: set[str] = set()
    for index, word in enumerate(words):
        name = program_name(word)
        if name in PROGRAMS and name not in seen and len(seen) < PROGRAMS_MAX:
            seen.add(name)
            for arguments in PROGRAMS[name]:
                yield from _find_in(arguments, words, index + 1)


def _find_in(arguments: SecretArguments, words: Sequence[str], start: int) -> Iterator[tuple[int, int]]:
    for subcommand in arguments.subcommands:
        if subcommand not in words[start:]:
            return
        start = words.index(subcommand, start) + 1
    unused = {*arguments.next_word, *arguments.same_word}  # an option of `sshpass` is not one of `ssh` after it
    operands = 0
    for index in range(start, len(words)):
        word, previous = words[index], _last_option(words[index - 1])
        if previous in unused and previous in arguments.next_word:
            unused.discard(previous)
            yield index, 0
        elif previous in arguments.pairs:
            yield from _second_of_pair(index, word, 0)
        elif arguments.after_name and _names_secret(previous):
            yield index, 0
        elif word.startswith("-"):
            yield from _find_in_option(arguments, index, word, unused)
        else:
            operands += 1
            if arguments.operands_from is not None and operands > arguments.operands_from:
                yield index, 0


def _last_option(word: str) -> str:
    """Return the last of several short options in one word: `-u` for `-sSu`."""
    return f"-{word[-1]}" if _SHORT_OPTIONS.fullmatch(word) else word


def _find_in_option(arguments: SecretArguments, index: int, word: str, unused: set[str]) -> Iterator[tuple[int, int]]:
    for option in arguments.same_word:
        if option in unused and word.startswith(option) and word != option:
            unused.discard(option)
            yield index, len(option)
            return
    for option in (*arguments.pairs, *arguments.next_word):
        is_long = option.startswith("--")
        prefix = f"{option}=" if is_long else option
        if word.startswith(prefix) and word != option and (is_long or option in arguments.pairs):
            if option in arguments.pairs:
                yield from _second_of_pair(index, word, len(prefix))
            else:
                yield index, len(prefix)
            return


def _second_of_pair(index: int, word: str, start: int) -> Iterator[tuple[int, int]]:
    if found := _SEPARATOR.search(word, start):
        yield index, found.end()


def _names_secret(word: str) -> bool:
    return not word.startswith("-") and any(map(is_secret_name, _NAME_PARTS.split(word)))


class _Argument(NamedTuple):
    text: str  # without its outer quotes
    start: int
    end: int


class _TextCommand(NamedTuple):
    words: list[_Argument]
    inputs: list[_Argument]  # here-strings and heredocs
    is_piped: bool


def find_argument_secrets(line: str) -> set[str]:
    """Return the secrets in the arguments and inputs of all commands of a line."""
    return {line[start:end] for start, end in _all_spans(line)}


def mask_arguments(line: str, mask: str) -> str:
    """Replace the secrets in the arguments and inputs of all commands of a line."""
    parts, position = [], 0
    for start, end in _all_spans(line):
        if start >= position:
            parts += [line[position:start], mask]
            position = end
    return "".join([*parts, line[position:]])


def _all_spans(line: str) -> list[tuple[int, int]]:
    """Return the positions of all secrets, and of the values of variables that hold one."""
    spans = [(start, end) for start, end in _secret_spans(line) if end > start]
    variables = {found[1] for start, end in spans if (found := _VARIABLE.fullmatch(line, start, end))}
    if variables:
        names = "|".join(sorted(variables)[:VARIABLES_MAX])
        assigned = re.finditer(rf"""(?<!\w)(?:{names})=(["']?)((?<=")[^"]+|(?<=')[^']+|(?<==)[^\s;|&"']+)""", line)
        spans += [found.span(2) for found in assigned]
    return sorted(spans)


def _secret_spans(line: str, offset: int = 0, depth: int = 1) -> Iterator[tuple[int, int]]:
    if not regex.search(_HINT, line):
        return
    upstream = _TextCommand([], [], is_piped=False)
    for command in _read_commands(line):
        texts = [word.text for word in command.words]
        secrets = [
            (command.words[index].start + start, command.words[index].end) for index, start in find_secrets(texts)
        ]
        if reads_secret(texts):
            inputs = [*command.inputs, *(_printed_by(upstream) if command.is_piped else ())]
            secrets += [(word.start, word.end) for word in inputs]
        yield from ((offset + start, offset + end) for start, end in secrets)
        upstream = command
    if depth < NESTED_MAX:
        for quoted in _QUOTED.finditer(line):
            start = quoted.start(quoted.lastindex or 0)
            if " " in (text := quoted[quoted.lastindex or 0]):
                yield from _secret_spans(text, offset + start, depth + 1)


def _printed_by(command: _TextCommand) -> list[_Argument]:
    """Return the words that `echo` and the like write to their output."""
    printer = next((at for at, word in enumerate(command.words) if program_name(word.text) in PRINTERS), None)
    words = [] if printer is None else [word for word in command.words[printer + 1 :] if word.text[:1] != "-"]
    return [*command.inputs, *words]


def _read_commands(line: str) -> list[_TextCommand]:
    commands, redirect, heredocs = [_TextCommand([], [], is_piped=False)], "", 0
    for token in _TOKEN.finditer(line):
        if token["operator"]:
            commands.append(_TextCommand([], [], token[0] == "|"))
        elif token["redirect"]:
            redirect = token[0]
            continue
        elif token["heredoc"] and heredocs < HEREDOCS_MAX:
            heredocs += 1
            commands[-1].inputs.append(_heredoc(line, token.end(), token["heredoc"]))
        elif token["word"] and token[0] != "\\\n":
            target = {"": commands[-1].words, "<<<": commands[-1].inputs}.get(redirect)
            if target is not None:
                target.append(_without_quotes(token))
        redirect = ""
    return commands


def _heredoc(line: str, position: int, delimiter: str) -> _Argument:
    start = line.find("\n", position) + 1 or len(line)
    end = line.find(f"\n{delimiter}", start)
    return _Argument("", start, len(line) if end < 0 else end)


def _without_quotes(token: re.Match[str]) -> _Argument:
    text, start, end = token[0], token.start(), token.end()
    if '"' not in text and "'" not in text:
        return _Argument(text, start, end)
    for quote in ('"', "'", '\\"'):
        if text.startswith(quote):
            start += len(quote)
            end -= len(quote) if text.endswith(quote) and len(text) > len(quote) else 0
            break
    else:
        end -= 2 if text.endswith('\\"') else 0
    return _Argument(token.string[start:end], start, end)
