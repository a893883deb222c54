"""Decides whether a tool call may run. The decision depends on the rules, the call and the files that it names.

A hit is a rule that matched, with the command that it matched. A call's effects are the files that it would change: the
server uses them to protect other agents' work and to take snapshots.
"""

from __future__ import annotations

import re
import shlex
import threading
from collections import OrderedDict
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.guard.agent_scripts.runs import SCRIPT_STEPS_MAX, ScriptRuns
from claudebench.agents.guard.agent_scripts.writes import find_written_scripts
from claudebench.agents.guard.conditions.budget import STEPS_MAX
from claudebench.agents.guard.confinement.disposable import DisposableFiles
from claudebench.agents.guard.confinement.escapes import find_escape
from claudebench.agents.guard.delegation import decide_delegation, is_answer_tool
from claudebench.agents.guard.facts.changed_files import FILES_MAX, ChangedFiles, runs_here
from claudebench.agents.guard.facts.tools import (
    INPUT_FIELD,
    content_of,
    equivalent_lines,
    folder_of,
    is_change,
    is_string_list,
    kind_of,
    language_of,
    line_fields,
    lines_of,
    lines_with_arguments,
    listed_lines,
    paths_of,
)
from claudebench.agents.guard.facts.writes import PossibleWrites, is_plain_discard, is_writing_mcp_tool, only_reads
from claudebench.agents.guard.model import (
    ALLOW,
    SEVERITIES,
    START_RUN,
    STRICTNESS,
    UNCERTAIN,
    Decision,
    FailMode,
    SharedEffects,
    ToolCall,
    Verdict,
)
from claudebench.agents.guard.paths.call_paths import PATH_CHARS_MAX, PathClassifier, find_missing_directory
from claudebench.agents.guard.rules import match_reason
from claudebench.agents.guard.rules.rule_set import BUDGET_RULE, UNANALYSED_RULE, Hit
from claudebench.base.secrets.redaction import find_hidden_secrets, hide_secrets, masked, masked_words
from claudebench.base.secrets.secret_names import MASK
from claudebench.base.shell import Language, ShellScript, parse

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence  # noqa: TC004 - a checked text is never decoded

    from claudebench.agents.guard.facts.tools import Kind
    from claudebench.agents.guard.rules.rule_set import RuleSet
    from claudebench.base.shell import ShellCommand

_NAME = re.compile(r"[\w.+-]+")
_MASKED_WORD = re.compile(rf"{re.escape(MASK)}[^\s`]*")
CACHED_DECISIONS_MAX = 10_000
CACHED_PARAMS_BYTES_MAX = 4 * 1024  # calls with larger parameters are rarely repeated
WARNINGS_MAX = 10  # for one check
REWRITES_MAX = 4  # for one command line, which limits the recursion for nested wrappers
FILE_HITS_MAX = 8  # with more hits, `file_use` is not computed, because that matches every hit again
SCRIPT_QUESTIONS_MAX = 20  # commands of scripts that a question lists
QUOTED_COMMAND_MAX = 120  # characters
# The rules about discarding uncommitted work, with their built-in actions.
DISCARD_RULES = {"unsaved-work": "warn", "unsaved-files": "warn", "unsaved-everything": "ask"}
UNCHECKED = "unchecked"  # the rule id reported in strict mode for code that the guard cannot check
LONG = "this line is too large to check completely. Split it, and write long text with a tool for files."
NOT_REMOVED = "this uses a wrapper such as sudo, which the guard cannot remove here. Write the command without it."


class CheckedText(msgspec.Struct, frozen=True):
    """A command line, a file path or the name of a tool, and the rules that matched it."""

    text: str
    script: ShellScript | None  # None for a path or a tool
    hits: list[Hit]
    describe: Callable[[Hit], str]  # returns what the rule of a hit found


class ExplainedDecision(msgspec.Struct, frozen=True):
    """A decision and the texts that it is based on, in the order of the checks."""

    kind: str
    checked_texts: tuple[CheckedText, ...]  # a rewritten line follows the original
    decision: Decision
    language: Language


