"""A notification on the desktop passes text of agents to a program, and never fails the server."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
import structlog

from claudebench.core.telemetry.desktop import show_notification

if TYPE_CHECKING:
    from pathlib import Path

TITLE = "claude-1 in shop asks for your approval"
TEXT = "-e <b> & 'quit' \"$(id)\""


@pytest.mark.parametrize(
    ("platform", "program", "text"),
    [("darwin", "osascript", TEXT), ("linux", "notify-send", TEXT.replace("&", "&amp;").replace("<b>", "&lt;b&gt;"))],
)
async def test_text_is_passed_as_an_argument(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, platform: str, program: str, text: str
) -> None:
    """No part of a call is an option, a script or markup for the program that shows it."""
    file = tmp_path / program
    file.write_text(f'#!/bin/sh\nfor each; do echo "$each"; done > {tmp_path}/shown\n')
    file.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "platform", platform)

    await show_notification(TITLE, TEXT)

    assert (tmp_path / "shown").read_text().splitlines()[-2:] == [TITLE, text]


@pytest.mark.parametrize("problem", ["no desktop", ""])
async def test_a_notification_that_fails_is_logged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, problem: str
) -> None:
    """The log states what to do if the program is missing, or what it has reported."""
    monkeypatch.setenv("PATH", str(tmp_path))
    if problem:
        (tmp_path / "notify-send").write_text(f"#!/bin/sh\necho {problem} >&2; exit 1\n")
        (tmp_path / "notify-send").chmod(0o755)
    monkeypatch.setattr("claudebench.core.telemetry.desktop._warn", structlog.get_logger().warning)

    with structlog.testing.capture_logs() as logs:
        await show_notification(TITLE, TEXT)

    assert (problem or "install notify-send") in str(logs)
