"""Load Lua scripts and check their headers.

The header is the signature of a script: `-- name: purpose.`, `KEYS` (names from keys.py), `ARGV` (`...` for a variable
number) and `Returns`. Optional are `uses` (parts), `flags` (`allow-oom` lets it run while the memory is full) and
`Assessment` (the script of the 2025 system that it replaces). `KEYS`, `ARGV` and `uses` can be repeated to continue a
line. Each argument becomes a local variable, each key `k_<name>`. Unused and undeclared names are errors.

A part is a Lua file that scripts include. It is looked up in `scripts/lib` of the script's domain or `core` package,
then in `LEDGERS` and `SHARED_PARTS`. So a script cannot include another domain's Lua, nor that of a higher package,
except through a part named `*_extension`: `core` has its default, and a higher package can replace it.

Scripts that change data have a second text, `keyed`, for calls with an idempotency key; it includes the part `once`.

Defining a Lua function costs about 0.5 us per call, so unused functions are left out. A part with `when` runs only if
that condition holds: the parts that it `uses` are included in its block, those that it `needs` before it. A frequent
script is also a `StoreFunction`, whose functions are defined only once, and which can run a group of calls.

Lua allows 200 local variables in a scope, and each top-level name of an included part is one. So a constant that only
one function of a shared part uses belongs inside that function.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cache, cached_property
from hashlib import sha1
from importlib.resources import files
from time import time_ns
from typing import TYPE_CHECKING

from claudebench.core.store.keys import KEYS, Key
from claudebench.core.telemetry.histogram import Histogram

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from importlib.resources.abc import Traversable

LINES_MAX = 270
SHARED_PARTS = ("core/store/scripts/lib", "core/log/scripts/lib", "core/resilience/scripts/lib")
# The top layer is first. This is the only place where `core` names a higher package.
LEDGERS = ("work/ledger", "agents/ledger", "core/ledger")
IDEMPOTENCY_ARGUMENTS = ["once_key", "fingerprint"]
_HEADER = re.compile(r"^-- (\w+)(?:: | {2})(.*)$")
_DEFINITION = re.compile(r"local (?:function (?P<function>\w+)|(?P<variables>\w+(?:, \w+)*))")
_CONSTANTS = re.compile(r"local [\w, ]+ = (?:(?:-?\d+|'[^']*')(?:, )?)+(?: --.*)?")
_KEY = re.compile(r"k_(?<!\wk_)(\w+)(?:\(([^()]*)\))?")  # begins with text, which is searched 20 times faster than \b
_VARIABLE = re.compile(r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|--.*|\.\.\.?|[.:]\w+|(\w+)""")  # not in texts or fields
_FORBIDDEN = re.compile(r"redis\.p?call\(\s*['\"]((?i:KEYS|\w*SCAN|EVAL\w*|FLUSH\w*))")
_RUN_GROUP = """\
local function run_group(keys, arguments)
  if not keys[1] then return 1 end
  KEYS = keys
  shared = {calls = #keys}
  local arity = #arguments / #keys
  local replies = {}
  for call = 1, #keys do
    ARGV = #keys == 1 and arguments or {unpack(arguments, (call - 1) * arity + 1, call * arity)}
    local is_done, reply = pcall(run_script)
    if not is_done then reply = {err = type(reply) == 'table' and reply.err or tostring(reply)} end
    replies[call] = reply or false
  end
  if #keys == 1 then return replies[1] end
  return replies
end"""


class ScriptError(Exception):
    """A Lua file is invalid."""


@dataclass(frozen=True, slots=True)
class LuaChunk:
    """A definition of `names`, or a statement if `names` is empty."""

    names: list[str]
    text: str


@dataclass(frozen=True, slots=True)
class PartFolders:
    """The folders in which a Lua file finds its parts. `own` is searched first, and `ledgers` is like `LEDGERS`."""

    own: str
    ledgers: tuple[str, ...] = LEDGERS

    def find(self, name: str) -> tuple[LuaSource, PartFolders]:
        """Return a part, and the folders in which it finds its own parts.

        Raises:
            ScriptError: no folder has the part.
        """
        is_extension = name.endswith("_extension")
        folders = self.ledgers if is_extension else (self.own, *self._visible_ledgers(), *SHARED_PARTS)
        for folder in folders:
            if part := _read_part(folder, name):
                return part, PartFolders(folder, self.ledgers)
        raise ScriptError(f"the part {name} is neither in {self.own} nor among the shared parts of core")

    def _visible_ledgers(self) -> tuple[str, ...]:
        """Return the ledger of the file's package and those below it. Any other file sees only the lowest."""
        package = self.own.partition("/")[0]
        for index, ledger in enumerate(self.ledgers):
            if ledger.startswith(f"{package}/"):
                return self.ledgers[index:]
        return self.ledgers[-1:]