class Guard:
    """Decides tool calls by rules. Safe for use by several threads.

    The strictest matching rule wins, in the order deny, ask, rewrite. An internal error denies the call.
    """

    def __init__(
        self,
        rules: RuleSet,
        *,
        own_directories: tuple[str, ...] = (),
        on_error: Callable[[ToolCall, Exception], None] | None = None,
    ) -> None:
        """Create a guard.

        Args:
            rules: the rules for calls that come without a rule set.
            own_directories: data directories of the server, protected as `claudebench-data`.
            on_error: receives each internal error. Its own exceptions are ignored.
        """
        self.rules = rules
        self._own_directories = own_directories
        self._on_error = on_error
        self._cache: OrderedDict[tuple[object, ...], Decision] = OrderedDict()  # the most recently used are last
        self._lock = threading.Lock()

    def decide(self, call: ToolCall, rules: RuleSet | None = None) -> Decision:
        """Return the decision on a call, by `rules` or else the guard's own. Never raises."""
        try:
            return self._decide_cached(call, rules or self.rules)
        except Exception as error:  # noqa: BLE001 - no error may allow a call
            return self._deny_after_error(call, error)

    def explain(self, call: ToolCall) -> ExplainedDecision:
        """Return the same decision as `decide`, with the texts and rules that led to it. Never raises."""
        checked: list[CheckedText] = []
        kind = kind_of(call.tool, call.params)
        try:
            decision = _decide(call, kind, self._context(call, self.rules, checked))
        except Exception as error:  # noqa: BLE001 - as in `decide`
            decision = self._deny_after_error(call, error)
        return ExplainedDecision(kind, tuple(checked), decision, language_of(call))

    def _deny_after_error(self, call: ToolCall, error: Exception) -> Decision:
        """Report an internal error of the guard, and deny the call that it could not check."""
        if self._on_error is not None:
            with suppress(Exception):
                self._on_error(call, error)
        reason = "the guard failed to check this call, so it is denied. Try a simpler call."
        return Decision("deny", reason, "guard-error", severity="high")

    def _decide_cached(self, call: ToolCall, rules: RuleSet) -> Decision:
        """Decide a call, reusing the decision on an equal one. A result that depends on the disk is not cached."""
        kind = kind_of(call.tool, call.params)
        if call.worktree or call.scripts:  # links and scripts can change between calls
            return _decide(call, kind, self._context(call, rules, []))
        if kind == "other" and not (
            rules.has_rules_for(call.tool) or _may_have_effects(call) or is_answer_tool(call.tool)
        ):
            return ALLOW
        key = _cache_key(call, rules.version)
        if key is not None:
            cached = self._find_cached(key)
            if cached is not None:
                return cached
        context = self._context(call, rules, [])
        decision = _decide(call, kind, context)
        if key is not None and not context.paths.depends_on_disk:
            self._cache_decision(key, decision)
        return decision

    def _context(self, call: ToolCall, rules: RuleSet, checked: list[CheckedText]) -> _DecisionContext:
        """Create the state for one decision. The checks append each text that they examine to `checked`."""
        paths = PathClassifier(folder_of(call), call.home, call.root, self._own_directories, call)
        runs = ScriptRuns(call, paths) if call.scripts else None
        is_sandboxed = bool(call.worktree and call.worktree.is_sandboxed)
        effects = _EffectsBuilder(paths)
        disposable = DisposableFiles(call, call.worktree, self._own_directories) if call.worktree else None
        language = language_of(call)
        return _DecisionContext(rules, paths, call.tool, language, effects, checked, runs, is_sandboxed, disposable)

    def _find_cached(self, key: tuple[object, ...]) -> Decision | None:
        with self._lock:
            if key in self._cache:
                self._cache.move_to_end(key)
            return self._cache.get(key)

    def _cache_decision(self, key: tuple[object, ...], decision: Decision) -> None:
        with self._lock:
            self._cache[key] = decision
            if len(self._cache) > CACHED_DECISIONS_MAX:
                self._cache.popitem(last=False)


def _cache_key(call: ToolCall, version: str) -> tuple[object, ...] | None:
    """Return everything that a decision depends on, or None if the parameters are too large to cache."""
    params = msgspec.json.encode(call.params, order="sorted")
    if len(params) > CACHED_PARAMS_BYTES_MAX:
        return None
    return call.tool, params, call.cwd, call.home, call.root, call.shares_files, version


