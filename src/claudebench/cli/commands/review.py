"""`claudebench review`: shows the work of agents, and merges, rejects or drops it."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING

import click

from claudebench.cli.caller import require_user
from claudebench.cli.parsing.groups import GroupWithDefault
from claudebench.cli.parsing.options import example, json_option, with_client

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

REASON_BYTES_MAX = 4000

review = GroupWithDefault("review", default="show", epilog=example("claudebench review --web"))


def _parse_id(value: str) -> str:
    """Return a task id, or the start of a change id or commit id. `7` is short for `t-7`."""
    if re.fullmatch(r"t-[0-9]+|[0-9a-f]{7,64}", value):
        return value
    if value.isdigit():
        return f"t-{value}"
    raise click.BadParameter("use a task's id, such as t-7, or at least 7 characters of a change id or commit id")


@review.command(epilog=example("claudebench review t-3"))
@click.argument("id_", metavar="[ID]", required=False, type=_parse_id, help="Show this task, change or commit in full.")
@click.option("--diff", is_flag=True, help="Show each change that can be merged in full.")
@click.option("-i", "--interactive", is_flag=True, help="Step through the waiting changes, and decide on each.")
@click.option("--web", is_flag=True, help="Review in the browser, and carry out your decisions until Ctrl-C.")
@with_client
@json_option
def show(client: TerminalClient, id_: str | None, diff: bool, interactive: bool, web: bool, json: bool) -> None:
    """Show what has landed and what needs you. The word `show` can be left out."""
    from claudebench.cli.review.interactive import InteractiveReview
    from claudebench.cli.review.steps import open_review
    from claudebench.cli.review.web import review_in_browser

    if interactive or web:
        require_user()
    if sum([interactive, web, json]) > 1:
        raise click.UsageError("use only one of -i, --web and --json")
    if interactive and not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise click.UsageError("-i needs a terminal; to print the changes, use --diff")
    with open_review(client, json=json) as commands:
        if interactive:
            InteractiveReview(commands).step_through(id_)
        elif web:
            review_in_browser(commands, id_)
        else:
            commands.show(id_, with_diffs=diff)


class CommandAfterDashes(click.Command):
    """A command whose parameter `command` has all the words after `--`. Click would add them to the other arguments."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        rest = super().parse_args(ctx, args[:end])
        ctx.params["command"] = args[end + 1 :]
        return rest


@review.command("try", cls=CommandAfterDashes, epilog=example("claudebench review try t-2"))
@click.argument(
    "ids",
    metavar="[ID]... [-- COMMAND...]",
    nargs=-1,
    type=_parse_id,
    help="Try only these changes. COMMAND runs instead of the project's run command.",
)
@with_client
@json_option
def try_(client: TerminalClient, ids: tuple[str, ...], command: list[str], json: bool) -> int:
    """Run your application as a merge would leave it.

    It prepares a worktree, runs the setup, and starts the project's run command, or else a shell. The worktree is
    deleted afterwards. Edits that you have made there are saved on a branch.
    """
    from claudebench.cli.review.preview import TerminalPreview
    from claudebench.cli.review.steps import open_review

    require_user()
    with open_review(client, json=json) as commands:
        return TerminalPreview(commands, command, json=json).run(ids)


@review.command(epilog=example("claudebench review merge t-2 t-3"))
@click.argument("ids", metavar="[ID]...", nargs=-1, type=_parse_id, help="Merge only these tasks, changes or commits.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_client
@json_option
def merge(client: TerminalClient, ids: tuple[str, ...], yes: bool, json: bool) -> None:
    """Check landed changes, and merge them into your branch.

    It asks first if a change has a warning, if review has not shown it, or if another would be left out or evicted.
    """
    from claudebench.cli.review.steps import open_review

    require_user()
    with open_review(client, json=json) as commands:
        commands.merge(ids, yes=yes)


@review.command(epilog=example('claudebench review reject t-3 "Keep the old name as well"'))
@click.argument("id_", metavar="ID", type=_parse_id, help="Id of the task, such as t-7.")
@click.argument("reason", help="What is wrong. The agent reads it.")
@with_client
@json_option
def reject(client: TerminalClient, id_: str, reason: str, json: bool) -> None:
    """Send a change back to its agent. It is not merged until it is revised."""
    from claudebench.cli.review.steps import open_review

    if not reason.strip() or len(reason.encode(errors="replace")) > REASON_BYTES_MAX:
        raise click.BadParameter(f"write what is wrong, in at most {REASON_BYTES_MAX} bytes", param_hint="REASON")
    require_user()
    with open_review(client, json=json) as commands:
        commands.reject(id_, reason)


@review.command(epilog=example('claudebench review reword t-3 -m "Load the authors in one query"'))
@click.argument("id_", metavar="ID", type=_parse_id, help="Id of the task, such as t-7.")
@click.option("-m", "--message", metavar="TEXT", help="The whole new message. Without it, your editor opens.")
@with_client
@json_option
def reword(client: TerminalClient, id_: str, message: str | None, json: bool) -> None:
    """Edit the commit message of a landed change.

    No agent and no check runs. The project's commit-msg hook must accept the message.
    """
    from claudebench.cli.review.steps import open_review

    require_user()
    with open_review(client, json=json) as commands:
        commands.reword(id_, message)


@review.command(epilog=example("claudebench review drop t-4"))
@click.argument("id_", metavar="ID", type=_parse_id, help="Id of the task, change or commit.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_client
@json_option
def drop(client: TerminalClient, id_: str, yes: bool, json: bool) -> None:
    """Remove a change and cancel its task. The work is saved on a branch, and is never merged.

    It asks first if other changes or tasks need this one.
    """
    from claudebench.cli.review.steps import open_review

    require_user()
    with open_review(client, json=json) as commands:
        commands.drop(id_, yes=yes)


@review.command(epilog=example("claudebench review allow t-5"))
@click.argument("id_", metavar="ID", type=_parse_id, help="Id of the task, such as t-7.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_client
@json_option
def allow(client: TerminalClient, id_: str, yes: bool, json: bool) -> None:
    """Allow a stopped change, or an outsider's issue.

    It shows the secret, huge file, CI file or text, and asks first. Any other finding stops the change again.
    """
    from claudebench.cli.review.steps import open_review

    require_user()
    with open_review(client, json=json) as commands:
        commands.allow(id_, yes=yes)
