"""What a domain declares: the pattern of its commands, and that the server knows it."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from pkgutil import walk_packages
from types import ModuleType
from typing import Any

import msgspec
import pytest

import claudebench
from claudebench.core.domain import Domain
from claudebench.core.log.event import EventType
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.rpc.command import CommandSpec, handler
from claudebench.core.store.script import LuaScript
from claudebench.server.app import COMMANDS, DOMAINS, EVENTS, SCRIPTS


class Ask(msgspec.Struct):
    """A request."""


def command(**pattern: Any) -> CommandSpec:
    """Return a command with this declaration of its pattern."""

    @handler("shelf.show", consistency=Consistency.DERIVED, **pattern)
    async def show(request: Ask) -> Ask:
        """Return the request."""
        return request

    return show


def feature(*commands: CommandSpec) -> ModuleType:
    module = ModuleType("shelf")
    vars(module)["COMMANDS"] = commands
    return module


def test_a_command_has_the_pattern_of_its_domain() -> None:
    """A declaration without a pattern takes that of the domain."""
    (found,) = Domain(name="shelf", pattern=Pattern.HYBRID, modules=[feature(command())]).commands
    assert found.pattern is Pattern.HYBRID


def test_a_command_departs_for_a_reason() -> None:
    """A command can declare another pattern than its domain, with a reason."""
    own = command(pattern=Pattern.DISTRIBUTED, pattern_reason="each shelf decides")
    (found,) = Domain(name="shelf", pattern=Pattern.HYBRID, modules=[feature(own)]).commands
    assert found.pattern is Pattern.DISTRIBUTED


@pytest.mark.parametrize(
    "pattern",
    [
        {"pattern": Pattern.DISTRIBUTED},
        {"pattern": Pattern.HYBRID, "pattern_reason": "it is the same"},
        {"pattern_reason": "there is no other"},
    ],
)
def test_a_pattern_without_need_or_reason_is_refused(pattern: dict[str, Any]) -> None:
    """A command that repeats the pattern of its domain, or departs without a reason, is an error at import."""
    with pytest.raises(TypeError, match=r"shelf\.show: declare pattern="):
        Domain(name="shelf", pattern=Pattern.HYBRID, modules=[feature(command(**pattern))])


def test_the_server_knows_every_domain() -> None:
    """Each package of domains/ is listed in server/app.py under its own name."""
    (folder,) = claudebench.__path__
    packages = {path.parent.name for path in Path(folder).glob("*/domains/*/__init__.py")}
    assert [domain.name for domain in DOMAINS if domain.name not in packages] == []
    assert packages == {domain.name for domain in DOMAINS}


def test_the_server_knows_everything_that_a_domain_declares() -> None:
    """Each command, script and event is in the list of its module, and that module is in `modules` of its domain."""
    known = {*(each.function for each in COMMANDS), *SCRIPTS, *EVENTS}
    missing = [
        f"{found.name}.{name}"
        for found in walk_packages(claudebench.__path__, "claudebench.")
        if ".domains." in found.name
        for name, value in vars(import_module(found.name)).items()
        for each in (value if isinstance(value, tuple) else (value,))
        if isinstance(each, CommandSpec | LuaScript | EventType) and getattr(each, "function", each) not in known
    ]
    assert missing == []
