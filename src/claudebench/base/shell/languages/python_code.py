"""Python code: calls that run programs, delete or write files, found in its syntax tree.

A variable stands for every value that the code assigns to it. Code that contains a dangerous name and cannot be
analysed makes the result uncertain.

Nothing is run: `effects` records equivalent shell commands for the guard's rules. A `TextValue` is None if it is
entirely unknown, and has the character `UNKNOWN` for each unknown part.
"""

from __future__ import annotations

import ast
import posixpath
import re
import shlex
import warnings
from collections import Counter
from itertools import product
from math import prod
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from claudebench.base.shell.command_builder import Stdin
from claudebench.base.shell.languages.side_effects import HOME
from claudebench.base.shell.limits import (
    CODE_BRACES_MAX,
    CODE_BYTES_MAX,
    CODE_CALLS_MAX,
    CODE_DEPTH_MAX,
    CODE_MARKS_MAX,
    CODE_NODES_MAX,
    CODE_STEPS_MAX,
    CODE_VALUES_MAX,
)
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, resolve_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from claudebench.base.shell.languages.side_effects import SideEffects, TextValue


class _FileFunction(NamedTuple):
    """A Python function's equivalent shell command."""

    words: tuple[str, ...]
    operand_count: int = 1
    needs_known_paths: bool = False


Value = TypeVar("Value")
_SUSPICIOUS = re.compile(
    r"system|popen|subprocess|spawn|exec(?!ute)|eval|rmtree|remove|unlink|rmdir|write_(text|bytes)|ctypes|pty(?<!mpty)"
    r"|import_module|rename|os\W+(replace|as\b|import)|move|copy|chmod|chown|truncate|link|kill|touch|mkdir|makedirs"
    r"|extractall|unpack_archive|getoutput|getattr|__\w+__"
    r"|(?<=\.)open|(?<!url)open(?!\((\w+|f?'[^'\\]*'|f?\"[^\"\\]*\")\))"  # `open("a.json")` only reads
)
_INDIRECT = re.compile(
    r"__(builtins|globals|subclasses|getattribute|loader)__|\b(ctypes|cffi)\b|=\s*(globals|locals)\("
    r"|(\b(vars|globals|locals)\([^()]*\)|__dict__)\s*(\[|\.(get|pop)\b)"
    r"|\bvars\(\s*(os|subprocess|shutil|builtins|posix|pty)\b|\b(os|subprocess|shutil|builtins|posix|pty)\.__dict__"
)
_INDIRECT_HINTS = (  # each match of `_INDIRECT` contains one of these, and they are found faster
    "__builtins__", "__globals__", "__subclasses__", "__getattribute__", "__loader__", "__dict__", "ctypes", "cffi",
    "globals(", "locals(", "vars(",
)  # fmt: skip
_PUNCTUATION = re.compile(r"[^\w\s'\"]")
_KNOWN_MODULES = frozenset({"os", "subprocess", "shutil", "pty", "builtins", "posix", "asyncio", "pathlib", "io"})
_KNOWN_VALUES = {"sys.executable": "python3"}
_UNKNOWN_AS_LETTERS = {
    UNKNOWN: "\ua640\ua640",
    UNKNOWN_NONEMPTY: "\ua642\ua642",
}  # letters, so that the code still parses

