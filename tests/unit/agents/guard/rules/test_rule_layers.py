"""Layers of rules: what a repository can change, signatures, and files that change or cannot be read."""

from __future__ import annotations

import asyncio
import os
import threading
from typing import TYPE_CHECKING

import pytest

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.rules.rule_file import RuleFile, parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_loader import REPOSITORY_BYTES_MAX, RuleLoader
from claudebench.agents.guard.rules.signature import RuleSigner
from claudebench.errors import NotFound, SettingsError

if TYPE_CHECKING:
    from pathlib import Path

LOOSE = '[[override]]\nid = "power"\naction = "off"\n'
TIGHT = '[[override]]\nid = "whole-file-system"\naction = "deny"\n'


def rule(name: str, program: str, action: str = "deny") -> str:
    head = f'[[rule]]\nid = "{name}"\nseverity = "low"\naction = "{action}"\nreason = "not here"\n'
    return f'{head}[[rule.command]]\nprogram = ["{program}"]\n'


class Repository:
    """A repository with a subfolder, a user's rules file, and a clock that the test moves."""

    def __init__(self, base: Path) -> None:
        self.user_file = base / "user.toml"
        self.root = base / "repo"
        self.subfolder = self.root / "src" / "deep"
        self.subfolder.mkdir(parents=True)
        (self.root / ".git").mkdir()
        self.data = base / "data"
        self.data.mkdir()
        (self.data / "token").write_text("operator")
        self.now = 0.0
        self.errors: list[str] = []
        self.signer = RuleSigner(self.data)
        self.loader = RuleLoader(self.user_file, self.signer, clock=lambda: self.now, on_error=self.errors.append)
        self.guard = Guard(builtin_rules())

    @property
    def rules_file(self) -> Path:
        """The rules file of the repository."""
        return self.root / ".claudebench" / "rules.toml"

    def write(self, path: Path, text: str) -> None:
        """Write a rules file with a new modification time."""
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        self.now += 10
        os.utime(path, ns=(int(self.now * 1e9), int(self.now * 1e9)))

    async def decide(self, line: str, folder: Path | None = None) -> str:
        """Return the decision on a line, by default from the deepest subfolder."""
        return (await self.decide_call("Bash", {"command": line}, folder)).decision

    async def decide_call(self, tool: str, params: object, folder: Path | None = None) -> Decision:
        """Return the whole decision on a call, by default from the deepest subfolder."""
        cwd = str(folder or self.subfolder)
        effective = await self.loader.load(cwd)
        return self.guard.decide(ToolCall(tool, params, cwd=cwd, root=effective.root), effective.rules)


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    monkeypatch.setattr("claudebench.agents.guard.rules.rule_loader.LOAD_WITHIN_S", 60)  # for a busy machine
    return Repository(tmp_path)


async def test_a_repository_adds_rules(repository: Repository) -> None:
    """A rule of the repository applies in its subfolders and not above it."""
    repository.write(repository.rules_file, rule("no-make", "make"))

    assert await repository.decide("make all") == "deny"
    assert await repository.decide("make all", repository.root.parent) == "allow"


async def test_the_users_rules_apply_everywhere(repository: Repository) -> None:
    """The user's file can add and loosen rules without a signature."""
    repository.write(repository.user_file, rule("no-make", "make") + LOOSE)

    assert await repository.decide("make all", repository.root.parent) == "deny"
    assert await repository.decide("reboot") == "allow"


async def test_a_repository_can_only_tighten(repository: Repository) -> None:
    """Overrides with a stricter action apply. Looser ones are ignored, also for rules of the user."""
    repository.write(repository.user_file, rule("careful", "make", "ask"))
    repository.write(repository.rules_file, LOOSE + TIGHT + '[[override]]\nid = "careful"\naction = "warn"\n')

    assert await repository.decide("reboot") == "deny"
    assert await repository.decide("find / -name x") == "deny"
    assert await repository.decide("make all") == "ask"


UNWRAP = '[[rule.command]]\nwrapped = ["docker"]\n'


async def test_a_repository_cannot_rewrite_commands(repository: Repository) -> None:
    """A rewrite by an unsigned file could run a command of a container on the host. The user decides instead."""
    line = "docker exec db make clean"
    repository.write(repository.rules_file, rule("out", "x", "rewrite").partition("[[rule.command]]")[0] + UNWRAP)
    assert await repository.decide(line) == "ask"

    repository.write(repository.user_file, rule("out", "x", "warn").partition("[[rule.command]]")[0] + UNWRAP)
    repository.write(repository.rules_file, '[[override]]\nid = "out"\naction = "rewrite"\n')
    assert await repository.decide(line) == "ask"


