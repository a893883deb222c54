"""The pages for browsers that cannot open the dashboard: they sign in, or state why it is not available."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.base.settings import LOOPBACK
from claudebench.errors import TimedOut, Unavailable
from claudebench.server.dashboard.formats import begin_sentence
from claudebench.server.transports.access_policy import host_name
from claudebench.server.transports.http import PROBLEM_HEADER, HttpResponse

if TYPE_CHECKING:
    from claudebench.server.access.browser_sessions import BrowserSession

RELOAD_AFTER_S = 2


def login_page(cookie_name: str, session: BrowserSession, *, is_https: bool) -> HttpResponse:
    """Set the cookie of a session, store its key, and continue to the home page.

    With `SameSite=Strict`, the link in a notice would arrive without the cookie. `Lax` adds it only to opening a page.
    """
    from claudebench.server.dashboard.rendering import render_plain  # noqa: PLC0415 - imports Jinja2 on first use

    page = render_plain(200, "You are signed in.", session_key=session.key)
    cookie = f"{cookie_name}={session.cookie}; Path=/; HttpOnly; SameSite=Lax; Max-Age={session.valid_s}"
    if is_https:
        cookie += "; Secure"
    return HttpResponse(page.status, page.body, (*page.headers, (b"set-cookie", cookie.encode())))


def refused_page(headers: dict[bytes, bytes], message: str = "Sign in to open this page.") -> HttpResponse:
    """Return the 401 page, which shows the command for signing in.

    `claudebench open` cannot start a browser on another machine, so such a browser gets a command that prints the link.
    """
    from claudebench.server.dashboard.rendering import render_plain  # noqa: PLC0415 - imports Jinja2 on first use

    host = headers[b"host"].decode("latin-1")
    if host_name(host) in LOOPBACK:
        return render_plain(401, f"{message} On the machine of the server, run:", command="claudebench open")
    scheme = "https" if headers.get(b"x-forwarded-proto") == b"https" else "http"
    return render_plain(
        401,
        f"{message} On a phone, scan the code of claudebench open --phone. Elsewhere, run this command where FILE "
        "contains a token of the server, and open the printed address here:",
        command=f"claudebench open --print --url {scheme}://{host} --token-file FILE",
    )


def error_page(message: str, problem: HttpResponse) -> HttpResponse:
    """Return the page for an error whose response for programs is `problem`.

    The page reloads by itself while the server is not available, such as while it starts or its store does not answer.
    """
    from claudebench.server.dashboard.rendering import render_plain  # noqa: PLC0415 - imports Jinja2 on first use

    text = f"{begin_sentence(message)}."
    if problem.status in {Unavailable.status, TimedOut.status}:
        page = render_plain(problem.status, text, "claudebench doctor", reload_after_s=RELOAD_AFTER_S)
    else:
        page = render_plain(problem.status, text)
    others = (header for header in problem.headers if header != PROBLEM_HEADER)
    return HttpResponse(page.status, page.body, (*page.headers, *others))