_RUN_SHELL = frozenset({
    "os.system", "os.popen", "posix.system", "subprocess.getoutput", "subprocess.getstatusoutput",
    "asyncio.create_subprocess_shell",
})  # fmt: skip
_RUN_PROGRAM = frozenset({
    "subprocess.run", "subprocess.call", "subprocess.check_call", "subprocess.check_output", "subprocess.Popen",
    "pty.spawn",
})  # fmt: skip
_EXEC_FAMILY = re.compile(r"os\.(exec[lv]p?e?|spawn[lv]p?e?|posix_spawnp?)|asyncio\.create_subprocess_exec")
_RUN_CODE = frozenset({"eval", "exec", "builtins.eval", "builtins.exec", "compile"})
_OPEN_FUNCTIONS = frozenset({"open", "io.open", "codecs.open", "builtins.open"})
_FILE_FUNCTIONS = {
    "os.remove": _FileFunction(("rm",), needs_known_paths=True),
    "os.unlink": _FileFunction(("rm",), needs_known_paths=True),
    "os.rmdir": _FileFunction(("rmdir",), needs_known_paths=True),
    "os.removedirs": _FileFunction(("rmdir", "-p"), needs_known_paths=True),
    "shutil.rmtree": _FileFunction(("rm", "-r"), needs_known_paths=True),
    "os.rename": _FileFunction(("mv",), operand_count=2),
    "os.replace": _FileFunction(("mv",), operand_count=2),
    "shutil.move": _FileFunction(("mv",), operand_count=2),
    "shutil.copy": _FileFunction(("cp",), operand_count=2),
    "shutil.copy2": _FileFunction(("cp",), operand_count=2),
    "shutil.copyfile": _FileFunction(("cp",), operand_count=2),
    "shutil.copytree": _FileFunction(("cp", "-r"), operand_count=2),
    "os.symlink": _FileFunction(("ln", "-s"), operand_count=2),
    "os.link": _FileFunction(("ln",), operand_count=2),
    "os.chmod": _FileFunction(("chmod", "0")),
    "os.chown": _FileFunction(("chown", "0")),
    "os.kill": _FileFunction(("kill",), operand_count=2),
    "os.truncate": _FileFunction(("truncate",), needs_known_paths=True),
    "os.mkdir": _FileFunction(("mkdir",)),
    "os.makedirs": _FileFunction(("mkdir", "-p")),
    "pathlib.Path.unlink": _FileFunction(("rm",), needs_known_paths=True),
    "pathlib.Path.rmdir": _FileFunction(("rmdir",), needs_known_paths=True),
}
_DELETE_METHODS: dict[str, tuple[str, ...]] = {"unlink": ("rm",), "rmdir": ("rmdir",)}
_WRITE_METHODS = frozenset({"write_text", "write_bytes"})
_PASS_THROUGH = frozenset({
    "str", "os.path.abspath", "os.path.realpath", "os.path.normpath", "os.fspath", "pathlib.Path", "pathlib.PurePath",
    "pathlib.PosixPath", "glob.glob", "glob.iglob", "sorted", "list", "iter", "os.fsencode", "set", "tuple",
})  # fmt: skip
_PASS_THROUGH_METHODS = frozenset({"resolve", "absolute", "expanduser", "as_posix", "strip", "encode", "with_suffix"})
_NAMES = (ast.Name, ast.Attribute)
_BINDING_NODES = frozenset({  # see `_PythonReader._bind`
    ast.Import, ast.ImportFrom, ast.Assign, ast.AnnAssign, ast.NamedExpr, ast.AugAssign, ast.For, ast.comprehension,
    ast.withitem, ast.arg,
})  # fmt: skip
_DESTRUCTIVE = frozenset(name for name, function in _FILE_FUNCTIONS.items() if function.needs_known_paths)
_DANGEROUS = _RUN_SHELL | _RUN_PROGRAM | _RUN_CODE | _DESTRUCTIVE


def read_python(effects: SideEffects, code: str, depth: int = 0) -> None:
    """Record the side effects of Python code. `depth` counts the `exec` and `eval` calls around it."""
    if not _SUSPICIOUS.search(code) and not _is_indirect(code):
        return
    for char, mark in _UNKNOWN_AS_LETTERS.items():
        code = code.replace(char, mark)
    try:
        if depth > 1 or _is_too_long(code):
            raise SyntaxError  # noqa: TRY301 - handled like invalid code
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(code)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        effects.mark_uncertain("may be dangerous and cannot be parsed")
        return
    if _is_indirect(code):
        effects.mark_uncertain("may call a dangerous function indirectly")
    _PythonReader(effects, depth).read(tree)


def _is_indirect(code: str) -> bool:
    """Whether code may reach a function without naming it, as through `__builtins__` or `ctypes`."""
    return any(map(code.__contains__, _INDIRECT_HINTS)) and _INDIRECT.search(code) is not None


def _is_too_long(code: str) -> bool:
    """Whether code would parse too slowly, judged by its length, braces (f-string fields) and punctuation."""
    long = len(code) > CODE_BYTES_MAX or code.count("{") > CODE_BRACES_MAX
    return long or len(_PUNCTUATION.findall(code)) > CODE_MARKS_MAX