class _DecisionContext(NamedTuple):
    """The inputs of one decision, and the effects and checked texts that are collected while it is made."""

    rules: RuleSet
    paths: PathClassifier
    tool: str
    language: Language
    effects: _EffectsBuilder
    checked: list[CheckedText]
    runs: ScriptRuns | None  # None if the call names no script that an agent wrote
    is_sandboxed: bool
    disposable: DisposableFiles | None  # None unless a worker has started the agent
    is_delegation: bool = False  # the call acts for the user, in a form that the user can approve
    rewrites: int = 0  # how often the current command line has been rewritten


class _EffectsBuilder:
    """Collects what the command lines and files of a call change, and the rules for shared checkouts."""

    def __init__(self, paths: PathClassifier) -> None:
        self.changed = ChangedFiles(paths)
        self.writes = PossibleWrites(paths)
        self._paths = paths
        self._shared_hits: list[Hit] = []
        self._lines: list[str] = []  # the call's command lines, whose secrets a reason must hide

    def defer_shared_hits(self, hits: Iterable[Hit], line: str = "") -> list[Hit]:
        """Store the hits that apply only while another agent works in the checkout, and return the other hits.

        The guard does not know the other agents, so `build` passes the stored hits on as a conditional decision. Such a
        hit is dropped if its command runs on another machine.
        """
        self._lines.append(line)
        unconditional: list[Hit] = []
        for hit in hits:
            if not hit.rule.shared:
                unconditional.append(hit)
            elif hit.command is None or runs_here(hit.command):
                self._shared_hits.append(hit)
        return unconditional

    def build(self) -> SharedEffects | None:
        """Return the collected effects, or None if the call has none."""
        files = self.changed.files
        globs = self.changed.globs
        hits = self._shared_hits
        writes = self.writes.build(self.changed)
        if not (files or globs or hits or self.changed.discarded):
            return SharedEffects(writes=writes) if writes else None
        repository_hits = [hit for hit in hits if hit.rule.shared == "repository"]
        # With a repository-wide hit, `if_shared` applies to agents in every worktree, so it must omit the other hits.
        hits = repository_hits or hits
        if_shared = _with_hits(ALLOW, hits, "\n".join(self._lines)) if hits else None
        directories = dict.fromkeys(self._directory(hit.command) for hit in hits)
        discarded = tuple(self.changed.discarded.items())
        destroyed = tuple(self.changed.destroyed)
        return SharedEffects(
            tuple(files),
            tuple(globs),
            if_shared,
            tuple(directories),
            bool(repository_hits),
            discarded,
            writes,
            destroyed,
        )

    def _directory(self, command: ShellCommand | None) -> str:
        """Return the directory that a command works in. `git worktree remove DIR` concerns the agents in DIR.

        A directory that is only known at run time is probably the working directory: `cd "$(git rev-parse ...)"`.
        """
        operands = [word for word in command.words if not word.startswith("-")] if command else []
        directory = operands[-1] if operands[-3:-1] == ["worktree", "remove"] else "."
        path = self._paths.real(directory, command.directory if command else "")
        return path if path.startswith("/") else self._paths.real(".")


def _decide(call: ToolCall, kind: Kind, context: _DecisionContext) -> Decision:
    """Check a call's command lines or files, then its name and parameters, and attach its effects to the decision."""
    decide = {"shell": _decide_shell, "write": _decide_write, "other": _decide_other}[kind]
    delegation = decide_delegation(call)
    if delegation:
        context = context._replace(is_delegation=True)
    decision = decide(call, context)
    hits = context.rules.match_call(call, context.paths, other=kind == "other")
    if hits:
        describe = partial(match_reason.describe_call_match, call, context.paths)
        context.checked.append(CheckedText(call.tool, None, hits, describe))  # a tool's name has no parsed script
        decision = _with_hits(decision, context.effects.defer_shared_hits(hits))
    # Watch mode enforces no other denial, so there this one must replace it.
    if call.worktree and (decision.decision != "deny" or context.rules.mode == "watch"):
        scripts = [checked.script for checked in context.checked if checked.script]
        if escape := find_escape(call, call.worktree, scripts, context.rules):
            texts = [*lines_of(call.params), *(context.runs.texts if context.runs else ())]
            return _decision_of(escape, line="\n".join(texts), language=context.language)
    if delegation and decision.decision != "deny":
        return delegation
    if context.rules.load_error and decision.decision != "deny":
        reason = f"every call needs approval: a rules file cannot be loaded: {context.rules.load_error}. Tell the user."
        decision = Decision("ask", reason, "rules-unreadable", severity="high")
    elif decision.decision == "ask":
        decision = _with_cause(decision, call, context)
    effects = context.effects.build() if decision.decision != "deny" else None
    if effects or (context.runs and decision.decision == "ask"):
        effects = _with_scripts(effects or SharedEffects(), call, kind, context)
    if effects and (decision.warnings or decision.decision == "ask"):
        return _with_discards(decision, effects, context)
    return msgspec.structs.replace(decision, effects=effects) if effects else decision


