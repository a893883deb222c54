"""The comparison of two commits, with made-up measurements."""

from __future__ import annotations

import random
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from benchmarks.compare.commit import CommitNotRunnable, load_commit
from benchmarks.compare.measured_server import ALL_COMMANDS, CostPart, Costs
from benchmarks.compare.profiled_server import find_function
from benchmarks.compare.run import run
from benchmarks.compare.verdict import THOROUGH, Round, SlowdownRule, compare_commands, find_slower_layers
from tests.support.git import create_repository, git

if TYPE_CHECKING:
    from collections.abc import Mapping

CLAIM_SCRIPT = CostPart("task.claim", "store", "store scripts", "tasks.claim")
PARSER = CostPart("hook.pre_tool", "server", "guard", "parse (claudebench/base/shell/parser.py)")
COSTS = {
    CLAIM_SCRIPT: 40.0,
    CostPart("task.claim", "store", "store, outside of scripts", ""): 20.0,
    PARSER: 50.0,
    CostPart("hook.pre_tool", "server", "transport", "read (claudebench/server/transports/http.py)"): 70.0,
    CostPart(ALL_COMMANDS, "server", "transport", "read (claudebench/server/transports/http.py)"): 70.0,
}


def measure(seed: int, noise: float, slower: Mapping[CostPart, float] | None = None) -> list[Round]:
    """Return made-up rounds. `slower` has the factors by which the later commit differs."""
    source = random.Random(seed)

    def run(factors: Mapping[CostPart, float]) -> Costs:
        return {part: cost * factors.get(part, 1) * source.lognormvariate(0, noise) for part, cost in COSTS.items()}

    return [(run({}), run(slower or {})) for _ in range(THOROUGH.rounds)]


def test_noise_is_not_a_slower_commit() -> None:
    """Two equal commits are not different on a machine whose measurements vary by 15 %."""
    for seed in range(100):
        rounds = measure(seed, noise=0.15)
        assert not find_slower_layers(rounds, compare_commands(rounds), THOROUGH)


@pytest.mark.parametrize("part", [CLAIM_SCRIPT, PARSER], ids=lambda part: part.layer)
def test_a_slower_layer_is_named(part: CostPart) -> None:
    """The result names the layer, the function or script, and the commands that became slower."""
    rounds = measure(1, noise=0.05, slower={part: 1.5})
    (slower,) = find_slower_layers(rounds, compare_commands(rounds), THOROUGH)

    assert (slower.layer, slower.name) == (part.layer, part.name)
    assert [comparison.command for comparison in slower.commands] == [part.command]


def test_a_common_reason_is_named_once() -> None:
    """A layer that makes all commands slower is found, though each command alone has too few samples to show it."""
    source = random.Random(1)
    layers = ("transport", "rpc", "store client", "tracing and metrics")

    def sample(tracing_us: float) -> Costs:
        typical_us = dict.fromkeys(layers, 150.0) | {"tracing and metrics": tracing_us}
        return {
            CostPart(f"command-{number}", "server", layer, ""): cost_us + source.uniform(-100, 100)
            for number in range(8)
            for layer, cost_us in typical_us.items()
        } | {CostPart(f"command-{number}", "server", "domain", ""): 1.0 for number in range(8)}

    rounds = [(sample(150), sample(190)) for _ in range(5)]
    (slower,) = find_slower_layers(
        rounds, compare_commands(rounds), SlowdownRule(rounds=5, exceptions=5, increase_min=0)
    )

    assert slower.layer == "tracing and metrics"
    assert len(slower.commands) == 8


def test_two_reasons_are_told_apart() -> None:
    """A command is not said to be slower because of a layer that became slower for another command only."""
    list_tasks = CostPart("task.list", "server", "domain", "list_tasks")
    rounds = [({PARSER: 50.0, list_tasks: 50.0}, {PARSER: 90.0, list_tasks: 70.0})] * 5
    slower = find_slower_layers(rounds, compare_commands(rounds), THOROUGH)

    assert {each.layer: [command.command for command in each.commands] for each in slower} == {
        "guard": ["hook.pre_tool"],
        "domain": ["task.list"],
    }


def test_a_sample_belongs_to_the_innermost_function_of_claudebench() -> None:
    """The time that a library uses counts for the function that called it, wherever the clone is."""

    def compile_call(file: str) -> Any:
        names: dict[str, Any] = {}
        exec(compile("def call(function, *rest):\n    return function(*rest)", file, "exec"), names)
        return names["call"]

    code = compile_call("/tmp/1/src/claudebench/agents/guard/engine.py")
    library = compile_call("/home/ada/claudebench/.venv/lib/python3.11/site-packages/msgspec/json.py")

    assert code(library, lambda: find_function(sys._getframe().f_back)) == (
        "claudebench/agents/guard/engine.py",
        "call",
    )


def test_a_failed_comparison_does_not_exit_as_a_slower_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Exit code 1 means that a command is slower, so any other failure needs another one."""
    monkeypatch.setenv("PATH", "")
    with pytest.raises(CommitNotRunnable, match="git"):
        run("HEAD", None)


def test_a_commit_is_read_from_the_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The source of a commit is written without changing the repository, whatever its working tree has."""
    repository = create_repository(tmp_path / "clone")
    (repository / "src").mkdir()
    (repository / "src" / "code.py").write_text("committed")
    shutil.copytree(Path(__file__).parents[3] / "requirements", repository / "requirements")
    git(repository, "add", ".")
    git(repository, "commit", "--quiet", "--message=second")
    (repository / "src" / "code.py").write_text("changed")
    monkeypatch.chdir(repository / "src")

    commit = load_commit("HEAD", tmp_path, report=print)
    working_tree = load_commit(None, tmp_path, report=print)

    assert (commit.subject, commit.python) == ("second", Path(sys.executable))
    assert (commit.source / "code.py").read_text() == "committed"
    assert working_tree.subject == "second (with your uncommitted changes)"
    assert (working_tree.source / "code.py").read_text() == "changed"
    assert git(repository, "status", "--short") == "M src/code.py"
    with pytest.raises(CommitNotRunnable, match="there is no commit main~5"):
        load_commit("main~5", tmp_path, report=print)
    with pytest.raises(CommitNotRunnable, match=r"has no src and requirements/runtime\.txt"):
        load_commit("HEAD~1", tmp_path, report=print)