class _PythonReader:
    """Collects imports and assignments first, then reports the calls."""

    def __init__(self, effects: SideEffects, depth: int) -> None:
        self.effects = effects
        self.depth = depth
        self.steps = 0
        self.imports: dict[str, str] = {}  # imported name -> dotted name
        self.star_imports: list[str] = []
        self.assigned: dict[str, list[ast.expr | None]] = {}  # variable -> all its values; None is unknown
        self.bound_parameters: set[int] = set()  # ids of parameters whose values are known

    def read(self, tree: ast.Module) -> None:
        """Record the side effects of all calls in source order, ignoring control flow. Each `os.chdir` comes first.

        A dangerous function that is named but not called, as in `f = os.system`, makes the result uncertain.
        """
        nodes: list[ast.AST] = []
        for node in ast.walk(tree):
            nodes.append(node)
            if len(nodes) > CODE_NODES_MAX:
                self.effects.mark_uncertain("is too long to analyse")
                return
        calls = [node for node in nodes if isinstance(node, ast.Call)]
        called = {id(call.func) for call in calls}
        # Find what the names in the code stand for, so that calls and their arguments can be resolved.
        self._bind_all(nodes, calls, called)
        for call in calls:
            if self.name(call.func) == "os.chdir":
                self.effects.command(["cd", *self._single_texts(call.args[:1])])
        if sum(1 for call in calls if self.name(call.func) in _DANGEROUS) > CODE_CALLS_MAX:
            self.effects.mark_uncertain("is too long to analyse")
            return
        for call in sorted(calls, key=lambda call: (call.lineno, call.col_offset)):
            self._record_call(call)
        for node in nodes:
            if isinstance(node, _NAMES) and id(node) not in called and self.name(node) in _DANGEROUS:
                self.effects.mark_uncertain("gives a dangerous function another name")

    def _bind_all(self, nodes: Sequence[ast.AST], calls: Sequence[ast.Call], called: set[int]) -> None:
        """Collect the possible values of all names. `called` has the ids of the nodes that are called."""
        # All of a function's arguments are only known if it is defined once, and is never passed as a value.
        passed = {node.id for node in nodes if isinstance(node, ast.Name) and id(node) not in called}
        functions = [node for node in nodes if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef))]
        definitions = Counter(function.name for function in functions)
        for function in functions:
            if function.name not in passed and definitions[function.name] == 1:
                self._bind_parameters(function, calls)
        for node in nodes:
            if type(node) in _BINDING_NODES:
                self._bind(node)

    def _bind_parameters(self, function: ast.FunctionDef | ast.AsyncFunctionDef, calls: Sequence[ast.Call]) -> None:
        """Let the parameters of a function stand for the arguments of all its calls."""
        function_calls = [call for call in calls if isinstance(call.func, ast.Name) and call.func.id == function.name]
        parameters = [*function.args.posonlyargs, *function.args.args]
        is_method = bool(parameters) and parameters[0].arg in ("self", "cls")
        if is_method or any(isinstance(arg, ast.Starred) for call in function_calls for arg in call.args):
            return
        defaults = [None] * (len(parameters) - len(function.args.defaults)) + list(function.args.defaults)
        for call in function_calls:
            named = {keyword.arg: keyword.value for keyword in call.keywords}
            for index, parameter in enumerate(parameters):
                value = call.args[index] if index < len(call.args) else named.get(parameter.arg, defaults[index])
                self._assign(ast.Name(parameter.arg), value)
            if function.args.vararg:
                self._assign(ast.Name(function.args.vararg.arg), ast.Tuple(call.args[len(parameters) :]))
        if function_calls:
            self.bound_parameters.update(map(id, [*parameters, function.args.vararg]))

    def _bind(self, node: ast.AST) -> None:
        """Record the imports or variable values that one node introduces. None stands for an unknown value."""
        if isinstance(node, ast.Import):
            self.imports.update({alias.asname: alias.name for alias in node.names if alias.asname})
        elif isinstance(node, ast.ImportFrom):
            self.star_imports += [node.module or "" for alias in node.names if alias.name == "*"]
            self.imports.update({alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names})
        elif isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            for name in targets:
                self._assign(name, node.value)
        elif isinstance(node, ast.For | ast.comprehension):
            items = node.iter.elts if isinstance(node.iter, ast.Tuple | ast.List | ast.Set) else [node.iter]
            if isinstance(node.iter, ast.Call) and self.name(node.iter.func) == "range":
                items = [ast.Constant(1)]  # any number
            for value in items:
                self._assign(node.target, value)
        elif isinstance(node, ast.arg) and id(node) not in self.bound_parameters:
            self.assigned.setdefault(node.arg, []).append(None)
        elif isinstance(node, ast.AugAssign | ast.withitem):
            target = node.target if isinstance(node, ast.AugAssign) else node.optional_vars
            self._assign(target, value=None)

    def _assign(self, target: ast.expr | None, value: ast.expr | None) -> None:
        """Add a possible value to a variable. Unpacking gives unknown values, unless from a literal of equal length."""
        if isinstance(target, ast.Name):
            self.assigned.setdefault(target.id, []).append(value)
        elif isinstance(target, ast.Tuple | ast.List):
            values: Sequence[ast.expr | None] = [None] * len(target.elts)
            if isinstance(value, ast.Tuple | ast.List) and len(value.elts) == len(target.elts):
                values = value.elts
            for item, item_value in zip(target.elts, values, strict=True):
                self._assign(item, item_value)

    def name(self, node: ast.expr, depth: int = 0) -> str:
        """Return the dotted name of a function or module, or ""."""
        if depth > CODE_DEPTH_MAX:
            return ""
        if isinstance(node, ast.Name):
            if node.id in self.imports:
                return self.imports[node.id]
            starred = [f"{module}.{node.id}" for module in self.star_imports]
            return next((name for name in starred if name in _DANGEROUS or name in _FILE_FUNCTIONS), node.id)
        if isinstance(node, ast.Attribute):
            return f"{self.name(node.value, depth + 1)}.{node.attr}"
        if isinstance(node, ast.Call) and node.args:
            return self._dynamic_name(node, self.name(node.func, depth + 1))
        return ""

    def _dynamic_name(self, node: ast.Call, function: str) -> str:
        """Return the module of `__import__("os")`, or the function of `getattr(os, "system")`."""
        last = node.args[-1]
        name = last.value if isinstance(last, ast.Constant) and isinstance(last.value, str) else None
        if function in ("__import__", "importlib.import_module", "builtins.__import__"):
            if name is None:
                self.effects.mark_uncertain("imports a module that is known only at run time")
            return name or ""
        module = self.name(node.args[0]) if function == "getattr" else ""
        if module in _KNOWN_MODULES:
            if name is None:
                self.effects.mark_uncertain("may call a dangerous function indirectly")
            return f"{module}.{name}"
        return ""

    def texts(  # noqa: PLR0911 - one for each kind of expression
        self, node: ast.expr | None, depth: int = 0
    ) -> list[TextValue]:
        """Return the possible values of an expression."""
        self.steps += 1
        if node is None or depth > CODE_DEPTH_MAX or self.steps > CODE_STEPS_MAX:
            return [None]
        if isinstance(node, ast.Constant):
            return [_constant(node.value)]
        if isinstance(node, ast.Name):
            values = self.assigned.get(node.id, [None])
            return _limited([text for value in _limited(values) for text in self.texts(value, depth + 1)])
        if isinstance(node, ast.List | ast.Tuple | ast.Set):
            return _limited([text for item in _limited(node.elts) for text in self.texts(item, depth + 1)])
        if isinstance(node, ast.JoinedStr):
            parts = [part.value if isinstance(part, ast.FormattedValue) else part for part in node.values]
            return [_join(texts) for texts in self._combinations(parts, depth)]
        if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add | ast.Div):
            join = _join if isinstance(node.op, ast.Add) else _join_path
            return [join(texts) for texts in self._combinations([node.left, node.right], depth)]
        if isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.USub):
            return [text and f"-{text}" for text in self.texts(node.operand, depth + 1)]
        if isinstance(node, ast.Call):
            return self._call_texts(node, depth)
        if isinstance(node, ast.Attribute) and node.attr == "parent":
            return [text and (posixpath.dirname(text) or ".") for text in self.texts(node.value, depth + 1)]
        home = isinstance(node, ast.Subscript) and self.name(node.value) == "os.environ" and "HOME" in ast.dump(node)
        return [HOME if home else _KNOWN_VALUES.get(self.name(node))]

    def _combinations(self, parts: Sequence[ast.expr], depth: int) -> list[Sequence[TextValue]]:
        """Return each combination of the expressions' values. If there are too many, ambiguous parts become unknown."""
        texts = [self.texts(part, depth + 1) or [None] for part in parts]
        if prod(map(len, texts)) > CODE_VALUES_MAX:
            texts = [possible if len(possible) == 1 else [None] for possible in texts]
        return list(product(*texts))

    def _single_text(self, node: ast.expr, depth: int) -> TextValue:
        """Return an expression's value if it has exactly one, and None otherwise."""
        texts = self.texts(node, depth + 1)
        return texts[0] if len(texts) == 1 else None

    def _call_texts(self, node: ast.Call, depth: int) -> list[TextValue]:  # noqa: PLR0911 - one for each kind of call
        """Return the possible results of a call that builds a path, or `[None]` for other calls."""
        name = self.name(node.func)
        if name in ("pathlib.Path.home", "Path.home") or (
            name in ("os.getenv", "os.environ.get") and "HOME" in ast.dump(node)
        ):
            return [HOME]
        if name in ("os.getcwd", "pathlib.Path.cwd", "Path.cwd"):
            return ["."]
        if name.startswith("tempfile."):
            return [f"/tmp/{UNKNOWN_NONEMPTY}"]  # noqa: S108
        if name == "os.path.expanduser" and node.args:
            return [_expand_home(text) for text in self.texts(node.args[0], depth + 1)]
        if name in ("os.path.join", "Path", "pathlib.Path") and len(node.args) != 1:
            return [_join_path([self._single_text(arg, depth) for arg in node.args] or ["."])]
        if (name in _PASS_THROUGH or name == "Path") and node.args:
            return self.texts(node.args[0], depth + 1)
        if isinstance(node.func, ast.Attribute) and node.func.attr in _PASS_THROUGH_METHODS:
            texts = self.texts(node.func.value, depth + 1)
            return [_expand_home(text) for text in texts] if node.func.attr == "expanduser" else texts
        if isinstance(node.func, ast.Attribute) and node.func.attr in ("glob", "rglob", "joinpath"):
            return [
                _join_path(
                    [self._single_text(node.func.value, depth), *(self._single_text(arg, depth) for arg in node.args)]
                )
            ]
        return [None]

    def _single_texts(self, nodes: Sequence[ast.expr]) -> list[TextValue]:
        """Return one text for each expression, with None if it is unknown or has several possible values."""
        return [self._single_text(node, depth=0) for node in nodes]

    def _record_call(self, call: ast.Call) -> None:
        """Record the side effect of a call, if it is a known function."""
        name = self.name(call.func)
        if name in _RUN_SHELL:
            self._report_each(call.args[:1], self.effects.shell)
        elif name in _RUN_PROGRAM:
            self._run_program(call)
        elif name in _RUN_CODE:
            self._run_code(call)
        elif name in _FILE_FUNCTIONS:
            self._change(call, _FILE_FUNCTIONS[name])
        elif name == "shutil.unpack_archive":
            self._extract(call, call.args[1:2])
        elif name in _OPEN_FUNCTIONS:
            self._open(call.args[:1], call, call.args[1:2])
        elif _EXEC_FAMILY.fullmatch(name):
            self._exec(name, call)
        elif isinstance(call.func, ast.Attribute):
            self._record_method_call(call, call.func)

    def _report_each(self, nodes: Sequence[ast.expr], report: Callable[[TextValue], None]) -> None:
        """Call `report` with each possible value of the first node, or with None if there is no node."""
        for text in self.texts(nodes[0] if nodes else None):
            report(text)

    def _change(self, call: ast.Call, function: _FileFunction) -> None:
        """Record a call such as `os.remove` as its equivalent command."""
        words = function.words
        strict = function.needs_known_paths
        arguments = [*call.args, *(keyword.value for keyword in call.keywords if keyword.arg in ("path", "src", "dst"))]
        if function.operand_count == 1:
            self._report_each(arguments[:1], lambda text: self.effects.change(*words, text, strict=strict))
        elif words == ("kill",):
            process_id, signal = [*self._single_texts(arguments), None, None][:2]
            self.effects.change("kill", f"-{signal or 'TERM'}", process_id, strict=False)
        else:
            self.effects.change(*words, *self._single_texts(arguments[: function.operand_count]), strict=strict)

    def _open(self, path: Sequence[ast.expr], call: ast.Call, mode: Sequence[ast.expr]) -> None:
        """Record a write if the mode of an `open` call is unknown or allows writing."""
        modes = [*mode, *(keyword.value for keyword in call.keywords if keyword.arg == "mode")]
        if modes and any(text is None or set(text) & set("wax+") for text in self.texts(modes[0])):
            self._report_each(path, self.effects.write)

    def _extract(self, call: ast.Call, directory: Sequence[ast.expr]) -> None:
        """Record an archive's extraction as `tar -x`."""
        named = [keyword.value for keyword in call.keywords if keyword.arg in ("path", "extract_dir")]
        for path in self._single_texts([*directory, *named]):
            self.effects.command(["tar", "-x", "-C", path])

    def _record_method_call(self, call: ast.Call, function: ast.Attribute) -> None:
        """Record the side effect of a method such as `unlink`, which is recognised by its name alone."""
        if function.attr in _DELETE_METHODS:
            words = _DELETE_METHODS[function.attr]
            self._report_each([function.value], lambda text: self.effects.change(*words, text))
        elif function.attr == "extractall":
            self._extract(call, call.args[:1])
        elif function.attr == "exec_command":  # paramiko and others, over SSH
            self._report_each(call.args[:1], lambda text: self.effects.command(["ssh", "remote", text]))
        elif function.attr in _WRITE_METHODS:
            self._report_each([function.value], self.effects.write)
        elif function.attr == "open" and "os" not in self.name(function.value).split("."):
            self._open([function.value], call, call.args[:1])

    def _run_code(self, call: ast.Call) -> None:
        """Analyse the code passed to `exec`, `eval` or `compile`."""
        if file := self._file_read(call.args[0] if call.args else None):
            self.effects.command(["python3", file])
            return
        for text in self.texts(call.args[0] if call.args else None):
            if text is None:
                self.effects.mark_uncertain("runs code that is known only at run time")
            else:
                read_python(self.effects, text, self.depth + 1)

    def _file_read(self, node: ast.expr | None) -> TextValue:
        """Return the file in `open(file).read()` and `compile(open(file).read(), ...)`."""
        match node:
            case ast.Call(func=ast.Name(id="compile"), args=[code, *_]):
                return self._file_read(code)
            case ast.Call(
                func=ast.Attribute(value=ast.Call(func=function, args=[path, *_]), attr="read" | "read_text")
            ):
                return (
                    self._single_text(path, depth=0)
                    if self.name(function) in (*_OPEN_FUNCTIONS, "pathlib.Path")
                    else None
                )
        return None

    def _run_program(self, call: ast.Call) -> None:
        """Record a call such as `subprocess.run` once for each possible value of its command argument."""
        options = {keyword.arg: keyword.value for keyword in call.keywords}
        for value in self._possible_values(call.args[0] if call.args else options.get("args")):
            self._run_words(list(self._words(value)), options)

    def _possible_values(self, node: ast.expr | None, depth: int = 0) -> list[ast.expr | None]:
        """Return the values that an expression can have, if it is a name, or the expression itself."""
        self.steps += 1
        if not isinstance(node, ast.Name) or depth > CODE_DEPTH_MAX or self.steps > CODE_STEPS_MAX:
            return [None if isinstance(node, ast.Name) else node]
        values = _limited(self.assigned.get(node.id, [None]))
        return _limited([possible for value in values for possible in self._possible_values(value, depth + 1)])

    def _run_words(self, words: list[TextValue], options: Mapping[str | None, ast.expr]) -> None:
        """Record a `subprocess` call, taking its `shell`, `cwd` and input options into account."""
        shell = options.get("shell")
        scope = self.effects.visitor.scope
        before = scope.directory
        if "cwd" in options:
            scope.directory = resolve_directory(before, self._single_text(options["cwd"], depth=0) or UNKNOWN)
        is_disabled = isinstance(shell, ast.Constant) and not shell.value
        if shell is not None and not is_disabled:
            self.effects.shell(words[0] if words else None)
        else:
            self.effects.command(words, self._stdin(options))
        scope.directory = before

    def _stdin(self, options: Mapping[str | None, ast.expr]) -> Stdin | None:
        """Return the input that a `subprocess` call's `input=` or `stdin=` gives the program, or None without them."""
        if "input" in options:
            text = self._single_text(options["input"], depth=0)
            return Stdin(text, unknown=text is None)
        return Stdin(unknown=True) if "stdin" in options else None

    def _words(self, node: ast.expr | None) -> Iterator[TextValue]:
        """Yield the words of a command that is given as a list, a sum of lists or a split string."""
        if isinstance(node, ast.Name) and len(self.assigned.get(node.id, [])) == 1:
            node = self.assigned[node.id][0]
        if (arguments := self._script_arguments(node)) is not None:
            yield from arguments
        elif isinstance(node, ast.List | ast.Tuple):
            yield from (
                None if isinstance(item, ast.Starred) else self._single_text(item, depth=0) for item in node.elts
            )
        elif isinstance(node, ast.BinOp) and isinstance(node.left, ast.List):
            yield from (*self._words(node.left), *self._words(node.right))
        elif isinstance(node, ast.Call) and self.name(node.func) == "shlex.split" and node.args:
            yield from _split(self._single_text(node.args[0], depth=0))
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "split":
            yield from _split(None if node.args else self._single_text(node.func.value, depth=0))
        else:
            yield from self.texts(node)

    def _script_arguments(self, node: ast.expr | None) -> list[TextValue] | None:
        """Return the arguments of `python -c CODE` that `sys.argv[1:]` stands for."""
        match node:
            case ast.Subscript(
                value=value, slice=ast.Slice(lower=ast.Constant(value=int(first)), upper=None, step=None)
            ):
                words = [word.text for word in self.effects.interpreter.words]
                if self.name(value) == "sys.argv" and "-c" in words and first > 0:
                    return [_expand_home(word) for word in words[words.index("-c") + 1 + first :]]
        return None

    def _exec(self, name: str, call: ast.Call) -> None:
        """Record the program that `os.exec*`, `os.spawn*` or a similar function starts."""
        args = call.args[1:] if ".spawn" in name else call.args  # `os.spawn*` takes a mode first
        if name == "asyncio.create_subprocess_exec":
            self.effects.command(self._single_texts(args))
        elif re.search(r"(exec|spawn)l", name):
            self.effects.command(
                [*self._single_texts(args[:1]), *self._single_texts(args[2:])]
            )  # `args[1]` is only `argv[0]`
        else:
            words = list(self._words(args[1])) if len(args) > 1 else []
            program = self._single_text(args[0], depth=0) if args else None
            self.effects.command([program or next(iter(words), None), *words[1:]])