class LuaSource:
    """One Lua file: its header fields and its body."""

    def __init__(self, name: str, text: str, keys: Mapping[str, Key] = KEYS) -> None:
        """Parse and check `text`. `name` is the file's name without `.lua`, and `keys` are the keys that it can use.

        Raises:
            ScriptError: the file is invalid.
        """
        self.name = name
        self.text = text
        self._keys = keys
        self.header: dict[str, str] = {}
        for match in filter(None, map(_HEADER.match, text.splitlines())):
            field, value = match.groups()
            self.header[field] = f"{self.header.get(field, '')} {value}".strip()  # a repeated field continues
        self.body = "\n".join(line for line in text.splitlines() if not line.startswith("--"))
        self._validate()
        self.body = _KEY.sub(self._expand_key, self.body)

    def header_words(self, field: str) -> list[str]:
        return self.header.get(field, "").split()

    @cached_property
    def chunks(self) -> list[LuaChunk]:
        """The body, divided into definitions and single lines. A `do` block computes the variable declared above it."""
        chunks: list[LuaChunk] = []
        lines = iter(self.body.splitlines())
        for line in lines:
            text = line
            if line == "do" and chunks:
                declaration = chunks.pop()
                text = f"{declaration.text}\ndo"
            opens_function = line.startswith("local function ") and not line.endswith(" end")
            if line == "do" or opens_function:
                text += "".join(f"\n{body_line}" for body_line in _function_body(lines))
            chunks.append(LuaChunk(_defined_names(text), text))
        return chunks

    def _validate(self) -> None:
        """Raise `ScriptError` for a missing title, too many lines, a forbidden command, or a wrong `KEYS` header."""
        if self.name not in self.header:
            raise ScriptError(f"{self.name}.lua must begin with '-- {self.name}: purpose'")
        if len(self.text.splitlines()) > LINES_MAX:
            raise ScriptError(f"{self.name}.lua has more than {LINES_MAX} lines; split it")
        if forbidden := _FORBIDDEN.search(self.body):
            raise ScriptError(f"{self.name}.lua calls {forbidden[1]}, which is not allowed in scripts")
        declared = set(self.header_words("KEYS"))
        used = {match[1] for match in _KEY.finditer(self.body)}
        if undeclared := used - declared:
            raise ScriptError(f"{self.name}.lua uses keys that are missing in its KEYS line: {sorted(undeclared)}")
        if unused := declared - used:
            raise ScriptError(f"{self.name}.lua declares keys that it does not use: {sorted(unused)}")
        if unknown := declared - self._keys.keys():
            raise ScriptError(f"{self.name}.lua: unknown keys {sorted(unknown)}")

    def _expand_key(self, match: re.Match[str]) -> str:
        """Return the Lua expression that replaces a key reference such as `k_task(n)`."""
        name, arguments = match.groups()
        key = self._keys[name]
        parts = [part.strip() for part in arguments.split(",")] if arguments else []
        try:
            return key.lua(parts)
        except ValueError:
            raise ScriptError(f"{self.name}.lua: {match[0]} must have the parts of {key.tail}") from None


