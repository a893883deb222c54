"""Renders pages with Jinja2. All values are escaped, and their invisible characters are shown."""

from __future__ import annotations

import asyncio
import re
from contextvars import ContextVar
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup, escape

from claudebench.base.identity import member_of
from claudebench.base.machine.workspace import shorten_workspaces
from claudebench.client.records.preview import PreviewState
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.timestamps import format_duration, format_latency, iso
from claudebench.errors import ClaudeBenchError, count_noun
from claudebench.server.dashboard.assets import asset_url
from claudebench.server.dashboard.attention import read_attention
from claudebench.server.dashboard.charts import bars, lane, legend, sparkline
from claudebench.server.dashboard.formats import begin_sentence, show_controls
from claudebench.server.dashboard.markdown import render_markdown
from claudebench.server.dashboard.page import KEYS, SECTIONS, SERVER_SECTIONS, PageContent
from claudebench.server.dashboard.workerless import DETACHED_WORK
from claudebench.server.transports.http import HttpResponse
from claudebench.work.review.status import ChangeStatus, NextCommand

if TYPE_CHECKING:
    from claudebench.server.dashboard.attention import Attention
    from claudebench.server.dashboard.page import PageRequest

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; worker-src 'self'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
HEADERS = (
    (b"content-type", b"text/html; charset=utf-8"),
    (b"content-security-policy", POLICY.encode()),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
    (b"cache-control", b"no-store"),
    (b"vary", b"accept"),
)
OPTION = re.compile(r"(?<!\S)(--?\w)")
CODE_SPAN = re.compile(r"(?<!`)(`{1,2})([^`\n]+)\1(?!`)")
EMPTY_LINES = re.compile(r"\n\s*\n")
_short_names = ContextVar[dict[str, str]]("short_names")  # macros do not receive the values of a page


async def render(content: PageContent, page: PageRequest) -> HttpResponse:
    """Return a page as an HTTP response.

    Raises:
        ClaudeBenchError: the store does not answer, and the page needs it.
    """
    attention: Attention | None = None
    repositories: list[str] = []
    try:
        attention, repositories = await asyncio.gather(read_attention(page), page.all_workspaces())
    except ClaudeBenchError:
        if content.needs_store:
            raise
    names = shorten_workspaces(page.app.services[Workspaces].visible_to(page.identity))
    _short_names.set(names)
    template = _environment().get_template(content.template)
    body = await asyncio.to_thread(  # hostile Markdown is slow, and must not hold up the commands
        template.render,
        content.values,
        title=content.title,
        page=page,
        pages=SECTIONS,
        keys=KEYS,
        server_pages=SERVER_SECTIONS,
        repositories=repositories,
        attention=attention,
        is_unknown=page.workspace not in {"", page.app.settings.workspace, *names},
    )
    return HttpResponse(content.status, body.encode(), HEADERS)


def render_plain(
    status: int, message: str, command: str = "", session_key: str = "", reload_after_s: int = 0
) -> HttpResponse:
    """Return a page without data, for people who cannot open the dashboard yet.

    Args:
        status: the HTTP status.
        message: what happened, and what to do next.
        command: a command line that helps.
        session_key: the key that the browser stores before it continues to the home page.
        reload_after_s: after how many seconds the browser requests the page again; 0 for never.
    """
    values = {"message": message, "command": command, "session_key": session_key, "reload_after_s": reload_after_s}
    body = _environment().get_template("plain.html").render(values)
    return HttpResponse(status, body.encode(), HEADERS)


def render_fragment(template: str, **values: object) -> Markup:
    """Return a part of a page that depends only on `values`. A thread can call this."""
    return Markup(_environment().get_template(template).render(values))  # noqa: S704 - the template has escaped it


def error_page(error: ClaudeBenchError) -> PageContent:
    """Return the page that shows an error."""
    return PageContent("error.html", "Error", {"message": error.message}, error.status)


@cache
def _environment() -> Environment:
    """Return the Jinja environment, with the functions and filters that the dashboard's templates use."""
    loader = FileSystemLoader(Path(__file__).parent / "templates")
    environment = Environment(
        loader=loader,
        auto_reload=False,  # an update of the package must not mix its templates with the running code
        autoescape=True,
        finalize=finalize,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.globals |= {"asset": asset_url, "icon": icon, "since": since, "clock": clock}
    environment.globals |= {"bars": bars, "lane": lane, "legend": legend, "sparkline": sparkline}
    environment.globals |= {"member_of": member_of, "count_noun": count_noun}
    environment.globals |= {"ChangeStatus": ChangeStatus, "NextCommand": NextCommand, "DETACHED_WORK": DETACHED_WORK}
    environment.globals |= {"PreviewState": PreviewState}
    environment.filters |= {"duration": format_duration, "latency": format_latency, "sentence": begin_sentence}
    environment.filters |= {"command": format_command, "repository": lambda name: _short_names.get().get(name, name)}
    environment.filters |= {"code_spans": format_code_spans, "markdown": render_markdown}
    return environment


def finalize(value: object) -> object:
    """Return what a template writes for a value. Jinja2 calls this before it escapes the value."""
    return show_controls(value) if isinstance(value, str) and not isinstance(value, Markup) else value


def format_command(text: str) -> Markup:
    """Return a command line as HTML, for a user who reviews it before it runs.

    Empty lines are removed, because they could push a part out of view. An option like `--force` never wraps at its
    leading hyphens.
    """
    shown = str(escape(show_controls(EMPTY_LINES.sub("\n", text))))
    return Markup(OPTION.sub(r'<span class="unbroken">\1</span>', shown))  # noqa: S704


def format_code_spans(text: str) -> Markup:
    """Return a text, such as a task's title, as HTML in which the parts between backticks are code."""
    shown = str(escape(show_controls(text)))
    return Markup(CODE_SPAN.sub(r"<code>\2</code>", shown))  # noqa: S704 - the text is escaped


def since(at_ms: int, now_ms: int) -> Markup:
    """Return the time since a moment, or until it. The page keeps it up to date."""
    exact = iso(at_ms)
    until = " data-until" if at_ms > now_ms else ""
    text = format_duration(abs(now_ms - at_ms))
    return Markup(f'<time datetime="{exact}" title="{exact}"{until}>{text}</time>')  # noqa: S704 - numbers and units


def clock(at_ms: int, precision: Literal["minutes", "seconds", "milliseconds"] = "minutes") -> Markup:
    """Return a time of the day. The page converts it to its time zone."""
    text = datetime.fromtimestamp(at_ms / 1000).astimezone().time().isoformat(precision)
    exact = iso(at_ms)
    return Markup(f'<time data-clock="{precision}" datetime="{exact}" title="{exact}">{text}</time>')  # noqa: S704 - numbers


def icon(name: str, css_class: str = "") -> Markup:
    """Return a symbol of `icons.html`. The text beside it has its meaning."""
    return Markup('<svg class="{}" aria-hidden="true"><use href="#i-{}"/></svg>').format(f"i {css_class}".strip(), name)
