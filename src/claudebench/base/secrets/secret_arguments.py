"""Finds secrets in the arguments of known programs, by their position: `sshpass -p SECRET`, `curl -u USER:SECRET`."""

from __future__ import annotations

import re
from itertools import dropwhile, pairwise
from posixpath import basename
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import astuple

from claudebench.base.secrets.secret_names import is_secret_name, may_contain_secret
from claudebench.base.shell.limits import PARSER_WORK_MAX
from claudebench.base.shell.syntax import nodes as syntax
from claudebench.base.shell.syntax.statement_parser import parse_bash

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.base.shell.model import TextSpan

PROGRAMS_MAX = 8  # in one command: `sudo sshpass mysql`
NESTED_MAX = 3  # command lines in the quotes of other command lines
VARIABLES_MAX = 16
PRINTERS = frozenset({"echo", "printf"})
ARTICLES = frozenset({"a", "an", "the"})
_WORD_ENDS = bytes.maketrans(b";|&<>()`\"'\\/#", b" " * 13)
_COMMENT = re.compile(r"(?<!\S)#(.+)")
_QUOTED = re.compile(r""""((?>(?:[^"\\]++|\\.)*))|'([^']*+)""", re.DOTALL)
_SEPARATOR = re.compile(r"[:%,=]")  # between the name and the secret of a pair
_SHORT_OPTIONS = re.compile(r"-[a-zA-Z]{2,4}")
_VARIABLE = re.compile(r"[\"']?\$\{?(\w{1,64})\}?[\"']?")
_NAME_PARTS = re.compile(r"[.:/]")  # separate the parts of `//registry.npmjs.org/:_authToken`


class SecretArguments(NamedTuple):
    """The argument positions at which a program takes secrets, if all `subcommands` occur among its arguments."""

    subcommands: tuple[str, ...] = ()
    next_word: tuple[str, ...] = ()  # options whose secret is the next word: `-p SECRET`
    same_word: tuple[str, ...] = ()  # options whose secret follows in the same word: `-pSECRET`
    pairs: tuple[str, ...] = ()  # options with a name and a secret, in the next or the same word: `-u USER:SECRET`
    operands_from: int | None = None  # number of the first secret among the operands after the last subcommand
    after_name: bool = False  # the word after the name of a secret: `set api_key SECRET`


def _short_options(*options: str, subcommands: tuple[str, ...] = ()) -> SecretArguments:
    """Describe short options that take a secret in either form: `-p SECRET` or `-pSECRET`."""
    return SecretArguments(subcommands, next_word=options, same_word=options)


_PASSWORD = _short_options("-p")
_LOGIN = _short_options("-p", subcommands=("login",))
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
    "sqlcmd bcp mosquitto_pub mosquitto_sub p4": (_short_options("-P"),),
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
    "ldapsearch ldapadd ldapmodify ldapdelete ldapwhoami": (_short_options("-w"),),
    "ngrok": (SecretArguments(("add-authtoken",), operands_from=0), SecretArguments(("authtoken",), operands_from=0)),
    "nmcli": (SecretArguments(after_name=True),),
    "wpa_passphrase": (SecretArguments(operands_from=1),),
    "ipmitool": (_short_options("-P"),),
    "snmpget snmpset snmpwalk snmpbulkwalk": (_short_options("-c", "-A", "-X"),),
    "net": (SecretArguments(("use",), operands_from=2),),
    # packages and code
    "npm pnpm yarn": (SecretArguments(("set",), after_name=True),),
    "poetry": (_CONFIG, SecretArguments(("config",), operands_from=2), _PASSWORD),
    "twine": (_PASSWORD,),
    "cargo": (SecretArguments(("login",), operands_from=0),),
    "dotnet": (SecretArguments(("push",), next_word=("-k",)),),
    "gh": (SecretArguments(("secret", "set"), next_word=("-b", "--body"), same_word=("-b",)),),
    "codecov": (_short_options("-t"),),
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
    "security": (_short_options("-w"), SecretArguments(("unlock-keychain",), next_word=("-p",))),
    "zip unzip": (_short_options("-P"),),
    "7z 7za 7zz rar unrar": (SecretArguments(same_word=("-p", "-hp")),),
}
PROGRAMS = {name: arguments for names, arguments in _BY_PROGRAMS.items() for name in names.split()}