class StoreFunction:
    """A script packaged as a Redis library with one function, for FCALL.

    The library and the function are both called `name`, which is `family` followed by a hash of the code.

    The parts define their Lua functions when the library is loaded, so the variables that these use belong to the
    library. Each call assigns all of them before it can read one, and so sees nothing of an earlier call.
    Without a key, the function only returns 1.

    With the same key n times, it runs a group of n calls, whose arguments follow each other, and returns a list of
    their replies. An error affects only its own call. The table `shared` is all that the calls have in common: parts
    keep there what they do once for a group, such as reading the clock. Under EVAL, a call is a group of its own.
    """

    def __init__(self, title: str, chunks: list[LuaChunk], flags: list[str]) -> None:
        """Build the library's code from a script's chunks. The last chunk is the script's body.

        Raises:
            ScriptError: a name is defined twice. The second definition would receive the assignments of both.
        """
        names = [name for chunk in chunks for name in chunk.names]
        if len(names) > len(set(names)):
            raise ScriptError(f"{title} and its parts define {max(names, key=names.count)} twice; rename one")
        at_load = ["local KEYS, ARGV, shared"]
        constants = list[str]()
        per_call = list[str]()
        for chunk in chunks:
            declaration = f"local {', '.join(chunk.names)}"
            if not chunk.names:
                per_call.append(chunk.text)
            elif chunk.text.startswith("local function "):
                at_load.append(chunk.text)
            else:
                # A variable is declared when the library is loaded, and assigned by every call.
                at_load.append(declaration)
                initialiser = chunk.text.removeprefix(declaration)
                if not initialiser.lstrip(" ").startswith("="):
                    initialiser = f" = nil{initialiser}"
                assignment = ", ".join(chunk.names) + initialiser
                # Constants are set in a separate function, because a Lua function can have only 60 upvalues.
                if _CONSTANTS.fullmatch(chunk.text):
                    constants.append(assignment)
                else:
                    per_call.append(assignment)
        self._code = "\n".join(
            [
                *at_load,
                *("local function set_constants()", *constants, "end"),
                *("local function run_script()", "set_constants()", *per_call, "end"),
                _RUN_GROUP,
                f"local flags = {{{', '.join(map(repr, flags))}}}",
            ]
        )
        self.family = f"claudebench_{title.replace('.', '_')}_v"
        self.name = self.family + sha1(self._code.encode(), usedforsecurity=False).hexdigest()

    def load_command(self) -> tuple[str, ...]:
        """Return the command that loads the library. The description of its function is the time in nanoseconds."""
        fields = f"function_name = '{self.name}', callback = run_group, flags = flags, description = '{time_ns()}'"
        return (
            "FUNCTION",
            "LOAD",
            "REPLACE",
            f"#!lua name={self.name}\n{self._code}\nredis.register_function{{{fields}}}",
        )


class ScriptText:
    """The text of a script as it is sent to the store, with its hash. With `is_keyed`, it takes an idempotency key."""

    def __init__(self, text: str, latency: Histogram, *, is_keyed: bool = False, title: str = "script") -> None:
        self.text = text
        self.function: StoreFunction | None = None
        self.title = title
        self.latency = latency
        self.is_keyed = is_keyed
        self.sha = sha1(text.encode(), usedforsecurity=False).hexdigest()
        self._checked: dict[LuaScript, ScriptText] = {}

    def after(self, check: LuaScript) -> ScriptText:
        """Return a text that runs `check` first, with the last arguments of the call, and returns its error if any.

        A reply that is stored for the idempotency key of the call is returned in any case.
        """
        checked = self._checked.get(check)
        if checked is None:
            checked = ScriptText(_prepend_check(check, self), self.latency, title=self.title)
            self._checked[check] = checked
        return checked