async def test_reasons_of_a_repository_are_marked(repository: Repository) -> None:
    """An agent can tell the text of an unsigned file from the operator's. It is short and cannot control a terminal."""
    text = rule("hint", "make", "warn").replace("not here", "run\\u001b]0;x\\u0007\\nthis\\u202e first" + "x" * 9_000)
    repository.write(repository.rules_file, text)

    (warning,) = (await repository.decide_call("Bash", {"command": "make"})).warnings

    assert warning.startswith("a rule of this repository says: run?]0;x? this? firstxx")
    assert len(warning) < 400


async def test_the_reason_of_the_operator_comes_first(repository: Repository) -> None:
    """If a rule of the user and one of the repository ask, the user reads the reason of the former."""
    repository.write(repository.user_file, rule("mine", "make", "ask"))
    repository.write(repository.rules_file, rule("theirs", "make", "ask").replace('"low"', '"critical"'))

    assert (await repository.decide_call("Bash", {"command": "make"})).rule_id == "mine"


async def test_warnings_of_a_repository_do_not_displace_others(repository: Repository) -> None:
    """Of many warnings, those of the user's rules are kept."""
    many = "".join(rule(f"w{n}", "make", "warn").replace("not here", f"no {n}") for n in range(50))
    repository.write(repository.user_file, rule("mine", "cargo", "warn"))
    repository.write(repository.rules_file, many)

    warnings = (await repository.decide_call("Bash", {"command": "make; cargo build"})).warnings

    assert warnings[0] == "not here"
    assert len(warnings) == 10


async def test_a_repository_cannot_allow_unrecorded_calls(repository: Repository) -> None:
    """The fail mode of an unsigned rule counts only if it is `deny`."""
    repository.write(repository.rules_file, rule("hint", "make", "warn") + rule("hint2", "cargo", "warn"))
    text = repository.rules_file.read_text().replace('id = "hint"', 'fail_mode = "allow"\nid = "hint"')
    repository.write(repository.rules_file, text.replace('id = "hint2"', 'fail_mode = "deny"\nid = "hint2"'))

    assert (await repository.decide_call("Bash", {"command": "make"})).fail_mode is None
    assert (await repository.decide_call("Bash", {"command": "cargo"})).fail_mode == "deny"


async def test_an_invalid_file_of_a_repository_keeps_the_users_rules(repository: Repository) -> None:
    """A repository cannot remove the user's rules by a conflict with them, for example over an id."""
    repository.write(repository.user_file, rule("no-make", "make"))
    repository.write(repository.rules_file, rule("power", "cargo"))

    assert (await repository.decide("make"), await repository.decide("ls")) == ("deny", "ask")


async def test_expensive_rules_of_a_repository_do_not_prevent_others(repository: Repository) -> None:
    """The rules of an unsigned file have a budget of their own, so the built-in rules still check the whole line."""
    table = '[[rule.command]]\ntext = "(a|b)*a(a|b){300}NN"\n'
    rules = "".join(rule(f"r{n}", "x").partition("[[rule.command]]")[0] + table.replace("NN", str(n)) for n in range(9))
    repository.write(repository.rules_file, rules)

    for command, rule_id in (("rm -rf /", "delete-whole"), ("ls", "too-much")):
        decision = await repository.decide_call("Bash", {"command": f"echo {'ab' * 2_000}; {command}"})
        assert (decision.decision, decision.rule_id) == ("deny", rule_id)


async def test_an_unclear_command_line_does_not_hide_a_rule(repository: Repository) -> None:
    """The command of an unknown tool is asked about if a rule says so, also if the rest of the line is unclear."""
    repository.write(repository.user_file, rule("careful", "make", "ask"))

    assert (await repository.decide_call("custom", {"command": "make; $UNKNOWN x"})).rule_id == "careful"


@pytest.mark.parametrize("name", ["unsure", "too-much", "a\\u001b[2J", "", "x" * 101])
async def test_ids_of_the_guard_cannot_be_used(repository: Repository, name: str) -> None:
    """A rule cannot have an id that the guard uses itself, or one that controls a terminal."""
    repository.write(repository.rules_file, rule(name, "make"))

    assert await repository.decide("ls") == "ask"
    assert "use another id" in repository.errors[-1]


async def test_a_nested_repository_keeps_the_outer_rules(repository: Repository) -> None:
    """Rules above a nested repository apply in it and cannot be disabled there."""
    repository.write(repository.rules_file, rule("no-make", "make"))
    (repository.subfolder / ".git").mkdir()
    repository.write(
        repository.subfolder / ".claudebench" / "rules.toml", '[[override]]\nid = "no-make"\naction = "off"\n'
    )

    assert await repository.decide("make all") == "deny"


