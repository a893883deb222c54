"""The sentences that an agent reads if other agents are changing the same files.

A file's holder is the session that has leased it. Checkouts and absolute paths have the form `HOST:/path`. Outside a
repository, the checkout is only `HOST:`. `comment_task` is the tool with which agents send each other messages.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from claudebench.agents.domains.sessions.model import read_text_start
from claudebench.base.identity import IN_WORKSPACE
from claudebench.errors import join_names, quote_name, quote_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.agents.domains.leases.store import AuthoredFile, Deadlock, HeldFile

TITLE_MAX = 60  # characters of a task
NAMED_MAX = 3  # files or authors
WAIT = "If nothing else is left to do, end your turn without giving up a task. You get a message when the file is free."
GIVE_BACK = "If nothing else is left to do, call finish_task with given_back."


def describe_unchecked(others: Sequence[str]) -> str:
    """Return the denial while the store does not reply, though other agents were active here just before."""
    verb = "were" if len(others) > 1 else "was"
    return (
        f"{join_names(others)} {verb} working in this checkout just now, and ClaudeBench cannot check at the moment "
        "whether your call would change the same files. Repeat it in a few seconds."
    )


def describe_denial(held: Sequence[HeldFile], session: str, times: int, *, is_named: bool, last_resort: str) -> str:
    """Return why a session must not change files, and what it can do instead.

    Args:
        held: the files that others have.
        session: the session that was denied.
        times: how often. Models repeat a call if they read the same answer again.
        is_named: whether the call names the first file, and not only its directory or a glob.
        last_resort: `WAIT`, or `GIVE_BACK` for an agent that cannot wait.
    """
    first = held[0]
    holder = first.holder
    path = quote_name(first.location.path)
    more = len(held) - 1
    files = path
    if more:
        files += f" and {more} other file{'s' if more > 1 else ''} of this call"
    if not is_named:
        again = f" This is denial {times} for the same reason." if times > 1 else ""
        return (
            f"This call also concerns {files}, which {holder} is changing{_purpose(first)}. "
            f"Name your own files instead of a directory or a pattern.{again}"
        )
    if times == 1:
        return f"{holder} is changing {files}{_purpose(first)}. {_alternatives(first, session, last_resort)}"
    name = " ".join(first.location.absolute.partition(":")[2].splitlines())
    release = f"Only the user can free the file earlier: claudebench agent lease release {shlex.quote(name)}"
    if times == 2:  # noqa: PLR2004 - the second time
        return (
            f"{holder} is still changing {files}, and repeating the call does not help. The file becomes free when "
            f"{holder} {'finishes its task' if first.task else 'ends its turn'}, hands the file over, or makes no call "
            f"for 10 minutes. Until then, do the parts of your work that do not need it. {release}"
        )
    return (
        f"Denied {times} times: {path} belongs to {holder} for now. Do not try it again, and do not change the file in "
        f"another way. If nothing else is left to do, tell the user that your work waits for {holder}. {release}"
    )


def _alternatives(held: HeldFile, session: str, last_resort: str) -> str:
    """Advise a denied session: do other work, ask the holder for the file, or use a worktree of its own."""
    checkout = held.location.checkout.rpartition("/")[2]
    branch = session.replace("/", "-")
    folder = quote_name(f"../{checkout}-{branch}")
    worktree = (
        f"Or change the file in a worktree of your own: git worktree add {folder} -b {branch}. "
        if checkout and not checkout.endswith(":")
        else ""
    )
    advice = "Do the parts of your work that do not need it."
    if _is_foreign(held):
        return f"{advice} {worktree}".rstrip()
    request = f'To ask {held.holder} to hand the file over, call comment_task with to: "{held.holder}".'
    return f"{advice} {request} {worktree}{last_resort}"


def describe_deadlock(deadlock: Deadlock, session: str, denied: HeldFile | None = None, last_resort: str = WAIT) -> str:
    """Return instructions for a session in a deadlock. All its sessions read that the same one must give way.

    `deadlock` is a cycle of at least two (session, file that it holds). Each session waits for the next one's file, and
    the last for the first one's. The first began to wait last, so it gives way. `denied` is the file just refused.
    """
    giver, file = deadlock[0]
    _, awaited_file = deadlock[1]
    receiver, _ = deadlock[-1]
    path = quote_name(file.path)
    awaited = quote_name(awaited_file.path)
    start = f"{denied.holder} is changing {quote_name(denied.location.path)}{_purpose(denied)}. " if denied else ""
    start += f"{join_names(['You', *(name for name, _ in deadlock if name != session)])} wait for each other's files."
    if session != giver:
        return f"{start} {giver} is asked to hand {path} over to {receiver}, so keep yours. {last_resort}"
    to = "" if IN_WORKSPACE in receiver else f'to: "{receiver}", '  # no message reaches another workspace
    absolute_path = quote_text(file.absolute.partition(":")[2])
    return (
        f"{start} You began to wait last, so you give way: call comment_task now with {to}handOver: "
        f"{absolute_path} and a text on the state of your changes. They stay in the file. "
        f"Then leave {path} alone until you get {awaited}. {last_resort}"
    )


def describe_discarded(files: Sequence[AuthoredFile]) -> str:
    """Return the question about a call that discards the changes of others."""
    authors = _name_some(file.author for file in files)
    paths = _name_some(quote_name(file.location.path) for file in files)
    return f"this discards uncommitted changes that {authors} made to {paths}"


def _name_some(names: Iterable[str]) -> str:
    """Join the first `NAMED_MAX` distinct names for a sentence, followed by the number of the others."""
    unique = sorted(set(names))
    return join_names([*unique[:NAMED_MAX], f"{len(unique) - NAMED_MAX} more"] if unique[NAMED_MAX:] else unique)


def describe_other_checkout(held: HeldFile) -> str:
    """Return a warning about a file that another agent is changing in another checkout."""
    path = quote_name(held.location.path)
    directory = quote_name(held.location.checkout.partition(":")[2])
    note = "" if _is_foreign(held) else f', or call comment_task with to: "{held.holder}" to agree on it'
    return (
        f"{held.holder} is changing {path} too, in {directory}{_purpose(held)}. The two versions will "
        f"have to be merged: keep your change small{note}."
    )


def describe_limit(unleased: int) -> str:
    """Return the warning that `unleased` files got no lease, because a limit on leases was reached."""
    return (
        f"{unleased} file{'s' if unleased > 1 else ''} of this call can be changed by other agents at the same time: "
        "this session has 1,000 files, or all sessions 20,000, which is the limit. Finish your task to release them."
    )


def _is_foreign(held: HeldFile) -> bool:
    """Whether the holder is in another workspace, where `comment_task` does not reach it."""
    return IN_WORKSPACE in held.holder


def _purpose(held: HeldFile) -> str:
    """Return the holder's task as a phrase such as ` for t-7 ("Fix the login")`, or '' if it has none."""
    if not held.task:
        return ""
    title = " ".join(read_text_start(held.task_text).split())
    return f" for t-{held.task} ({quote_text(title if len(title) <= TITLE_MAX else title[: TITLE_MAX - 1] + '…')})"
