"""Removes a wrapper and its options from a command, and follows the command inside.

A wrapper is a program that runs another, such as `sudo` or `docker exec`. Nothing is run here: to follow a command is
to record it, and the commands that it would start, for the guard's rules.
"""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.assignments import follow_command_variable
from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.bash.nested_shells import visit_nested_script
from claudebench.base.shell.bash.wrappers import (
    IMAGE_PROGRAMS,
    INHERITING_WRAPPERS,
    PACKAGE_MANAGERS,
    PACKAGE_PROGRAMS,
    SUBCOMMAND_PROGRAMS,
    WRAPPERS,
    Wrapper,
)
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, substitutions_of
from claudebench.base.shell.limits import WRAPPERS_MAX
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.base.shell.quoting import insert_variables

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.visitor import Visitor

_SSH_COMMAND_OPTION = re.compile(r"(?i)(?:proxy|local|knownhosts|remote)command\s*[=\s]\s*(.*)", re.DOTALL)
_TAR_EXEC_ACTION = "--checkpoint-action=exec="
# the program in `rimraf@5`, `@scope/name@latest`, `nixpkgs#terraform` and `prod:alembic`
_PACKAGE = re.compile(r"^(?:[\w-]+:|[^#@]*#)?(@?[\w./-]+)(?:(?:@|==)[^/]*)?$")
_PACKAGE_PROGRAM = re.compile(r"@?[A-Za-z][\w/-]*")  # a name with a dot is a file, one with a colon a script
_ACCEPT_ASSIGNMENTS = frozenset({"sudo", "env", "cross-env"})  # NAME=value may precede the command
_CLEARS_ENVIRONMENT = {"env": re.compile(r"-|-\w*[iSu].*|--[isu].*", re.DOTALL), "exec": re.compile(r"-\w*c\w*")}
_FULL_NAME_MAX = 5  # a longer option name may be abbreviated


def follow_subcommand(visitor: Visitor, command: CommandBuilder) -> None:
    """Find a program's subcommand, such as `docker compose exec`, and follow the command that it runs, if any."""
    name = command.name
    words = command.words
    parent = ""
    while name in SUBCOMMAND_PROGRAMS:
        index, _ = _parse_options(visitor, words, SUBCOMMAND_PROGRAMS[name], strict=False)
        if index >= len(words):
            return
        parent = name
        name = f"{name} {words[index].text}"
        words = words[index:]
    if name in WRAPPERS:
        _unwrap(visitor, command, words, WRAPPERS[name])
    elif parent in PACKAGE_MANAGERS and words[0].text not in PACKAGE_MANAGERS[parent]:
        _follow_package_program(visitor, command, words, parent)


def _follow_package_program(
    visitor: Visitor, command: CommandBuilder, words: Sequence[ExpandedWord], parent: str
) -> None:
    """Follow `yarn prisma migrate reset`. A name alone is usually a script, whose content is unknown."""
    operands = [word for word in words if word.text != "--"] if parent.startswith("npm") else words
    if len(operands) > 1 and words[0].sure and _PACKAGE_PROGRAM.fullmatch(words[0].text):
        follow_wrapped_command(visitor, command, operands, command.name)