def _with_scripts(effects: SharedEffects, call: ToolCall, kind: Kind, context: _DecisionContext) -> SharedEffects:
    """Add the scripts that a call writes, and describe those that it runs for the user who may have to approve it."""
    commands = [command for checked in context.checked if checked.script for command in checked.script.commands]
    if written := find_written_scripts(call, kind, commands, context.paths):
        effects = msgspec.structs.replace(effects, written_scripts=written)
    if not context.runs:
        return effects
    questions = list(context.runs.questions)
    if len(questions) > SCRIPT_QUESTIONS_MAX:
        questions[SCRIPT_QUESTIONS_MAX:] = [f"and {len(questions) - SCRIPT_QUESTIONS_MAX} more commands"]
    return msgspec.structs.replace(effects, script_versions=context.runs.versions, script_questions=tuple(questions))


def _with_discards(decision: Decision, effects: SharedEffects, context: _DecisionContext) -> Decision:
    """Add the effects to a decision, and mark the warnings and questions that a snapshot would make unnecessary.

    A snapshot saves the files that a plain git command, such as `git reset --hard`, discards. It covers a hit of one
    of `DISCARD_RULES` on such a command, unless a rules file has overridden the rule's action.
    """
    scripts = [checked.script for checked in context.checked if checked.script]
    hits = [hit for checked in context.checked for hit in checked.hits if not hit.rule.shared]
    git_writes = [
        command
        for script in scripts
        for command in script.commands
        if command.program == "git" and not only_reads(command)
    ]
    has_doubts = context.rules.load_error or any(script.uncertain or script.unchecked for script in scripts)
    # Any other git command, such as `git stash pop`, can change which files are discarded.
    plain_discards = git_writes if not has_doubts and all(map(is_plain_discard, git_writes)) else []
    uncovered_rules = [
        hit.rule
        for hit in hits
        if hit.command not in plain_discards or DISCARD_RULES.get(hit.rule.id) != hit.rule.action
    ]
    covered_reasons = tuple({hit.rule.reason for hit in hits} - {rule.reason for rule in uncovered_rules})
    if any(hit.rule.id in DISCARD_RULES and hit.command and runs_here(hit.command) for hit in hits):
        effects = msgspec.structs.replace(effects, discard_reasons=covered_reasons)
    only_discards = bool(covered_reasons) and all(rule.action == "warn" for rule in uncovered_rules)
    return msgspec.structs.replace(decision, effects=effects, only_discards=only_discards)


def _with_cause(decision: Decision, call: ToolCall, context: _DecisionContext) -> Decision:
    """Add to an `ask` why its rule matched.

    If one rule and one file are the only cause, `file_use` describes the access, such as `changing /home/ada/.zshrc`.
    """
    hits = [(checked, hit) for checked in context.checked for hit in checked.hits if hit.rule.action != "warn"]
    because = next((checked.describe(hit) for checked, hit in hits if hit.rule.id == decision.rule_id), "")
    has_doubts = any(
        checked.script.uncertain or checked.script.unchecked for checked in context.checked if checked.script
    )
    if context.runs:
        because = _hide_whole_secrets(masked(because), find_hidden_secrets("\n".join(context.runs.texts), "bash"))
    file_use = ""
    if not has_doubts and len(hits) <= FILE_HITS_MAX:
        causes = {
            (hit.rule.id, match_reason.describe_file_use(call, checked.script, context.paths, hit))
            for checked, hit in hits
        }
        if len(causes) == 1:
            _rule_id, file_use = causes.pop()
    return msgspec.structs.replace(decision, because=masked(because), file_use=file_use)


