"""The hooks domain: adds the hook chain to the server, with the guard as its first link."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.domains.hooks import hooks, recording
from claudebench.agents.domains.hooks.chain import ChainLink, HookChain
from claudebench.agents.domains.hooks.config_change import HookSettingsChecker
from claudebench.agents.domains.hooks.questions import CallQuestions
from claudebench.agents.domains.hooks.recent_scripts import RecentScripts
from claudebench.agents.domains.hooks.recording import HookReports
from claudebench.agents.domains.hooks.worktrees import SessionWorktrees
from claudebench.agents.guard.delegation import ShownAnswers
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.process import GuardProcess
from claudebench.agents.guard.rules.rule_layers import GUARD_HOOK, builtin_rules
from claudebench.agents.guard.rules.rule_loader import RuleLoader
from claudebench.agents.guard.rules.signature import RuleSigner
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.telemetry.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.guard.model import ToolCall
    from claudebench.core.domain import Services

GUARD_PRIORITY = -1_000_000  # before every hook of an app
GUARD_TIMEOUT_S = 60.0  # the guard has limits of its own, which are lower
_log_guard_error = ThrottledLog.to_log("error")
_log_hook_error = ThrottledLog.to_log("error")
_log_rule_file_error = ThrottledLog.to_log("error")


def _services(server: Services) -> Iterable[object]:
    """Create the guard, its rule loader, the hook chain that starts with the guard, and the handlers' helpers."""
    data_dir = server.settings.data_dir.resolve()
    protected_paths = (str(data_dir), str(server.settings.audit_key_path.resolve()))
    guard = Guard(builtin_rules(), own_directories=protected_paths, on_error=_log_guard_failure)
    process = GuardProcess(guard, own_directories=protected_paths, on_error=_log_guard_failure)
    guard_link = ChainLink(
        name=GUARD_HOOK,
        decide=process.decide,
        priority=GUARD_PRIORITY,
        timeout_s=GUARD_TIMEOUT_S,
        rechecks_rewrites=True,
        needs_rules=True,
        is_built_in=True,
    )
    rules = RuleLoader(server.settings.rules_file, RuleSigner(data_dir), on_error=_log_rules_error, parse=process.parse)
    rules.check()
    if error := server.settings.rules_file_error:
        _log_rules_error(error)
    chain = HookChain([guard_link], on_error=_log_hook_failure)
    questions = CallQuestions(server.settings.approval_wait, server.settings.dialog_after)
    reports = HookReports(server.connection)
    checker = HookSettingsChecker(data_dir)
    return chain, rules, process, checker, questions, reports, SessionWorktrees(), RecentScripts(), ShownAnswers()


def _log_guard_failure(call: ToolCall, error: Exception) -> None:
    _log_guard_error("the guard failed, so the call was denied", tool=call.tool, exc_info=error)


def _log_rules_error(message: str) -> None:
    _log_rule_file_error("a rules file cannot be used", error=message)


def _log_hook_failure(link: ChainLink, error: BaseException) -> None:
    _log_hook_error("a hook failed; its fail mode applies", hook=link.name, fail_mode=link.fail_mode, exc_info=error)


DOMAIN = Domain(
    name="hooks",
    pattern=Pattern.CENTRALIZED,
    modules=(hooks, recording),
    services=_services,
    background=lambda server: {"guard": server[GuardProcess].run},
)