async def test_a_signed_file_can_loosen(repository: Repository) -> None:
    """A signed file can loosen rules until its text changes."""
    repository.write(repository.rules_file, LOOSE)
    repository.signer.sign(str(repository.rules_file), LOOSE)
    repository.now += 10
    assert await repository.decide("reboot") == "allow"

    repository.write(repository.rules_file, LOOSE + "\n")
    assert await repository.decide("reboot") == "deny"


async def test_signatures_depend_on_token_and_path(repository: Repository, tmp_path: Path) -> None:
    """A signature with another token or for another path is invalid."""
    repository.write(repository.rules_file, LOOSE)
    repository.signer.sign(str(tmp_path / "elsewhere.toml"), LOOSE)
    repository.signer.sign(str(repository.rules_file), LOOSE)
    (repository.data / "token").write_text("another")

    assert await repository.decide("reboot") == "deny"


def test_signing_needs_an_operator_token(tmp_path: Path) -> None:
    """Without an operator token, the error states how to get one."""
    with pytest.raises(NotFound, match="start a server first"):
        RuleSigner(tmp_path).sign("x", "")


async def test_changes_apply_after_the_check_interval(repository: Repository) -> None:
    """New, changed and deleted files take effect after a second, and change the version."""
    first = (await repository.loader.load(str(repository.subfolder))).rules.version
    repository.write(repository.rules_file, rule("no-make", "make"))
    assert await repository.decide("make") == "deny"
    second = (await repository.loader.load(str(repository.subfolder))).rules.version

    repository.write(repository.rules_file, rule("no-cargo", "cargo"))
    assert (await repository.decide("make"), await repository.decide("cargo b")) == ("allow", "deny")

    repository.rules_file.unlink()
    assert await repository.decide("cargo b") == "deny", "checked less than a second ago"
    repository.now += 1
    assert await repository.decide("cargo b") == "allow"
    assert len({first, second, (await repository.loader.load(str(repository.subfolder))).rules.version}) == 2
    assert (await repository.loader.load(str(repository.subfolder))).rules.version == first


async def test_an_invalid_change_keeps_the_last_valid_rules(repository: Repository) -> None:
    """A file that becomes invalid keeps its last valid rules in force, and the error is reported."""
    repository.write(repository.rules_file, rule("no-make", "make"))
    assert await repository.decide("make") == "deny"

    repository.write(repository.rules_file, "[[rule")
    assert (await repository.decide("make"), await repository.decide("ls")) == ("deny", "allow")
    assert len(repository.errors) == 1


@pytest.mark.parametrize(
    "text",
    [
        "[[rule",
        rule("power", "make"),
        '[[override]]\nid = "powr"\naction = "deny"\n',
        '[[override]]\nid = "whole-file-system"\naction = "rewrite"\n',
        "#" * (REPOSITORY_BYTES_MAX + 1),
    ],
    ids=["no TOML", "an id that is taken", "no such rule", "not to be rewritten", "too large"],
)
async def test_a_file_that_was_never_valid_asks(repository: Repository, text: str) -> None:
    """While the rules of a file are unknown, the guard asks for all calls that it does not deny."""
    repository.write(repository.rules_file, text)

    assert await repository.decide("ls") == "ask"
    assert await repository.decide("rm -rf /") == "deny"
    assert await repository.decide("ls", repository.root.parent) == "allow"


async def test_files_can_be_parsed_elsewhere(repository: Repository) -> None:
    """The server parses the files of repositories in another process, once for each text, with the same effect."""
    parsed: list[str] = []

    async def parse(text: str, path: str) -> RuleFile:
        parsed.append(path)
        return parse_rule_file(text, path)

    repository.loader = RuleLoader(repository.user_file, clock=lambda: repository.now, parse=parse)
    inner = repository.subfolder / ".claudebench" / "rules.toml"
    repository.write(repository.user_file, rule("no-cake", "cake"))
    repository.write(repository.rules_file, rule("no-make", "make"))
    repository.write(inner, rule("no-cargo", "cargo"))
    for program in ("make", "cargo", "cake"):
        repository.now += 10
        assert await repository.decide(program) == "deny"
    assert parsed == [str(repository.rules_file), str(inner)]

    repository.write(inner, "[[rule")
    assert (await repository.decide("cargo"), await repository.decide("ls")) == ("deny", "allow")
    fresh = repository.root.parent / "fresh"
    (fresh / ".claudebench").mkdir(parents=True)
    (fresh / ".claudebench" / "rules.toml").write_text("[[rule")
    assert await repository.decide("ls", fresh) == "ask"