def _decide_other(call: ToolCall, context: _DecisionContext) -> Decision:
    """Check parameters that look like command lines. They may be something else, so unclear syntax is ignored."""
    decisions = [_decide_line(line, context) for line in lines_of(call.params)]
    decisions += _decide_equivalents(call, context)
    if is_writing_mcp_tool(call.tool):
        context.effects.writes.directories[""] = None  # it may write anywhere in the working directory
    objections = (
        decision for decision in decisions if decision.decision in ("deny", "ask") and decision.rule_id != UNCERTAIN
    )
    return _strictest([ALLOW, *objections])


def _may_have_effects(call: ToolCall) -> bool:
    """Whether a tool that is neither a shell nor a file editor may still run commands or change files."""
    return bool(lines_of(call.params) or equivalent_lines(call.tool, call.params) or is_writing_mcp_tool(call.tool))


def _decide_equivalents(call: ToolCall, context: _DecisionContext) -> list[Decision]:
    """Check the bash lines that would do the same as the call, such as `rm -r x` for a `delete_directory` tool."""
    return _decide_in_bash(equivalent_lines(call.tool, call.params), context)


def _decide_in_bash(lines: list[str], context: _DecisionContext) -> list[Decision]:
    return [_decide_line(line, context._replace(language="bash")) for line in lines]


def _with_hits(decision: Decision, hits: list[Hit], line: str = "", language: Language = "bash") -> Decision:
    """Return the stricter of a decision and the rules that matched. The reason hides the secrets of `line`."""
    strictest = _strictest_hit(hits) if hits else None
    if strictest is None:
        return decision
    warnings = tuple(dict.fromkeys((*decision.warnings, *_warnings(hits))))
    action = strictest.rule.action
    if action != "warn" and STRICTNESS[action] > STRICTNESS[decision.decision]:
        return _decision_of(strictest, warnings, line, language)
    return msgspec.structs.replace(decision, warnings=warnings, fail_mode=_fail_mode(hits) or decision.fail_mode)


def _fail_mode(hits: Iterable[Hit]) -> FailMode | None:
    """Return the strictest `fail_mode` among the matched rules, or None if none sets one."""
    modes = [hit.rule.fail_mode for hit in hits if hit.rule.fail_mode]
    return max(modes, key=STRICTNESS.__getitem__, default=None)


def _warnings(hits: Iterable[Hit]) -> tuple[str, ...]:
    """Return the reasons of warnings. The rules of a repository come last, so they cannot displace others."""
    return tuple(dict.fromkeys(hit.rule.reason for hit in hits if hit.rule.action == "warn"))[:WARNINGS_MAX]


# -- tools that run commands


def _decide_shell(call: ToolCall, context: _DecisionContext) -> Decision:
    """Check every field that can hold a command line, because tools differ in the one that they run."""
    if isinstance(call.params, str):
        return _with_rewritten_params(_decide_line(call.params, context), lambda line: line)
    if not isinstance(call.params, dict):
        return _malformed("the parameters of a shell tool must be an object with a `command`")
    decisions = [_decide_field(call.params, name, context) for name in line_fields(call.params)]
    decisions += [_decide_line(line, context) for line in listed_lines(call.params)]
    if not decisions:
        return _malformed("a shell tool needs a `command`")
    if derived_lines := lines_with_arguments(call.params) + equivalent_lines(call.tool, call.params):
        decisions += _decide_in_bash(derived_lines, context)
    return _strictest(decisions)


def _decide_field(params: Mapping[str, object], name: str, context: _DecisionContext) -> Decision:
    """Check the command line in the parameter `name`. A rewrite replaces only that parameter."""
    value = params[name]
    if name == INPUT_FIELD and isinstance(value, str):
        decision = _decide_line(value, context)  # may be the input of any program, so unclear syntax is ignored
        return (
            ALLOW
            if decision.rule_id == UNCERTAIN
            else _with_rewritten_params(decision, lambda line: {**params, name: line})
        )
    if isinstance(value, str):
        return _with_rewritten_params(_decide_line(value, context), lambda line: {**params, name: line})
    if is_string_list(value):
        decision = _decide_line(shlex.join(value), context._replace(language="bash"))
        return _with_rewritten_params(decision, lambda line: {**params, name: shlex.split(line)})
    return _malformed(f"`{name}` must be a string or a list of strings")