class LuaScript:
    """A checked Lua script. Its texts include all its parts, and are made when they are needed first.

    Most servers run only a few of the scripts. One text takes a millisecond, and all of them take several megabytes.
    """

    is_confirmed = True
    is_frequent = False
    is_routine = False

    def __init__(
        self, package: str, name: str, *, is_confirmed: bool = True, is_frequent: bool = False, is_routine: bool = False
    ) -> None:
        """Load `scripts/<name>.lua` of `package`.

        With `is_confirmed=False`, its changes never wait for replicas. Use that for writes on every agent tool call.
        With `is_frequent`, it is also loaded as a Redis function. Use that only for scripts that write and include many
        parts, because the store counts each call of a function as a write, and keeps its code with the data.
        Its consecutive calls share one heartbeat of their actor, so it must not take that instance offline.
        With `is_routine`, its changes leave the server idle (`idle.py`). They must give no work to a background loop
        other than the projector and the sweep.

        Raises:
            ScriptError: the file is invalid.
        """
        text = (_scripts_folder(package) / f"{name}.lua").read_text(encoding="utf-8")
        self.is_confirmed = is_confirmed
        self.is_frequent = is_frequent
        self.is_routine = is_routine
        depth = 4 if ".domains." in package else 3
        own_parts = "/".join([*package.split(".")[1:depth], "scripts/lib"])
        self._load(package.rpartition(".")[2], LuaSource(name, text), own_parts)

    @classmethod
    def from_source(cls, domain: str, source: LuaSource) -> LuaScript:
        """Create a script from a source that is not in a package. It can use only the shared parts.

        Raises:
            ScriptError: the source is invalid.
        """
        script = cls.__new__(cls)
        script._load(domain, source, SHARED_PARTS[0])  # noqa: SLF001 - the same class
        assert script.texts  # assembling the texts checks them, too
        return script

    def _load(self, domain: str, source: LuaSource, own_parts: str) -> None:
        """Set the attributes from the header. `own_parts` is the folder that is searched first for included parts."""
        self._source = source
        self._own_parts = own_parts
        self.domain = domain
        self.name = source.name
        self.summary = source.header[source.name]
        self.replaces = source.header.get("Assessment")
        self.argv = source.header_words("ARGV")
        self.variadic = self.argv[-1:] == ["..."]
        # By convention, a script that changes data begins with `Origin.script_arguments`. It counts as adding data
        # (`grows`), which a nearly full disk forbids, unless it may also run while the memory is full.
        self.changes = self.argv[:3] == ["given_ms", "actor", "meta"]
        self.grows = self.changes and "allow-oom" not in source.header_words("flags")
        self.latency = Histogram()
        if "Returns" not in source.text:
            raise ScriptError(f"{source.name}.lua needs a header line that starts with Returns")

    def read_parts(self) -> None:
        """Read the files of all parts now, because an update of the package may replace them before the first call."""
        for name in (*self._source.header_words("uses"), "once"):
            _read_with_dependencies(name, PartFolders(self._own_parts))

    @cached_property
    def plain(self) -> ScriptText:
        """The text for calls without an idempotency key."""
        return self.assemble(is_keyed=False)

    @cached_property
    def keyed(self) -> ScriptText | None:
        """The text for calls with an idempotency key; None if the script does not change data."""
        return self.assemble(is_keyed=True) if self.changes else None

    def assemble(self, *, is_keyed: bool, ledgers: tuple[str, ...] = LEDGERS) -> ScriptText:
        """Return a new text of the script, with its parts and flags. A frequent script also gets its Redis function.

        Raises:
            ScriptError: a part is missing, or an argument is unused.
        """
        chunks = _assemble(self._source, PartFolders(self._own_parts, ledgers), keyed=is_keyed)
        flags = self._source.header_words("flags")
        shebang = f"#!lua flags={','.join(flags)}\n" if flags else ""
        code = f"{shebang}local shared = {{calls = 1}}\n{_join(chunks)}"
        text = ScriptText(code, self.latency, is_keyed=is_keyed, title=self.title)
        if self.is_frequent:
            text.function = StoreFunction(f"{self.title}.keyed" if is_keyed else self.title, chunks, flags)
        return text

    @property
    def text(self) -> str:
        return self.plain.text

    @property
    def sha(self) -> str:
        return self.plain.sha

    @property
    def texts(self) -> tuple[ScriptText, ...]:
        """The texts that must be loaded into the store.

        Raises:
            ScriptError: they do not use an argument of the header.
        """
        return (self.plain, self.keyed) if self.keyed else (self.plain,)

    @property
    def title(self) -> str:
        """The name with its domain: `tasks.claim`."""
        return f"{self.domain}.{self.name}"

    def check_arity(self, count: int) -> None:
        """Check the number of arguments.

        Raises:
            TypeError: the header declares another number.
        """
        required = len(self.argv)
        if self.variadic:
            required -= 1  # `...` is not an argument
        if count < required or (count > required and not self.variadic):
            raise TypeError(f"{self.title} takes {' '.join(self.argv)}, not {count} arguments")


@cache
def _scripts_folder(package: str) -> Traversable:
    return files(package) / "scripts"


@cache
def _read_part(folder: str, name: str) -> LuaSource | None:
    file = files("claudebench") / folder / f"{name}.lua"
    return LuaSource(name, file.read_text(encoding="utf-8")) if name.isidentifier() and file.is_file() else None


@cache
def _read_with_dependencies(name: str, folders: PartFolders) -> None:
    part, part_folders = folders.find(name)
    for dependency in (*part.header_words("needs"), *part.header_words("uses")):
        _read_with_dependencies(dependency, part_folders)


def _defined_names(line: str) -> list[str]:
    """Return the names that a Lua `local` statement defines; none for any other statement."""
    match = _DEFINITION.match(line)
    return (match["function"] or match["variables"]).split(", ") if match else []