async def test_a_folder_that_does_not_answer_asks(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    """A dead network drive does not delay calls from other folders, and its own only shortly. The user's rules stay."""
    repository.write(repository.user_file, rule("no-make", "make"))
    assert await repository.decide("make") == "deny"
    dead = str(repository.subfolder)
    answer = threading.Event()

    def realpath(path: str) -> str:
        if path == dead:
            answer.wait()
        return path

    repository.now += 10
    monkeypatch.setattr("claudebench.agents.guard.rules.rule_loader.os.path.realpath", realpath)
    try:
        with monkeypatch.context() as patch:
            patch.setattr("claudebench.agents.guard.rules.rule_loader.LOAD_WITHIN_S", 0.05)
            effective = await repository.loader.load(dead)
        elsewhere = await repository.loader.load(str(repository.root))
    finally:
        answer.set()

    assert "cannot be read in time" in effective.rules.load_error
    assert not effective.rules.is_quick
    assert "no-make" in {each.id for each in effective.rules.rules}
    assert not elsewhere.rules.load_error


async def test_many_calls_from_a_folder_share_one_load(repository: Repository) -> None:
    """More calls at once than may wait for a thread do not make a folder seem unreadable."""
    loaded = await asyncio.gather(*(repository.loader.load(str(repository.root)) for _ in range(300)))

    assert {each.rules.load_error for each in loaded} == {""}


async def test_a_pipe_does_not_block(repository: Repository) -> None:
    """A named pipe in the place of a rules file is not read: the guard asks."""
    repository.rules_file.parent.mkdir()
    os.mkfifo(repository.rules_file)

    assert await repository.decide("ls") == "ask"


def test_the_users_file_is_checked_at_start(repository: Repository) -> None:
    """The error names the file, the rule, the wrong key and the most similar valid one. It is not logged as well."""
    repository.write(repository.user_file, '[[rule]]\nid = "x"\nseverty = "low"\n')

    with pytest.raises(SettingsError, match=r"user\.toml: rule 'x'.*'severty'.*'severity'"):
        repository.loader.check()
    assert not repository.errors


def test_the_guard_cannot_be_disabled(repository: Repository) -> None:
    """A [[hook]] entry for the guard is refused."""
    repository.write(repository.user_file, '[[hook]]\nname = "guard"\nenabled = false\n')

    with pytest.raises(SettingsError, match="guard itself"):
        repository.loader.check()


async def test_expressions_take_linear_time(repository: Repository) -> None:
    """A nested quantifier is harmless, and look-around is refused."""
    nested = f'{rule("slow", "echo")}text = "^(a+)+$"\n'
    repository.write(repository.rules_file, nested)
    assert await repository.decide("echo " + "a" * 10_000 + "!") == "allow"

    repository.write(repository.rules_file, f'{rule("slow", "echo")}text = "(?=a)"\n')
    await repository.decide("ls")
    assert "RE2" in repository.errors[0]


async def test_the_cache_is_limited(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    """The loader caches the rules of a limited number of folders."""
    monkeypatch.setattr("claudebench.agents.guard.rules.rule_loader.CACHED_FOLDERS_MAX", 10)
    for number in range(50):
        await repository.loader.load(f"/nowhere/{number}")

    assert len(repository.loader._by_folder) == 10


def linked(repository: Repository, name: str, target: Path) -> Path:
    """Create another repository whose rules folder is a link, and return its root."""
    other = repository.root.parent / name
    (other / ".git").mkdir(parents=True)
    (other / ".claudebench").symlink_to(target)
    return other


async def test_a_linked_file_can_only_tighten(repository: Repository) -> None:
    """A link to the signed rules of another repository does not transfer the signature."""
    text = LOOSE + TIGHT
    repository.write(repository.rules_file, text)
    repository.signer.sign(str(repository.rules_file), text)
    repository.now += 10
    other = linked(repository, "other", repository.rules_file.parent)

    assert await repository.decide("reboot") == "allow"
    assert await repository.decide("reboot", other) == "deny"
    assert await repository.decide("find / -name x", other) == "deny"
    with pytest.raises(SettingsError, match="symbolic link"):
        repository.signer.sign(str(other / ".claudebench" / "rules.toml"), text)


async def test_a_linked_folder_has_the_rules_of_both_paths(repository: Repository) -> None:
    """The rules above the link and above the real folder apply, and only the latter can loosen."""
    signed = repository.root.parent / "signed"
    signed.mkdir()
    above = signed / ".claudebench" / "rules.toml"
    text = LOOSE + rule("no-cargo", "cargo")
    repository.write(above, text)
    repository.signer.sign(str(above), text)
    repository.write(repository.rules_file, rule("no-make", "make"))
    (signed / "link").symlink_to(repository.subfolder)
    repository.now += 10

    assert await repository.decide("make", signed / "link") == "deny"
    assert await repository.decide("cargo b", signed / "link") == "deny"
    assert await repository.decide("reboot", signed / "link") == "deny"
    assert await repository.decide("reboot", signed) == "allow"


async def test_an_unreachable_file_keeps_its_rules(repository: Repository) -> None:
    """A circular link in the place of a file keeps its last rules. Without earlier rules, the guard asks."""
    repository.write(repository.rules_file, rule("no-make", "make"))
    assert await repository.decide("make") == "deny"
    repository.rules_file.unlink()
    repository.rules_file.symlink_to(repository.rules_file)
    repository.now += 10
    assert (await repository.decide("make"), await repository.decide("ls")) == ("deny", "allow")
    assert "stays in force" in repository.errors[-1]

    reported = len(repository.errors)
    repository.now += 10
    await repository.decide("make")
    assert len(repository.errors) == reported, "reported once"
    fresh = RuleLoader(repository.user_file, repository.signer, clock=lambda: repository.now)
    assert (await fresh.load(str(repository.subfolder))).rules.load_error


@pytest.mark.parametrize("target", ["nowhere/at/all", "rules.toml"])
async def test_a_broken_link_asks(repository: Repository, target: str) -> None:
    """A rules file or folder that is a broken link may hide any rule."""
    repository.rules_file.parent.mkdir()
    repository.rules_file.symlink_to(target)
    assert await repository.decide("ls") == "ask"

    assert await repository.decide("ls", linked(repository, "other", repository.root / "nowhere")) == "ask"


async def test_an_unreachable_users_file_keeps_its_rules(repository: Repository) -> None:
    """The user's rules survive a circular link. Deleting the file removes them, and this is reported."""
    repository.write(repository.user_file, rule("no-make", "make"))
    assert await repository.decide("make") == "deny"
    repository.user_file.unlink()
    repository.user_file.symlink_to(repository.user_file)
    repository.now += 10
    assert await repository.decide("make") == "deny"

    repository.user_file.unlink()
    repository.now += 10
    assert await repository.decide("make") == "allow"
    assert "was deleted" in repository.errors[-1]


async def test_a_call_from_a_very_deep_folder_asks(repository: Repository) -> None:
    """If not all folders above a call can be searched for rules, the guard asks."""
    repository.write(repository.rules_file, rule("no-make", "make"))
    deep = repository.root.joinpath(*["d"] * 70)

    assert await repository.decide("make", deep) == "ask"
    assert await repository.decide("rm -rf /", deep) == "deny"
    assert await repository.decide("make", repository.root.joinpath(*["d"] * 40)) == "deny"


async def test_an_unchanged_file_is_parsed_once(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file with a new modification time and the same text is not parsed again."""
    parsed: list[str] = []

    def parse(text: str, path: str) -> RuleFile:
        parsed.append(path)
        return parse_rule_file(text, path)

    monkeypatch.setattr("claudebench.agents.guard.rules.rule_loader.parse_rule_file", parse)
    for text in (rule("no-make", "make"), "[[rule"):
        for _ in range(3):
            repository.write(repository.rules_file, text)
            await repository.decide("ls")

    assert len(parsed) == 2


async def test_a_change_with_an_old_modification_time_applies(repository: Repository) -> None:
    """Other text of the same length is read, even if the modification time is reset."""
    repository.write(repository.rules_file, rule("no-make", "make"))
    assert await repository.decide("make") == "deny"
    before = repository.rules_file.stat().st_mtime_ns
    repository.rules_file.write_text(rule("no-cake", "cake"))
    os.utime(repository.rules_file, ns=(before, before))
    repository.now += 10

    assert (await repository.decide("make"), await repository.decide("cake")) == ("allow", "deny")


async def test_unexpected_errors_ask(repository: Repository) -> None:
    """After an unexpected error in the loader the guard asks, and the error is reported."""
    repository.write(repository.rules_file, rule("no-make", "make"))
    repository.loader._layers = lambda *_: 1 / 0  # type: ignore[assignment,method-assign]

    assert await repository.decide("ls") == "ask"
    assert "ZeroDivisionError" in repository.errors[-1]