def _with_rewritten_params(decision: Decision, to_params: Callable[[str], object]) -> Decision:
    """Replace the rewritten line in `decision.modified`, if any, by the tool parameters that `to_params` builds."""
    if not isinstance(decision.modified, str):
        return decision
    return msgspec.structs.replace(decision, modified=to_params(decision.modified))


def _malformed(problem: str) -> Decision:
    return Decision("deny", f"malformed call: {problem}.", "malformed", severity="high")


def _decide_line(line: str, context: _DecisionContext) -> Decision:
    """Check one command line. `modified` of the decision is the rewritten line."""
    decision = _decide_commands(line, context)
    if context.runs and decision.decision in ("allow", "ask"):  # a rewrite has checked the scripts of its new line
        decision = _decide_scripts(line, decision, context.runs, context)
    missing = find_missing_directory(line, context.paths) if decision.decision != "deny" else None
    if missing is None:
        return decision
    directory, commands = missing
    # The line's first `cd` will fail, so check the commands after it again in the current directory.
    in_cwd = _decide_commands(commands, context)
    if in_cwd.allow or in_cwd.decision == decision.decision:
        return decision
    problem = f"there is no directory {masked(directory)}, so the commands after `cd` run in the current one"
    return msgspec.structs.replace(in_cwd, reason=f"{problem}: {in_cwd.reason}")


def _decide_scripts(line: str, decision: Decision, runs: ScriptRuns, context: _DecisionContext) -> Decision:
    """Return the stricter of the decision on a line and the decision on the agent's scripts that it runs."""
    script = runs.expand(line, context.language)
    if script is None:
        return decision
    text = "\n".join((line, *runs.texts))
    matches = _match_script(script, context, SCRIPT_STEPS_MAX)
    hits = [_without_rewrite(hit) for hit in matches if hit.command or hit.rule is UNANALYSED_RULE]
    if script.is_partial or len(hits) < len(matches):  # a hit without a command reports code that was not checked
        script = msgspec.structs.replace(script, unchecked=script.unchecked or ("all of the script",))
    describe = partial(match_reason.describe_command_match, script, context.paths)
    context.checked.append(CheckedText(line, script, hits, describe))
    if asked := [hit.command for hit in hits if hit.command and hit.rule.action == "ask" and not hit.rule.shared]:
        secrets = find_hidden_secrets(text, context.language)
        runs.questions.update({_quote_command(command, secrets): None for command in asked})
    for command in script.commands:
        if not command.is_exempt:
            context.effects.changed.add_command(command)
    context.effects.writes.add_script(script)
    decision = _with_hits(decision, context.effects.defer_shared_hits(hits, text), text, context.language)
    # The server cannot read a sandbox's files, so it would warn about each edited script, whose changes are confined.
    is_confined = context.is_sandboxed and context.rules.mode != "strict"
    if script.unchecked and decision.allow and not is_confined:
        unchecked = _decide_unchecked(script, decision.warnings, context)
        return msgspec.structs.replace(unchecked, fail_mode=decision.fail_mode)
    return decision


def _without_rewrite(hit: Hit) -> Hit:
    """Turn a rewrite into a question, because the guard does not edit script files."""
    if hit.rule.action != "rewrite":
        return hit
    return Hit(msgspec.structs.replace(hit.rule, action="ask", reason=NOT_REMOVED), hit.command)


def _decide_unchecked(script: ShellScript, warnings: tuple[str, ...], context: _DecisionContext) -> Decision:
    """Return a question about unchecked code in strict mode, and otherwise allow it with one more warning."""
    unchecked = f"the guard cannot check {masked(' and '.join(script.unchecked[:3]))}."
    if context.rules.mode == "strict":
        reason = f"{unchecked} Use commands that it can read, or the user must approve this one."
        return Decision("ask", reason, UNCHECKED, warnings=warnings, severity="medium")
    warning = f"{unchecked} Make sure that it changes nothing outside this repository."
    return Decision("allow", warnings=(*warnings, warning))


