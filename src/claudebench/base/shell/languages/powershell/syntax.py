"""The syntax tree of PowerShell code, as far as the commands that it runs depend on it."""

from __future__ import annotations

import msgspec


class Text(msgspec.Struct, frozen=True):
    """A string, a number or a word without quotes. Its parts are text, variables and substitutions."""

    parts: tuple[str | Expression, ...]


class Variable(msgspec.Struct, frozen=True):
    name: str  # in lower case, with its drive: `env:path`
    splatted: bool = False  # `@name`


class Array(msgspec.Struct, frozen=True):
    items: tuple[Expression, ...]


class Hashtable(msgspec.Struct, frozen=True):
    entries: tuple[tuple[Expression, Statement], ...]


class ScriptBlock(msgspec.Struct, frozen=True):
    statements: tuple[Statement, ...]
    parameters: tuple[Parameter, ...] = ()


class Statements(msgspec.Struct, frozen=True):
    """Statements used as a value: `(...)`, `$(...)` or `@(...)`."""

    statements: tuple[Statement, ...]


class TypeName(msgspec.Struct, frozen=True):
    name: str  # in lower case, without brackets


class Cast(msgspec.Struct, frozen=True):
    type: TypeName
    value: Expression


class MemberAccess(msgspec.Struct, frozen=True):
    """A property access, `target.name`, or a method call if `arguments` is not None."""

    target: Expression
    name: Expression
    arguments: tuple[Expression, ...] | None = None


class Index(msgspec.Struct, frozen=True):
    target: Expression
    index: Expression


class Operation(msgspec.Struct, frozen=True):
    """Operands with operators between them, in the order of the text. A unary operation has one operand."""

    operators: tuple[str, ...]
    operands: tuple[Expression, ...]


class Parameter(msgspec.Struct, frozen=True):
    name: str
    default: Expression | None = None


class Option(msgspec.Struct, frozen=True):
    """An option among a command's arguments: `-name` or `-name:value`."""

    name: str  # with its dash
    value: Expression | None = None


class Redirection(msgspec.Struct, frozen=True):
    operator: str
    target: Expression


class Command(msgspec.Struct, frozen=True):
    call: str  # the operator `&` or `.`, or ""
    elements: tuple[Expression | Option, ...]  # its name and arguments
    redirections: tuple[Redirection, ...]
    written: str  # its source text


class Pipeline(msgspec.Struct, frozen=True):
    elements: tuple[Command | Expression, ...]


class VariableAssignment(msgspec.Struct, frozen=True):
    target: Expression
    operator: str
    value: Statement


class Compound(msgspec.Struct, frozen=True):
    """A statement such as `if`, `while` or `try`, with parts that always run and bodies that may run."""

    always: tuple[Statement, ...]
    bodies: tuple[ScriptBlock, ...]


class Foreach(msgspec.Struct, frozen=True):
    variable: str
    values: tuple[Statement, ...]
    body: ScriptBlock


class Function(msgspec.Struct, frozen=True):
    name: str
    body: ScriptBlock


Expression = (
    Text | Variable | Array | Hashtable | ScriptBlock | Statements | TypeName | Cast | MemberAccess | Index | Operation
)
Statement = Pipeline | VariableAssignment | Compound | Foreach | Function