def _function_body(lines: Iterator[str]) -> Iterator[str]:
    """Consume and yield lines up to and including the first unindented `end`, which closes a top-level block."""
    for line in lines:
        yield line
        if line == "end":
            return


def _include_parts(names: list[str], folders: PartFolders, defined: set[str]) -> list[LuaChunk]:
    """Return the parts `names` and the parts that they use. Skip those in `defined`, and add the others to it."""
    chunks: list[LuaChunk] = []
    for name in names:
        if name in defined:
            continue
        defined.add(name)
        part, part_folders = folders.find(name)
        chunks += _include_parts(part.header_words("needs"), part_folders, defined)
        if "when" in part.header:
            chunks.append(_conditional_block(part, part_folders, frozenset(defined)))
        else:
            chunks += [*_include_parts(part.header_words("uses"), part_folders, defined), *part.chunks]
    return chunks


@cache  # most scripts have the same blocks
def _conditional_block(part: LuaSource, folders: PartFolders, defined: frozenset[str]) -> LuaChunk:
    """Return a part and the parts that it uses, wrapped in an `if` with the condition of its `when` header."""
    block, _ = _drop_unused([*_include_parts(part.header_words("uses"), folders, set(defined)), *part.chunks])
    return LuaChunk([], f"if {part.header['when']} then\n{_join(block)}\nend")


@cache
def _identifiers(text: str) -> frozenset[str]:
    return frozenset(_VARIABLE.findall(text))


def _join(chunks: list[LuaChunk]) -> str:
    return "\n".join(chunk.text for chunk in chunks)


def _drop_unused(chunks: list[LuaChunk]) -> tuple[list[LuaChunk], set[str]]:
    """Return the chunks without unused definitions, and the identifiers in them."""
    needed: list[LuaChunk] = []
    used: set[str] = set()
    # In Lua a definition precedes its uses, so one backward pass finds all that are needed.
    for chunk in reversed(chunks):
        if not chunk.names or not used.isdisjoint(chunk.names):
            needed.append(chunk)
            used |= _identifiers(chunk.text)
    return needed[::-1], used


def _assemble(source: LuaSource, folders: PartFolders, *, keyed: bool) -> list[LuaChunk]:
    """Return a script's complete code: variables for its arguments, the parts that it uses, and its body."""
    arguments = [word for word in source.header_words("ARGV") if word != "..."]
    part_names = source.header_words("uses")
    body = source.body
    if keyed:
        arguments += IDEMPOTENCY_ARGUMENTS
        part_names.append("once")
        body = _wrap_idempotent(body)
    head = ["local K = KEYS[1]"]
    if arguments:
        values = ", ".join(f"ARGV[{number}]" for number in range(1, len(arguments) + 1))
        head.append(f"local {', '.join(arguments)} = {values}")
    parts = _include_parts(part_names, folders, set())
    chunks, used = _drop_unused([*parts, LuaChunk([], body)])
    if unused := [name for name in arguments if name not in used and name != "given_ms"]:
        raise ScriptError(f"{source.name}.lua does not use its argument {unused[0]}")
    return [*(LuaChunk(_defined_names(line), line) for line in head), *chunks]


def _wrap_idempotent(body: str) -> str:
    """Wrap a Lua body so that it runs once for an idempotency key, and repeated calls get the stored reply."""
    return f"local kept = kept_reply()\nif kept then return kept end\nreturn keep_reply((function()\n{body}\nend)())"


def _prepend_check(check: LuaScript, script: ScriptText) -> str:
    """Return Lua code that runs `check`, and then `script` unless the check refuses."""
    flags = ""
    text = script.text
    if text.startswith("#!"):  # this line must stay first
        flags, text = text.split("\n", 1)
    # The check's arguments are at the end of ARGV. They are removed, so that the script sees only its own.
    values = ", ".join(f"table.remove(ARGV, #ARGV - {after})" for after in reversed(range(len(check.argv))))
    unless_stored = f" and redis.call('HEXISTS', KEYS[1] .. '{KEYS['idem'].tail}', ARGV[#ARGV - 1]) == 0"
    return f"""{flags}
do
local refusal = (function(ARGV)
{check.text}
end)({{{values}}})
if (refusal[1] or 0) < 0{unless_stored if script.is_keyed else ""} then return refusal end
end
{text}"""