# A command that contains all words of one of these reads a secret from its standard input.
READ_FROM_STDIN = (
    "--password-stdin", "--with-token", "--passphrase-fd", "sudo -S", "sudo --stdin", "passwd --stdin", "chpasswd",
    "cryptsetup", "gh secret set", "docker secret create", "wrangler secret put", "smbpasswd -s", "htpasswd -i",
    "kinit", "pass insert", "secrets --data-file=-",
)  # fmt: skip
_READ_FROM_STDIN = tuple(frozenset(line.split()) for line in READ_FROM_STDIN)


def _reads_secret(words: set[str]) -> bool:
    """Whether these words form a command that reads a secret from standard input, such as `sudo -S`."""
    return any(map(words.issuperset, _READ_FROM_STDIN))


def _find_in_words(words: Sequence[str]) -> Iterator[tuple[int, int]]:
    """Yield the index of each word with a secret, and the position in the word where the secret begins."""
    seen: set[str] = set()
    for index, word in enumerate(words):
        name = basename(word)
        if name in PROGRAMS and name not in seen and len(seen) < PROGRAMS_MAX:
            seen.add(name)
            if name == "set" and ARTICLES.intersection(words[index + 1 : index + 2]):  # "set the password of a user"
                continue
            for arguments in PROGRAMS[name]:
                yield from _find_in(arguments, words, index + 1)


def _find_in(arguments: SecretArguments, words: Sequence[str], start: int) -> Iterator[tuple[int, int]]:
    """Yield the word index and the offset of each secret that `arguments` describes, from word `start` on."""
    for subcommand in arguments.subcommands:
        if subcommand not in words[start:]:
            return
        start = words.index(subcommand, start) + 1
    # An option counts only once: in `sshpass -p SECRET ssh -p 22`, the second `-p` belongs to `ssh`.
    unseen_options = {*arguments.next_word, *arguments.same_word}
    operands = 0
    for index in range(start, len(words)):
        word = words[index]
        previous = _last_option(words[index - 1])
        if previous in unseen_options and previous in arguments.next_word:
            unseen_options.discard(previous)
            yield index, 0
        elif previous in arguments.pairs:
            yield from _second_of_pair(index, word, start=0)
        elif arguments.after_name and _names_secret(previous):
            yield index, 0
        elif word.startswith("-"):
            yield from _find_in_option(arguments, index, word, unseen_options)
        else:
            operands += 1
            if arguments.operands_from is not None and operands > arguments.operands_from:
                yield index, 0


def _last_option(word: str) -> str:
    """Return the last of several short options in one word: `-u` for `-sSu`."""
    return f"-{word[-1]}" if _SHORT_OPTIONS.fullmatch(word) else word


def _find_in_option(
    arguments: SecretArguments, index: int, word: str, unseen_options: set[str]
) -> Iterator[tuple[int, int]]:
    """Yield `index` and the offset of a secret inside an option word: `-pSECRET`, `--user=NAME:SECRET`.

    A matched `-pSECRET` option is removed from `unseen_options`, because each counts only once in a command.
    """
    for option in arguments.same_word:
        if option in unseen_options and word.startswith(option) and word != option:
            unseen_options.discard(option)
            yield index, len(option)
            return
    for option in arguments.pairs:
        prefix = f"{option}=" if option.startswith("--") else option
        if word.startswith(prefix):
            yield from _second_of_pair(index, word, len(prefix))
    yield from ((index, len(option) + 1) for option in arguments.next_word if word.startswith(f"{option}="))


def _second_of_pair(index: int, word: str, start: int) -> Iterator[tuple[int, int]]:
    """Yield `index` and the offset of the secret in a pair such as `USER:SECRET`, which begins at `start`."""
    if separator := _SEPARATOR.search(word, start):
        yield index, separator.end()


def _names_secret(word: str) -> bool:
    """Whether an operand is the name of a secret setting, such as `api_key` or `//registry/:_authToken`."""
    return not word.startswith("-") and any(map(is_secret_name, _NAME_PARTS.split(word)))


def find_argument_secrets(line: str) -> list[TextSpan]:
    """Return the secrets in the arguments and inputs of all commands, and the values of variables that hold one.

    Quoted text, heredocs and comments are read as commands too. The search ends at the work limit of the parser.
    """
    spans: list[TextSpan] = []
    texts = [(0, line, 1)]
    work = 0
    for offset, text, depth in texts:  # the list grows
        if work > PARSER_WORK_MAX or not _needs_parser(text):
            continue
        tree = parse_bash(text, work)
        nodes = _list_nodes(tree)
        work = tree.work
        spans += [(offset + start, offset + end) for start, end in _find_in_nodes(nodes, text) if 0 <= start < end]
        if depth < NESTED_MAX:
            texts += [(offset + start, text[start:end], depth + 1) for start, end in _nested_texts(nodes, text)]
    # In `P=SECRET; sshpass -p $P`, the secret is in the assignment.
    variables = {variable[1] for start, end in spans if (variable := _VARIABLE.fullmatch(line, start, end))}
    if variables:
        names = "|".join(sorted(variables)[:VARIABLES_MAX])
        assignments = re.finditer(rf"""(?<!\w)(?:{names})=(["']?)((?<=")[^"]+|(?<=')[^']+|(?<==)[^\s;|&"']+)""", line)
        spans += [assignment.span(2) for assignment in assignments]
    return spans


