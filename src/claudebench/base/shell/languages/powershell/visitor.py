"""Visits the syntax tree of PowerShell code and records the commands with the same effect in bash.

Nothing is run: the guard's rules check the recorded commands. A `Value` lists all texts that an expression may have.
"""

from __future__ import annotations

import re
import shlex
from contextlib import contextmanager
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.assignments import follow_command_variable
from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.base.shell.languages.powershell.arguments import Argument, bind
from claudebench.base.shell.languages.powershell.cmdlet_actions import record_write
from claudebench.base.shell.languages.powershell.cmdlets import ALIASES, CMDLETS, VERBS
from claudebench.base.shell.languages.powershell.expressions import evaluate
from claudebench.base.shell.languages.powershell.parser import parse_powershell
from claudebench.base.shell.languages.powershell.syntax import (
    Command,
    Compound,
    Expression,
    Foreach,
    Function,
    Option,
    Pipeline,
    ScriptBlock,
    Statement,
    Variable,
    VariableAssignment,
)
from claudebench.base.shell.languages.powershell.text_reader import PowerShellSyntaxError
from claudebench.base.shell.languages.powershell.values import (
    NOTHING,
    UNKNOWN_VALUE,
    Value,
    add,
    automatic_value,
    to_path,
    union,
)
from claudebench.base.shell.limits import COMMANDS_MAX, NESTED_MAX, SOURCE_BYTES_MAX
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, Redirect, has_unknown

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.base.shell.visitor import Visitor

CALLS_MAX = 8  # nested calls of functions and blocks
_PROGRAM_SUFFIX = re.compile(r"\.(exe|cmd|bat|com)$", re.IGNORECASE)
_CMDLET = re.compile(r"([A-Za-z]+)-(\w+)")
# Aliases of cmdlets that are programs outside Windows: `rm -rf x` is no `Remove-Item`.
_LINUX_PROGRAMS = frozenset(
    {"cat", "cp", "echo", "kill", "ls", "mkdir", "mv", "ps", "pwd", "rm", "rmdir", "sort", "tee"}
)
_SCOPE = re.compile(r"(?:global|local|script|private|using|variable):")