def _decide_commands(line: str, context: _DecisionContext) -> Decision:
    """Parse a command line, match its commands with the rules, and record its effects in `context`.

    A rule that denies or asks decides first, then unchecked or unclear code, then a rewrite.
    """
    script = parse(line, context.language)
    objection = _decide_in_lower_case(line, script, context) if context.paths.ignores_case else None
    if objection:
        return objection
    hits = _match_script(script, context)
    script = context.rules.with_unknown_commands(script)
    describe = partial(match_reason.describe_command_match, script, context.paths)
    context.checked.append(CheckedText(line, script, hits, describe))
    if hits:
        hits = context.effects.defer_shared_hits(hits, line)
    for command in script.commands:
        context.effects.changed.add_command(command)
    context.effects.writes.add_script(script)
    warnings = _warnings(hits) if hits else ()
    if script.is_partial:  # the unparsed rest may contain a command that a rule denies
        rule_id = BUDGET_RULE.id if hits else UNCERTAIN
        hits = [*hits, Hit(msgspec.structs.replace(BUDGET_RULE, id=rule_id, reason=LONG))]
    strictest = _strictest_hit(hits) if hits else None
    if strictest and strictest.rule.action in ("deny", "ask"):
        return _decision_of(strictest, warnings, line, context.language)
    if script.unchecked:
        unchecked = _decide_unchecked(script, warnings, context)
        if not unchecked.allow:
            return unchecked
        warnings = unchecked.warnings
    if uncertain := _list_doubts(script, context):
        doubts = masked("; ".join(uncertain[:3]))
        reason = f"the guard cannot tell what this command line runs: {doubts}. Use plain commands and literal names."
        return Decision("ask", reason, UNCERTAIN, warnings=warnings, severity="medium")
    if strictest and strictest.rule.action == "rewrite":
        return _remove_wrappers(line, script, hits, context)
    return Decision("allow", warnings=warnings, fail_mode=_fail_mode(hits)) if warnings else ALLOW


def _match_script(script: ShellScript, context: _DecisionContext, steps: int = STEPS_MAX) -> list[Hit]:
    hits = context.rules.match_script(script, context.paths, context.tool, steps)
    if context.is_delegation:
        hits = [hit for hit in hits if hit.rule.id != START_RUN]
    return context.disposable.filter_command_hits(hits, script, context.rules) if context.disposable else hits


def _list_doubts(script: ShellScript, context: _DecisionContext) -> Sequence[str]:
    """Return why a line's effects are unclear. In a sandbox, code can only write files that are not the user's."""
    if not context.is_sandboxed or context.rules.mode == "strict":
        return script.uncertain
    return [doubt for doubt in script.uncertain if doubt not in script.unknown_paths]


def _decide_in_lower_case(line: str, script: ShellScript, context: _DecisionContext) -> Decision | None:
    """Check a line with its program names in lower case, and return the decision only if it is `deny` or `ask`.

    On a file system that ignores case, `RM` runs `rm`.
    """
    names = {command.program for command in script.commands if not command.program.islower()}
    if not names:
        return None
    lowered_line = _NAME.sub(lambda word: word[0].lower() if word[0] in names else word[0], line)
    if lowered_line == line or context.language != "bash":
        return None
    decision = _decide_commands(lowered_line, context)
    return decision if decision.decision in ("deny", "ask") else None


def _strictest_hit(hits: Iterable[Hit]) -> Hit | None:
    """Return the hit with the strictest action. Among equally strict hits, the most severe one wins."""

    def rank(hit: Hit) -> tuple[int, bool, int]:
        # Watch mode enforces the denial of a run, so no other denial may hide it.
        return STRICTNESS[hit.rule.action], hit.rule.id == START_RUN, -SEVERITIES.index(hit.rule.severity)

    return max(hits, key=rank, default=None)


def _decision_of(hit: Hit, warnings: tuple[str, ...] = (), line: str = "", language: Language = "bash") -> Decision:
    """Return the `deny` or `ask` for a hit. The reason quotes the matched command without the secrets of `line`."""
    rule = hit.rule
    verdict: Verdict = "deny" if rule.action == "deny" else "ask"
    command = _quote_command(hit.command, find_hidden_secrets(line, language)) if hit.command else ""
    reason = f"{rule.reason} [{command}]" if command else rule.reason
    return Decision(verdict, reason, rule.id, warnings=warnings, severity=rule.severity, command=command)