def _limited(values: Sequence[Value]) -> list[Value | None]:
    """Return at most `CODE_VALUES_MAX` values, followed by None (unknown) if any were dropped."""
    if len(values) > CODE_VALUES_MAX:
        return [*values[:CODE_VALUES_MAX], None]
    return [*values]


def _constant(value: object) -> TextValue:
    """Return a constant as text, restoring the placeholders for unknown text that `read_python` replaced."""
    text = value.decode("latin-1") if isinstance(value, bytes) else str(value)
    for char, mark in _UNKNOWN_AS_LETTERS.items():
        text = text.replace(mark, char)
    return text


def _expand_home(text: TextValue) -> TextValue:
    """Replace a leading `~` by the marker for the home directory. In Python, a plain `~` is a file name."""
    return HOME + text[1:] if text and text.startswith("~") else text


def _join(parts: Sequence[TextValue]) -> TextValue:
    """Concatenate texts. Return None if the result has no known text."""
    text = "".join(UNKNOWN if part is None else part for part in parts)
    return text if text.strip(UNKNOWN) else None


def _join_path(parts: Sequence[TextValue]) -> TextValue:
    """Join path components. Return None if the first is unknown, because the path could then be anywhere."""
    if parts[0] is None:
        return None
    return posixpath.join(*(UNKNOWN if part is None else part for part in parts))


def _split(text: TextValue) -> list[TextValue]:
    """Split a command line into words. Unknown or invalid text gives one unknown word."""
    try:
        return [None] if text is None else [*shlex.split(text)]
    except ValueError:
        return [None]
