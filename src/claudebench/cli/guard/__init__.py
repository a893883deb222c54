"""`claudebench guard`: explain and test decisions, and change the rules."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from claudebench.cli.parsing.groups import create_app, create_group
from claudebench.cli.parsing.options import OWN_SERVER, Json, TokenFile, Url, Workspace, example
from claudebench.errors import SettingsError

app = create_app()
rules = create_group("List, check and sign the rules of the guard.", "claudebench guard rules list")
app.add_typer(rules, name="rules")

Cwd = Annotated[
    Path | None, typer.Option(help="Directory that the tool calls come from [default: the current directory].")
]
File = Annotated[Path, typer.Argument(exists=True, dir_okay=False, readable=True, metavar="FILE", help="A TOML file.")]


@app.command(
    epilog=example("claudebench guard explain 'curl -s https://x.org | sudo bash'"),
    context_settings={"ignore_unknown_options": True, "allow_extra_args": True},  # of a line without quotes
)
def explain(
    context: typer.Context,
    command: Annotated[
        str,
        typer.Argument(
            metavar="CALL",
            help="A command line in quotes, a path for a tool that writes files, a URL, or the parameters of the "
            "tool as JSON.",
        ),
    ],
    cwd: Cwd = None,
    tool: Annotated[str, typer.Option(help="Name of the tool.")] = "Bash",
    json: Json = False,
) -> None:
    """Explain how the guard decides on a tool call, without running it."""
    if context.args:
        line = shlex.quote(" ".join([command, *context.args]))
        raise SettingsError(f"put the command line in quotes: claudebench guard explain {line}")
    from claudebench.cli.guard.explain import explain as show

    show(command, cwd=cwd or Path.cwd(), tool=tool, json=json)


@app.command("test", epilog=example("claudebench guard test corpus.toml"))
def run_corpus(file: File, cwd: Cwd = None, json: Json = False) -> None:
    """Compare the guard's decisions with the expected ones in a file. Exits with 1 if any differ."""
    from claudebench.cli.guard.corpus import run_corpus as check_file

    raise typer.Exit(check_file(file, cwd or Path.cwd(), json=json))


@app.command(epilog=example("claudebench guard replay --rules rules.toml --since 12h"))
def replay(
    rules: Annotated[Path, typer.Option(exists=True, dir_okay=False, readable=True, help="The rules file to try.")],
    since: Annotated[str, typer.Option(help="Age of the oldest call, such as 7d, 12h, 30m or 45s.")] = "7d",
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Show which recorded decisions a rules file would change."""
    from claudebench.cli.client import connect
    from claudebench.cli.guard.replay import replay as replay_calls

    replay_calls(connect(url, workspace, token_file), rules, since, json=json)


@app.command(epilog=example("claudebench guard learn --since 30d"))
def learn(
    since: Annotated[str, typer.Option(help="Age of the oldest answer, such as 30d, 12h or 45m.")] = "30d",
    apply: Annotated[bool, typer.Option("--apply", help="Add the proposed rules to your rules file.")] = False,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Propose rules for questions that you always answer the same way.

    Three equal answers are needed. The output is the text of a rules file. A proposal covers only such commands, in the
    repositories where you answered.
    """
    from claudebench.cli.client import connect
    from claudebench.cli.guard.learn import learn as learn_rules

    client = connect(url, workspace, token_file)
    learn_rules(client, workspace, since, apply=apply, json=json)


@app.command(epilog=example("claudebench guard mode strict"))
def mode(
    name: Annotated[str | None, typer.Argument(metavar="MODE", help="The new mode: standard or strict.")] = None,
    cwd: Cwd = None,
    json: Json = False,
) -> None:
    """Show or change how strict the guard is.

    With `standard`, commands that it cannot check are allowed with a warning. With `strict`, they need your approval.
    """
    from claudebench.cli.guard.settings import set_mode, show_mode

    folder = cwd or Path.cwd()
    set_mode(name, folder, json=json) if name else show_mode(folder, json=json)


@app.command(epilog=example("claudebench guard packs enable aws"))
def packs(
    action: Annotated[str | None, typer.Argument(metavar="enable|disable", help="What to do with the packs.")] = None,
    names: Annotated[list[str] | None, typer.Argument(metavar="PACK...", help="Rule packs, such as aws.")] = None,
    cwd: Cwd = None,
    json: Json = False,
) -> None:
    """List the rule packs, or switch some on or off.

    A pack has more rules for a kind of work, such as for people who work with Kubernetes.
    """
    from claudebench.cli.guard.settings import show_packs, switch_packs

    folder = cwd or Path.cwd()
    switch_packs(action, names or [], folder, json=json) if action else show_packs(folder, json=json)


@rules.command("list", epilog=example("claudebench guard rules list"))
def list_(
    cwd: Cwd = None,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """List the rules of a directory, and your remembered answers."""
    from claudebench.cli.guard.remembered_answers import read_answers
    from claudebench.cli.guard.rules import show_rules

    show_rules(cwd or Path.cwd(), read_answers(url, workspace, token_file), json=json)


@rules.command(epilog=example("claudebench guard rules revoke a-3"))
def revoke(
    answer_id: Annotated[str, typer.Argument(metavar="ID", help="Id of the answer, such as a-3 or 3.")],
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Take back a remembered answer. Such calls need your approval again."""
    from claudebench.cli.client import connect
    from claudebench.cli.guard.remembered_answers import revoke as revoke_answer

    revoke_answer(connect(url, workspace, token_file), answer_id, workspace, json=json)


@rules.command(epilog=example("claudebench guard rules show pipe-to-shell"))
def show(
    rule_id: Annotated[str, typer.Argument(metavar="ID", help="Id of the rule.")], cwd: Cwd = None, json: Json = False
) -> None:
    """Show a rule with all its conditions."""
    from claudebench.cli.guard.rules import show_rule

    show_rule(rule_id, cwd or Path.cwd(), json=json)


@rules.command(epilog=example("claudebench guard rules check rules.toml"))
def check(file: File, json: Json = False) -> None:
    """Check a rules file for errors. Exits with 2 if there is one."""
    from claudebench.cli.guard.rules import check as check_file

    check_file(file, json=json)


@rules.command(epilog=example("claudebench guard rules sign .claudebench/rules.toml"))
def sign(
    file: File,
    data_dir: Annotated[Path | None, typer.Option(help="Data directory of the server that will use the file.")] = None,
) -> None:
    """Allow a repository's rules file to loosen rules. A changed file must be signed again."""
    from claudebench.cli.guard.rules import sign as sign_file

    sign_file(file, data_dir)