class PowerShellVisitor:
    """A visitor that tracks PowerShell variables and functions, and passes equivalent commands to the bash visitor."""

    def __init__(self, visitor: Visitor) -> None:
        self.visitor = visitor
        self.state = visitor.state
        self.variables: dict[str, Value] = {}
        self.functions: dict[str, ScriptBlock] = {}
        self.aliases: dict[str, str] = {}
        self.call_depth = 0
        self._source_text = ""  # the source text of the current command, see `_with_source_command`
        self._redirects: Sequence[Redirect] = ()

    # -- scripts and statements

    def visit_text(self, text: str) -> Value:
        """Visit code that is text, such as the argument of `Invoke-Expression`."""
        self.state.bytes += len(text)
        if self.call_depth >= NESTED_MAX or self.state.bytes > SOURCE_BYTES_MAX:
            self.state.mark_partial("shells are nested too deeply")
            return UNKNOWN_VALUE
        try:
            script = parse_powershell(text)
        except (PowerShellSyntaxError, RecursionError):
            self.state.mark_uncertain("it cannot be parsed")
            return UNKNOWN_VALUE
        return self.call(script)

    def run_code(self, code: Value) -> Value:
        """Visit code that is the value of an expression. Unknown code makes the line uncertain."""
        if code.items and code.known:
            return union([self.visit_text(item) for item in code.items])
        self.record(["eval", UNKNOWN], NOTHING, code)
        self.state.mark_uncertain("it runs code that is known only at run time")
        return UNKNOWN_VALUE

    def start_program(self, program: Value, arguments: Value | None = None, *, elevated: bool = False) -> None:
        """Record a program that `Start-Process` runs. Its arguments are joined to one line.

        Without `arguments`, `program` is the whole line.
        """
        if arguments is None:
            name, *words = split_line(program.text) or [""]
        else:
            name = program.text
            words = split_line(arguments.text)
        if any(name in command.words for command in self.state.commands):
            name = f"./{name}" if "/" not in to_path(name) else name  # a file from earlier in the line
        wrapper = ["sudo"] if elevated else []
        self.record([*wrapper, _program_name(to_path(name)), *words])

    def call(self, block: ScriptBlock, arguments: Sequence[Argument] = (), **variables: Value) -> Value:
        """Visit a block or a function with its arguments. Return what it prints.

        `variables` sets automatic variables, such as `$_` and `$input`. They and the parameters are restored
        afterwards.
        """
        if self.call_depth >= CALLS_MAX:
            return UNKNOWN_VALUE
        named, rest = _match_parameters(block, arguments)
        piped = variables.get("input", NOTHING)
        for parameter in block.parameters:
            default = self.evaluate(parameter.default) if parameter.default is not None else piped
            if default.items:
                named.setdefault(parameter.name, default)
        before = {name: self.variables.get(name) for name in (*named, *variables, "args")}
        self.variables |= {**named, **variables, "args": rest}
        self.call_depth += 1
        result = self.statements(block.statements)
        self.call_depth -= 1
        for name, value in before.items():
            if value is None:
                self.variables.pop(name, None)
            else:
                self.variables[name] = value
        return result

    def statements(self, statements: Sequence[Statement]) -> Value:
        """Visit statements, and return everything that they may output."""
        values = [(statement, self.statement(statement)) for statement in statements]
        printed = [
            value for statement, value in values if value != NOTHING and not isinstance(statement, VariableAssignment)
        ]
        return union(printed or [NOTHING])

    def statement(self, statement: Statement) -> Value:
        """Visit one statement and return its possible output, which is unknown once a work limit is reached."""
        if self.state.exceeds_step_limit():
            return UNKNOWN_VALUE
        if len(self.state.commands) > COMMANDS_MAX:
            self.state.mark_partial("it is nested too deeply or runs too many commands")
            return UNKNOWN_VALUE
        return _STATEMENTS[type(statement)](self, statement)

    def compound(self, statement: Compound) -> Value:
        """Visit a statement such as `if` or `try`: first the parts that always run, then each body that may run."""
        return union([self.statements(statement.always), *map(self.branch, statement.bodies)])

    def foreach(self, statement: Foreach) -> Value:
        """Visit a loop's body with the loop variable holding all its possible values at once."""
        values = self.statements(statement.values)
        self.variables[statement.variable] = values.element if values.items else UNKNOWN_VALUE
        return self.branch(statement.body)

    def define(self, statement: Function) -> Value:
        """Store a function, and visit it once in case it is only called later."""
        self.functions[statement.name] = statement.body
        self.call(statement.body)
        return NOTHING

    def branch(self, body: ScriptBlock) -> Value:
        """Visit a body that may run, once or several times. Its variables also keep their previous values."""
        before = dict(self.variables)
        result = self.statements(body.statements)
        if self.variables != before:
            self._merge_variables(before)
            result = self.statements(body.statements)  # a second iteration sees the changed variables
            self._merge_variables(before)
        return result

    def _merge_variables(self, before: dict[str, Value]) -> None:
        """Add each changed variable's value in `before` to its possible values, since the change may not have run."""
        for name, value in self.variables.items():
            if name in before and before[name] != value:
                self.variables[name] = union((before[name], value))

    def assign(self, statement: VariableAssignment) -> Value:
        """Apply an assignment, and return the new value for uses such as `$a = $b = 1`."""
        value = self.statement(statement.value)
        target = statement.target
        if not isinstance(target, Variable):
            self.evaluate(target)
            target = getattr(target, "value", getattr(target, "target", target))  # `[string]$x = ...`, `$x.y = ...`
        if not isinstance(target, Variable):
            return value
        name = _SCOPE.sub("", target.name)
        before = self.variable(name)
        if statement.operator == "+=" and target is statement.target and before.source == EMPTY_RANGE:
            value = add(before, value)
        elif statement.operator != "=" or target is not statement.target:
            value = union((before, value))  # the output of a command may be an array
        self.variables[name] = value
        if name.startswith("env:"):
            self.export(name[4:].upper(), value)
        return value

    def export(self, name: str, value: Value) -> None:
        """Set an environment variable, and record that as `export`."""
        scope = self.visitor.scope
        scope.assign(name, value.text, sure=value.known)
        scope.exported |= {name}
        self.record(["export"], value, assignments=[(name, value.text)])
        follow_command_variable(self.visitor, name, to_path(value.text))

    # -- values

    def evaluate(self, expression: Expression) -> Value:
        if self.state.exceeds_step_limit():
            return UNKNOWN_VALUE
        return evaluate(self, expression)

    def variable(self, name: str) -> Value:
        """Return a variable's value: from this script, else from the enclosing shell, else its default."""
        name = _SCOPE.sub("", name)
        value = self.variables.get(name)
        if value is not None:
            return value
        outer = self.visitor.scope.variables.get(name.removeprefix("env:").upper()) if name.startswith("env:") else None
        return Value((outer.text,)) if outer else automatic_value(name)

    # -- pipelines and commands

    def pipeline(self, pipeline: Pipeline) -> Value:
        """Visit a pipeline, passing each element's output to the next, and return the last output."""
        commands = self.state.commands
        scope = self.visitor.scope
        start = len(commands)
        before = (scope.upstream, scope.stdin)
        value = NOTHING
        for index, element in enumerate(pipeline.elements):
            if index:
                scope.upstream = self.state.commands_since(start)
                known = value.known and bool(value.items)
                scope.stdin = Stdin("\n".join(value.items) + "\n" if known else None, scope.upstream, unknown=not known)
            value = self.command(element, value.element) if isinstance(element, Command) else self.evaluate(element)
        scope.upstream, scope.stdin = before
        # Remember which recorded commands produced the output.
        if value.source == EMPTY_RANGE and len(commands) > start:
            value = value._replace(source=(start, len(commands)))
        return value

    def command(self, command: Command, piped: Value) -> Value:
        """Visit a command once for each name that it may have, and return its possible output."""
        redirects = []
        for redirection in command.redirections:
            target = self.evaluate(redirection.target).text
            if target:
                redirects.append(Redirect(redirection.operator.lstrip("0123456789*"), to_path(target)))
        if not command.elements:
            record_write(self, redirects, piped)
            return NOTHING
        first = command.elements[0]
        if isinstance(first, ScriptBlock):
            return self.call(first, self.arguments(command.elements[1:]), input=piped, _=piped)
        name = self.evaluate(first) if not isinstance(first, Option) else Value((first.name,))
        with self._with_source_command(command.written, redirects):
            programs = [name._replace(items=(item,)) for item in name.items] or [name]  # it may be any of these
            return union([self.run(program, command, piped) for program in programs])

    def run(self, name: Value, command: Command, piped: Value) -> Value:
        """Visit a command as a script block, a function, a known cmdlet or a program, in this order of preference."""
        program = to_path(name.text)
        if name.block is not None:
            return self.call(name.block, self.arguments(command.elements[1:]), input=piped)
        program = self.aliases.get(program.lower(), program)
        lowered = program.lower()
        if (function := self.functions.get(lowered)) is not None:
            return self.call(function, self.arguments(command.elements[1:]), input=piped, _=piped)
        cmdlet = CMDLETS.get(ALIASES.get(lowered, lowered).rpartition("/")[2])
        if cmdlet is not None:
            elements = command.elements[1:]
            arguments = self.arguments(elements, visit_blocks=not cmdlet.runs_blocks)
            bound = bind(cmdlet.parameters, arguments, piped, strict=lowered in _LINUX_PROGRAMS)
            if bound is not None:
                result = cmdlet.run(self, bound)
                for variable in bound.get("outvariable", "ov", "pipelinevariable", "pv").items:
                    self.variables[variable.lstrip("+").lower()] = result
                return result
        else:
            arguments = self.arguments(command.elements[1:])
        self.record_program(program, name, arguments)
        return piped if piped.items and _CMDLET.fullmatch(program) else UNKNOWN_VALUE  # most cmdlets pass objects on

    def arguments(self, elements: Sequence[Expression | Option], *, visit_blocks: bool = True) -> list[Argument]:
        """Evaluate a command's arguments. `visit_blocks=False` is for cmdlets that visit their script blocks later."""
        arguments = []
        for element in elements:
            if isinstance(element, Option):
                value = (
                    None if element.value is None else self._argument_value(element.value, visit_blocks=visit_blocks)
                )
                arguments.append(Argument(element.name, value))
            else:
                splatted = isinstance(element, Variable) and element.splatted
                arguments.append(
                    Argument(
                        option="", value=self._argument_value(element, visit_blocks=visit_blocks), splatted=splatted
                    )
                )
        return arguments

    def _argument_value(self, element: Expression, *, visit_blocks: bool) -> Value:
        """Evaluate an argument. Without `visit_blocks`, a script block is returned without recording its commands."""
        if isinstance(element, ScriptBlock) and not visit_blocks:
            return Value(block=element)
        return self.evaluate(element)

    def record_program(self, program: str, name: Value, arguments: Sequence[Argument]) -> None:
        """Record a program, or a cmdlet that is not translated, with its arguments as written."""
        program = _program_name(program)
        if program.endswith(".ps1"):
            program = program.replace("*", "_")  # one of several scripts
        cmdlet = _CMDLET.fullmatch(program)
        if cmdlet:
            verb = cmdlet[1].lower()
            program = f"{VERBS.get(verb, verb.capitalize())}-{cmdlet[2]}"
        elif "/" not in program:
            program = program.lower()
        words = [word for argument in arguments for word in argument.words()]
        written = ("-WhatIf" if word.lower() == "-whatif" else word for word, _ in words)
        self.record([program, *written], name, *(value for _, value in words))

    def record(
        self,
        words: Sequence[str],
        *values: Value,
        redirects: Sequence[Redirect] = (),
        assignments: Sequence[tuple[str, str]] = (),
    ) -> None:
        """Record a bash command, and the commands that it would start.

        `values` show which earlier commands' output it uses, as when a download is run. They are paired with `words` by
        position, and may be fewer.
        """
        outer = self.visitor.outer
        sources = [*(value.source for value in values), *([EMPTY_RANGE] * len(words))]
        command = CommandBuilder(
            words=[
                ExpandedWord(word, sure=not has_unknown(word), substitutions=source)
                for word, source in zip(words, sources, strict=False)
            ],
            redirects=[*self._redirects, *redirects],
            assignments=[*assignments],
            wrappers=outer.wrappers,
            wrapper_spans=outer.wrapper_spans,
            substitutions=next((value.source for value in values if value.source != EMPTY_RANGE), EMPTY_RANGE),
            written=self._source_text,
        )
        follow_command(self.visitor, command)

    @contextmanager
    def _with_source_command(self, written: str, redirects: Sequence[Redirect]) -> Iterator[None]:
        """Attach a PowerShell command's source text and redirections to the bash commands recorded in this block."""
        before = self._source_text, self._redirects
        self._source_text = written
        self._redirects = redirects
        yield
        self._source_text, self._redirects = before