def _needs_parser(text: str) -> bool:
    """Whether a text has the words of a command that takes a secret. This quick test avoids most parsing."""
    # Most lines with `gh` or `curl` lack the subcommand or the option that takes a secret.
    words = set(text.encode(errors="ignore").translate(_WORD_ENDS).decode().split())
    for program in PROGRAMS.keys() & words:
        for arguments in PROGRAMS[program]:
            if not words.issuperset(arguments.subcommands):
                continue
            if arguments.operands_from is not None:
                return True
            if arguments.after_name and may_contain_secret(text.encode(errors="ignore")):
                return True
            options = (*arguments.next_word, *arguments.same_word, *arguments.pairs)
            if any(word.startswith(options) or _last_option(word) in options for word in words if word[0] == "-"):
                return True
    return _reads_secret(words)


def _list_nodes(tree: syntax.SyntaxNode) -> list[object]:
    """Return all nodes of a syntax tree and the values of their fields, breadth first."""
    nodes: list[object] = [tree]
    for node in nodes:  # the list grows
        if isinstance(node, (list, tuple, syntax.SyntaxNode)) and not isinstance(node, syntax.LiteralText):
            nodes += astuple(node) if isinstance(node, syntax.SyntaxNode) else node
    return nodes


def _nested_texts(nodes: list[object], line: str) -> list[TextSpan]:
    """Return the spans that may hold another command line: comments, heredocs and quoted text with a space."""
    spans = {comment.span(1) for comment in _COMMENT.finditer(line)}
    for node in nodes:
        if isinstance(node, syntax.ShellRedirection) and node.operator in ("<<", "<<-"):
            spans.add((node.target.start, node.target.end))
        elif isinstance(node, syntax.ShellWord) and node.start >= 0 and " " in line[node.start : node.end]:
            spans.update(quoted.span(quoted.lastindex or 0) for quoted in _QUOTED.finditer(line, node.start, node.end))
    return sorted((start, end) for start, end in spans if " " in line[start:end])


def _find_in_nodes(nodes: list[object], line: str) -> Iterator[TextSpan]:
    """Yield the spans of secrets in each command's arguments, and in its input if it reads a secret from there."""
    pipelines = (node.stages for node in nodes if isinstance(node, syntax.ShellPipeline))
    upstream = {id(reader): writer for stages in pipelines for writer, reader in pairwise(stages)}
    for command in (node for node in nodes if isinstance(node, syntax.SimpleCommand)):
        spans = [_without_quotes(word, line) for word in command.words]
        words = [line[start:end] for start, end in spans]
        for index, offset in _find_in_words(words):
            word_start, word_end = spans[index]
            yield word_start + offset, word_end
        if _reads_secret(set(map(basename, words))):
            sources = [node for node in (command, upstream.get(id(command))) if isinstance(node, syntax.SimpleCommand)]
            yield from (_without_quotes(word, line) for source in sources for word in _inputs_of(source))


def _inputs_of(command: syntax.SimpleCommand) -> list[syntax.ShellWord]:
    """Return the heredocs and here-strings of a command, and the words that it prints if it is `echo` or the like."""
    printed = dropwhile(lambda word: basename(word.literal or "") not in PRINTERS, command.words)
    words = [word for word in printed if not (word.literal or "").startswith("-")]
    heredocs = [redirection.target for redirection in command.redirections if redirection.operator.startswith("<<")]
    return heredocs + words[1:]  # the first word is the program


def _without_quotes(word: syntax.ShellWord, line: str) -> TextSpan:
    """Return the span of a word without its surrounding quotes."""
    text = line[word.start : word.end].removesuffix("\n")  # a heredoc ends with a newline
    quote = next((quote for quote in ('"', "'", '\\"') if text.startswith(quote)), "")
    return word.start + len(quote), word.start + len(text.removesuffix(quote or '\\"'))
