"""Tests the queries and the texts of the alert rules and the dashboard."""

from __future__ import annotations

import json
import re
from typing import Any

from tests.support.tables import for_each_row

from claudebench.cli.main import app
from claudebench.server.metrics.alerts import ALERTS
from claudebench.server.metrics.catalogue import CATALOGUE
from claudebench.server.metrics.grafana import dashboard

METRICS = {metric.name: metric for metric in CATALOGUE}
QUERIES = [alert.condition for alert in ALERTS] + [
    target["expr"] for panel in json.loads(dashboard())["panels"] for target in panel.get("targets", ())
]
SELECTOR = re.compile(r"(claudebench_\w+?)(?:_bucket|_count|_sum)?\b(?:{(.*?)})?")


@for_each_row("query", QUERIES)
def test_a_query_fits_the_catalogue(query: str) -> None:
    """A query names declared metrics and labels. It takes the maximum of what all servers report, never the sum."""
    for name, conditions in SELECTOR.findall(query):
        labels = re.findall(r"(\w+)(?:=|!=|!~)", conditions)
        assert {*labels} <= {*METRICS[name].labels, "job"}
        if METRICS[name].scope == "store":
            assert re.search(rf"\b(max|min)( by \([\w, ]+\))? ?\((rate\()?{name}\b", query)


OF_ALL_WORKSPACES = {"resume", "trace", "up"}
"""Commands that concern all workspaces unless one is named."""


def test_the_advice_of_alerts_names_commands_that_work() -> None:
    """Each command in the texts exists, with its options. If it reads one workspace, it names that of the alert."""
    commands = [words.split() for alert in ALERTS for words in re.findall(r"`claudebench (.*?)`", alert.action)]
    assert commands
    for words in commands:
        found: Any = app.load_all()
        for word in words:
            if not hasattr(found, "commands"):
                break
            found = found.commands[word]
        options = {option for each in found.params for option in each.opts}
        assert {word for word in words if word.startswith("--")} <= options
        assert "--workspace" in words or "--workspace" not in options or found.name in OF_ALL_WORKSPACES, words
