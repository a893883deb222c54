"""Recognises calls that push, merge, approve or change a repository on a forge, such as GitHub or GitLab.

Reading, issues and comments are left to the other rules.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.guard.confinement import refusals
from claudebench.guard.facts.argv import arguments_of
from claudebench.guard.facts.tools import words_in_tool_name

if TYPE_CHECKING:
    from claudebench.guard.model import ToolCall
    from claudebench.guard.rules.rule import Rule
    from claudebench.shell import ShellCommand

_CLIENTS = frozenset({"gh", "glab", "tea", "hub"})
_HTTP_CLIENTS = frozenset({"curl", "wget", "http", "https", "xh", "xhs"})
# The subcommands of gh and glab. Any other is an alias or an extension.
_BUILT_IN = frozenset({
    "", "alias", "api", "attestation", "auth", "browse", "cache", "changelog", "ci", "codespace", "completion",
    "config", "extension", "gist", "gpg-key", "help", "incident", "issue", "job", "label", "milestone", "mr", "org",
    "pipeline", "pr", "project", "release", "repo", "ruleset", "run", "schedule", "search", "secret", "snippet",
    "ssh-key", "status", "user", "variable", "version", "workflow",
})  # fmt: skip
# These patterns match the operands, each followed by a space. Creating a pull request can push its branch.
_CHANGES = re.compile(
    r"(pr|mr|pulls?) (create|new|c|for|merge|m|accept|approve|lgtm|a|rebase|update-branch|revert|clean) "
    r"|repos? (create|new|fork|sync|edit|update|rename|delete|archive|mirror|transfer) "
    r"|releases? (create|new|delete) |workflow run |(pull-request|sync|fork|create) "
)
_CHECKS_OUT = re.compile(r"((pr|mr|pulls?) )?co |(pr|mr|pulls?) checkout |issue develop ")
_SETS_UP = re.compile(r"auth setup-git |repo set-default |alias (set|import) ")
_OTHER_PUSHES = {
    "az": re.compile(r"repos (pr (create|update|set-vote)|ref (create|delete)) "),
    "aws": re.compile(r"codecommit (merge-|put-file|create-commit|update-pull-request-approval)"),
    "gt": re.compile(r"(\w+ )?(submit|s|ss|merge) "),
    "jj": re.compile(r"git push "),
    "sl": re.compile(r"(push|pr submit) "),
}
_ENDPOINT = re.compile(
    r"\b(pulls|merge_requests|pull-?requests)/[^/]{1,99}/(merge|reviews|approve|rebase|update-branch)\b"
    r"|\brepos/([^/]{1,200}/){1,2}(merges|merge-upstream|git|contents|branches|tags|releases|statuses|rulesets|hooks)\b"
    r"|/repository/(commits|files|branches|tags)\b|/protected_branches\b|/git-receive-pack\b"
    r"|\brepositories/([^/]{1,200}/){2}(src|refs)\b|\brepos/[^/]{1,200}/[^/]{1,200}$"
)
_MUTATION = re.compile(
    r"\b((merge|enqueue)PullRequest|enablePullRequestAutoMerge|(add|submit)PullRequestReview|updatePullRequestBranch"
    r"|mergeBranch|createCommitOnBranch|(create|update|delete)Refs?|mergeRequestAccept|commitCreate)\b"
)
_METHOD = re.compile(r"(?:-[a-zA-Z]*X|--request=|--method=)?((?i:GET|HEAD|POST|PUT|PATCH|DELETE))")
_API_BODY = re.compile(r"-[fF]|--(field|raw-field|input)")
_HTTP_BODY = re.compile(r"-[a-zA-Z]*[dFT]|--(data|json|form|upload-file|post-|body-)|\w+:?=(?!=)")

# These patterns match a tool's name in snake case.
_FORGE_TOOL = re.compile(r"git|forge|bitbucket|devops|pull_?request|merge_request|_(gh|pr|mr|repo)_|push_files")
_READING_TOOL = re.compile(r"_(get|list|read|search|view|show)_")
_CHANGING_TOOL = re.compile(
    r"_(push|approve|accept|vote|automerge)_|_merge_(?!request|base)|_update_pull_request_branch_"
    r"|_(create|update|delete)_(files?|branch|ref|tag|release|commit|repo|repository)_(?!comment)"
)


def check_forge_command(command: ShellCommand) -> Rule | None:
    """Return the rule that refuses a command of a forge's client or an HTTP client, if any."""
    program = command.program
    if program in _HTTP_CLIENTS:
        return refusals.FORGE if _is_changing_request(command, _HTTP_BODY) else None
    if program in _OTHER_PUSHES:
        phrase = " ".join((*arguments_of(program, command.words).operands, ""))
        return refusals.FORGE if _OTHER_PUSHES[program].match(phrase) else None
    return _check_client(command) if program in _CLIENTS else None


def _check_client(command: ShellCommand) -> Rule | None:
    arguments = arguments_of(command.program, command.words)
    if arguments.options and arguments.options <= {"-h", "--help"}:
        return None
    phrase = " ".join((*arguments.operands, ""))
    subcommand = phrase.partition(" ")[0]
    approves = phrase.startswith("pr review ") and not arguments.options.isdisjoint(("-a", "--approve"))
    if approves or _CHANGES.match(phrase) or (subcommand == "api" and _is_changing_request(command, _API_BODY)):
        return refusals.FORGE
    if _CHECKS_OUT.match(phrase):
        return refusals.REFS
    if _SETS_UP.match(phrase):
        return refusals.SETTINGS
    return refusals.ALIAS if command.program in ("gh", "glab") and subcommand not in _BUILT_IN else None


def _is_changing_request(command: ShellCommand, body_option: re.Pattern[str]) -> bool:
    """Whether a request writes to an endpoint for code or reviews. With a body, the default method is POST."""
    words = command.words[1:]
    if any(word.endswith("graphql") for word in words):
        return any(map(_MUTATION.search, (*words, command.stdin or "")))
    methods = {match[1].upper() for match in map(_METHOD.fullmatch, words) if match}
    writes = bool(methods - {"GET", "HEAD"}) if methods else any(map(body_option.match, words))
    return writes and any(_ENDPOINT.search(word) for word in words if " " not in word)


def is_changing_forge_tool(call: ToolCall) -> bool:
    """Whether a tool, such as `mcp__github__merge_pull_request`, pushes, merges or approves."""
    name = "_".join(("", *words_in_tool_name(call.tool), ""))
    if not _FORGE_TOOL.search(name) or _READING_TOOL.search(name):
        return False
    has_action = any(text.lower() in ("approve", "approved", "merge") for text in call.texts)
    return has_action or _CHANGING_TOOL.search(name) is not None