def _quote_command(command: ShellCommand, secrets: set[str]) -> str:
    """Return a short printable form. Secrets are masked before the text is cut, so no part of one remains."""
    text = " ".join(masked_words(command.words)) or " ".join(
        f"{redirect.operator} {redirect.target}" for redirect in command.redirects
    )
    if command.origin:
        text = f"{masked(command.origin.script)}, line {command.origin.number}: {_hide_whole_secrets(text, secrets)}"
    text = "".join(char if char.isprintable() else "?" for char in hide_secrets(text, secrets))
    return text if len(text) <= QUOTED_COMMAND_MAX else text[: QUOTED_COMMAND_MAX - 3] + "..."


def _hide_whole_secrets(text: str, secrets: set[str]) -> str:
    """Mask each secret up to the end of its word. Masking code stops at characters such as `&`, which keys can have."""
    return _MASKED_WORD.sub(MASK, hide_secrets(text, secrets))


def _remove_wrappers(line: str, script: ShellScript, hits: list[Hit], context: _DecisionContext) -> Decision:
    """Remove the wrappers that the rewrite rules name, such as `sudo`, and check the remaining line."""
    rules = [hit.rule for hit in hits if hit.rule.action == "rewrite"]
    names = {name for rule in rules for match in rule.command for name in match.wrapped}
    wrapper_spans = {span for command in script.commands for name, span in command.wrapper_spans if name in names}
    spans = sorted(span for span in wrapper_spans if span is not None)
    rule = rules[0]
    if context.rewrites >= REWRITES_MAX or len(spans) != len(wrapper_spans):  # a wrapper in a nested script has no span
        return Decision("ask", NOT_REMOVED, rule.id, severity=rule.severity)
    remaining = _remove_spans(line, spans)
    decision = _decide_line(remaining, context._replace(rewrites=context.rewrites + 1))
    if not decision.allow:
        return decision
    modified = decision.modified if isinstance(decision.modified, str) else remaining
    fail_mode = decision.fail_mode or rule.fail_mode
    return Decision("rewrite", rule.reason, rule.id, modified, decision.warnings, rule.severity, fail_mode)


def _remove_spans(line: str, spans: list[tuple[int, int]]) -> str:
    """Return a line without the given ranges, which must be sorted and may overlap."""
    parts = []
    position = 0
    for start, end in spans:
        parts.append(line[position : max(position, start)])
        position = max(position, end)
    return "".join([*parts, line[position:]])


def _strictest(decisions: list[Decision]) -> Decision:
    """Combine the decisions on a call's command lines: deny outranks ask, then rewrite, then allow."""
    if len(decisions) == 1:
        return decisions[0]
    strictest = max(decisions, key=lambda decision: STRICTNESS[decision.decision])
    if strictest.decision == "rewrite":  # `modified` would change only one of several lines
        return Decision("ask", NOT_REMOVED, strictest.rule_id, severity=strictest.severity)
    return strictest


# -- tools that write files


def _decide_write(call: ToolCall, context: _DecisionContext) -> Decision:
    """Check every file that a tool would write, and record the files as effects of the call."""
    paths = paths_of(call)
    if not paths or not all(isinstance(path, str) and 0 < len(path) <= PATH_CHARS_MAX for path in paths):
        return _malformed(f"a tool that writes files needs a path of 1 to {PATH_CHARS_MAX} characters")
    hits: list[Hit] = []
    files = dict.fromkeys(map(str, paths))
    content = content_of(call.params)
    for path, matches in context.rules.match_files(files, content, context.paths, context.tool).items():
        file_hits = context.disposable.filter_file_hits(matches, path) if context.disposable else matches
        describe = partial(match_reason.describe_file_match, path, content, context.paths)
        context.checked.append(CheckedText(path, None, file_hits, describe))  # a path has no parsed script
        hits += context.effects.defer_shared_hits(file_hits)
    if is_change(call):
        for path in islice(files, FILES_MAX + 1):  # one more than the limit makes `ChangedFiles` use a glob
            context.effects.changed.add_file(path)
            context.effects.writes.add_file(path)
    return _with_hits(_strictest([ALLOW, *_decide_equivalents(call, context)]), hits)