_STATEMENTS: dict[type, Callable[..., Value]] = {
    Pipeline: PowerShellVisitor.pipeline,
    VariableAssignment: PowerShellVisitor.assign,
    Compound: PowerShellVisitor.compound,
    Foreach: PowerShellVisitor.foreach,
    Function: PowerShellVisitor.define,
}


def _program_name(path: str) -> str:
    """Return `git` for `git.exe`, and the same for an absolute path. A file of the workspace keeps its name."""
    return path if path.startswith(".") else _PROGRAM_SUFFIX.sub("", path)


def _match_parameters(block: ScriptBlock, arguments: Sequence[Argument]) -> tuple[dict[str, Value], Value]:
    """Return the values of the parameters of a function, and of `$args`. Abbreviated names count."""
    names = [parameter.name for parameter in block.parameters if parameter.name]
    named: dict[str, Value] = {}
    rest = []
    remaining = iter(arguments)
    for argument in remaining:
        if argument.option:
            option = argument.option.strip("-:").lower()
            name = next((name for name in names if name.startswith(option)), None)
            value = argument.value
            if name and not value:  # `-Name value` rather than `-Name:value`
                value = next(remaining, argument).value
            if name and value:
                named[name] = value
        elif argument.value:
            name = next((name for name in names if name not in named), None)
            if name:
                named[name] = argument.value
            else:
                rest.append(argument.value)
    return named, union(rest) if rest else UNKNOWN_VALUE


def split_line(text: str) -> list[str]:
    """Split the text of an argument into the words that a program gets."""
    try:
        return shlex.split(text, posix=False)
    except ValueError:
        return text.split()