def follow_wrapper(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow the command inside a wrapper whose argument syntax is listed in `WRAPPERS`."""
    _unwrap(visitor, command, command.words, WRAPPERS[command.name])


def _unwrap(visitor: Visitor, command: CommandBuilder, words: Sequence[ExpandedWord], wrapper: Wrapper) -> None:
    """Follow the shell code in a wrapper's options, and the command in its operands."""
    has_known_options = bool(wrapper.flags) or (wrapper.double_dash and any(word.text == "--" for word in words))
    index, scripts = _parse_options(visitor, words, wrapper, strict=not has_known_options)
    rest = _wrapped_words(words, index, wrapper)
    name = command.name
    with visitor.inside_directory(_directory(words[1:index], wrapper) if wrapper.chdir else None):
        if name == "env" and scripts:
            # `env -S TEXT` splits the text into further arguments of `env`.
            _unwrap(visitor, command, [words[0], *_split_string(visitor, scripts[0]), *rest], wrapper)
        else:
            for code in scripts:
                visit_nested_script(visitor, code.text, command)
            if wrapper.lines:
                _follow_command_lines(visitor, command, rest)
            elif wrapper.same_program:
                # The operands are arguments of the same program, as in `yarn workspace api add x`.
                _follow_operands(visitor, command, (), [command.words[0], *rest] if rest else ())
            elif not wrapper.joined:
                _follow_operands(visitor, command, words[1:index], rest)
            elif rest:
                _follow_joined(visitor, command, rest, index)


def _follow_command_lines(visitor: Visitor, command: CommandBuilder, rest: Sequence[ExpandedWord]) -> None:
    """Follow operands that are command lines. One without a space is a script of the package, or a pattern of them."""
    for word in rest:
        if " " in word.text.strip():
            visit_nested_script(visitor, insert_variables(word.text), command)


def _follow_joined(visitor: Visitor, command: CommandBuilder, rest: Sequence[ExpandedWord], index: int) -> None:
    """Follow the operands `rest`, which a wrapper such as `ssh` or `watch` joins into shell code.

    `index` is the position of the wrapper's first operand. For `ssh`, an unknown word there may hold options rather
    than the host, so each later operand is tried as the start of the code.
    """
    if command.name == "adb":
        # Unknown text is accepted: it runs on a device, and is usually a process id from another `adb shell`.
        text = " ".join(word.text for word in rest)
        visit_nested_script(visitor, insert_variables(text), command)
        return
    starts: Sequence[int] = [0]
    if command.name == "ssh" and command.words[index].text.startswith((UNKNOWN, UNKNOWN_NONEMPTY)):
        starts = range(len(rest))
    lenient = command.name == "ssh" and not command.value_sources and not substitutions_of(rest)
    for start in starts:
        visit_nested_script(visitor, " ".join(word.text for word in rest[start:]), command, lenient=lenient)


def _directory(options: Sequence[ExpandedWord], wrapper: Wrapper) -> str | None:
    """Return the working directory set by an option: `-C dir`, `-Cdir` or `--chdir=dir`."""
    directory = None
    for index, word in enumerate(options):
        value = _option_directory(word.text, wrapper)
        if value is not None:
            directory = value or "".join(following.text for following in options[index + 1 : index + 2])
    return directory


def _option_directory(text: str, wrapper: Wrapper) -> str | None:
    """Return the directory in an option word, or "" if it is the next word."""
    if text.startswith("--"):
        name, _, value = text.partition("=")
        matches = len(name) > _FULL_NAME_MAX and any(option.startswith(name) for option in wrapper.chdir)
        return value if matches else None
    if not text.startswith("-"):
        return None
    for index, letter in enumerate(text[1:], 2):  # `index` is the position after the letter
        if f"-{letter}" in wrapper.chdir:
            return text[index:]
        if f"-{letter}" in wrapper.values:
            return None
    return None


def _split_string(visitor: Visitor, value: ExpandedWord) -> list[ExpandedWord]:
    """Split the value of `env -S`, which knows quotes but runs no shell."""
    try:
        words = shlex.split(value.text)
    except ValueError:
        words = []
    if not words or not value.sure or any(char in value.text for char in "$\\#"):
        visitor.state.mark_uncertain("the words of an env -S option are unclear")
    return [replace(value, text=word) for word in words]


def _follow_operands(
    visitor: Visitor, command: CommandBuilder, options: Sequence[ExpandedWord], rest: Sequence[ExpandedWord]
) -> None:
    """Follow `rest` as the wrapped command, with the special cases of `command -v` and `exec < file`."""
    if command.name == "command" and any(word.text in ("-v", "-V") for word in options):
        return  # prints the path of a program
    if command.name == "exec" and not rest and command.stdin is not None:
        visitor.scope.stdin = command.stdin
    follow_wrapped_command(visitor, command, rest, command.name)


def _wrapped_words(words: Sequence[ExpandedWord], index: int, wrapper: Wrapper) -> Sequence[ExpandedWord]:
    """Return the words of the command that a wrapper runs. `index` is the position of its first operand."""
    texts = [word.text for word in words]
    if wrapper.double_dash and "--" in texts:
        return words[texts.index("--") + 1 :]
    marker = next((i for i, text in enumerate(texts[:index]) if text in wrapper.tail), None)
    if marker is not None:
        return words[marker + 1 :]
    if wrapper.anywhere:
        # This wrapper never takes a command as an operand.
        return ()
    entrypoint = _entrypoint(words[1:index], wrapper.entrypoint) if wrapper.entrypoint else []
    operands = words[index + wrapper.skip :]
    if wrapper.skip and operands and operands[0].text == "--":
        operands = operands[1:]
    if wrapper.entrypoint and not entrypoint and operands:
        entrypoint = _image_program(words[index])
    rest = [*entrypoint, *operands]
    if wrapper.versioned and rest:
        # Turn a package name, as in `npx rimraf@5`, into the name of its program.
        package = _PACKAGE.sub(r"\1", rest[0].text)
        rest[0] = replace(rest[0], text=PACKAGE_PROGRAMS.get(package, package))
        if rest[1:] and rest[1].text == "--":
            rest.pop(1)
    return rest


def _image_program(image: ExpandedWord) -> list[ExpandedWord]:
    """Return the program that an image runs with all operands: `docker run hashicorp/terraform:1.9 destroy`."""
    program = IMAGE_PROGRAMS.get(image.text.rpartition("/")[2].partition(":")[0])
    return [replace(image, text=program)] if program else []


def _entrypoint(options: Sequence[ExpandedWord], name: str) -> list[ExpandedWord]:
    """Return the value of the option `name`, such as `--entrypoint`, as a list of at most one word."""
    for index, word in enumerate(options):
        if word.text == name:
            return list(options[index + 1 : index + 2])
        if word.text.startswith(name + "="):
            return [replace(word, text=word.text[len(name) + 1 :])]
    return []


def follow_wrapped_command(visitor: Visitor, command: CommandBuilder, words: Sequence[ExpandedWord], name: str) -> None:
    """Follow `words` as the command that `command`, a wrapper called `name`, runs."""
    if not words:
        if command.open_ended and not (name in WRAPPERS and WRAPPERS[name].anywhere):
            visitor.state.mark_uncertain("xargs passes a wrapper a command that is known only at run time")
        return
    if len(command.wrappers) >= WRAPPERS_MAX:
        visitor.state.mark_partial("it is nested too deeply or runs too many commands")
        return
    span = (command.words[0].start, words[0].start)  # the wrapper's text, which a rewrite can remove
    is_in_line = not visitor.nested and min(span) >= 0
    inner = replace(
        command,
        words=list(words),
        assignments=[],
        redirects=[],
        wrappers=(*command.wrappers, name),
        wrapper_spans=(*command.wrapper_spans, (name, span if is_in_line else None)),
        environment=_environment(command, name, len(words)),
    )
    if name in _ACCEPT_ASSIGNMENTS:
        _move_assignments(visitor, inner)
    follow_command(visitor, inner)


def _environment(command: CommandBuilder, name: str, wrapped_word_count: int) -> tuple[tuple[str, str], ...] | None:
    """Return the `NAME=value` pairs that the wrapper `name` passes to its inner command.

    None means that the environment is not inherited, as with `sudo` or `env -i`.
    """
    options = [word.text for word in command.words[1 : len(command.words) - wrapped_word_count]]
    if command.environment is None or name not in INHERITING_WRAPPERS:
        return None
    clearing_option = _CLEARS_ENVIRONMENT.get(name)
    if clearing_option and any(map(clearing_option.fullmatch, options)):
        return None
    return (*command.environment, *command.assignments)


def _move_assignments(visitor: Visitor, command: CommandBuilder) -> None:
    """Move leading `NAME=value` words, as accepted by `env` and `sudo`, to the command's assignments."""
    if command.words[0].text == "-" and command.wrappers[-1] == "env":
        command.words.pop(0)
    name_length_min = 0 if command.wrappers[-1] == "env" else 1  # `env =x t` runs t
    while command.words and command.words[0].text.find("=") >= name_length_min:
        word = command.words.pop(0)
        key, _, value = word.text.partition("=")
        follow_command_variable(visitor, key, value)
        command.assignments.append((key, value))


def first_operand(visitor: Visitor, command: CommandBuilder) -> int:
    """Return the index of a wrapper's first operand. Options known only at run time make the line uncertain."""
    return _parse_options(visitor, command.words, WRAPPERS[command.name])[0]


def _parse_options(
    visitor: Visitor, words: Sequence[ExpandedWord], wrapper: Wrapper, *, strict: bool = True
) -> tuple[int, list[ExpandedWord]]:
    """Return the index of the first operand, and the option values that are shell code.

    With `strict`, an unknown first operand makes the line uncertain, because it may be another option.
    """
    scripts: list[ExpandedWord] = []
    index = 1
    while index < len(words):
        word = words[index]
        if not word.text.startswith("-") or word.text == "-":
            if wrapper.anywhere:
                index += 1
                continue
            if word.text == UNKNOWN and words[0].text == "env" and index + 1 < len(words):
                index += 1  # variables from a file: `env $(cat .env) npm start`
                continue
            following = words[index + 1].text if index + 1 < len(words) else "0"
            is_skipped = wrapper.skip and (wrapper.joined or not following[:1].isdigit())  # `timeout $TIME make`
            if word.text.startswith(UNKNOWN) and strict and not is_skipped:
                visitor.state.mark_uncertain("the options of a wrapper command are known only at run time")
            break
        index += 1
        if word.text.startswith("--") and (has_unknown(word.text.partition("=")[0])):
            visitor.state.mark_uncertain("the options of a wrapper command are known only at run time")
        if word.text == "--" or word.text in wrapper.tail:
            break
        code, takes_next = _parse_option(word.text, wrapper)
        value = words[index] if takes_next and index < len(words) else None
        if value is not None:
            index += 1
            scripts += [value] if code is not None else []
        elif code:
            scripts.append(replace(word, text=code))
        scripts += _option_code(word, value)
    return index, scripts


def _option_code(word: ExpandedWord, value: ExpandedWord | None) -> list[ExpandedWord]:
    """Return shell code inside other option values: `-o ProxyCommand=...`, `--checkpoint-action=exec=...`."""
    if word.text.startswith(_TAR_EXEC_ACTION):
        return [replace(word, text=word.text[len(_TAR_EXEC_ACTION) :])]
    if value and value.text.startswith("|"):
        return [replace(value, text=value.text[1:])]  # `strace -o '|command'`
    if word.text.startswith("-o"):
        setting = value or replace(word, text=word.text[2:])
        if line := _SSH_COMMAND_OPTION.match(setting.text):
            return [replace(setting, text=line[1])]
    return []


def _parse_option(text: str, wrapper: Wrapper) -> tuple[str | None, bool]:
    """Return the shell code in an option word ("" if it is the next word), and whether it takes the next word."""
    if text.startswith("--"):
        name, equals, value = text.partition("=")
        is_code = name in wrapper.code
        if not is_code and len(name) > _FULL_NAME_MAX:  # it may be an abbreviation
            is_code = any(option.startswith(name) for option in wrapper.code)
        takes_value = is_code or name in wrapper.values or bool(wrapper.flags and name not in wrapper.flags)
        return (value if is_code else None), takes_value and not equals
    for index, letter in enumerate(text[1:], 2):  # `index` is the position after the letter
        if f"-{letter}" in wrapper.code:
            return text[index:], index == len(text)
        if f"-{letter}" in wrapper.values or (wrapper.flags and f"-{letter}" not in wrapper.flags):
            return None, index == len(text)
    return None, False
