"""Recognises calls that push, merge, approve or change a repository on a forge, such as GitHub or GitLab.

It also recognises calls that write or read a thread, which is an issue or a pull request with its comments. The worker
trusts what the user's login has written there, and keeps strangers' text from agents.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.agents.guard.confinement import refusals
from claudebench.agents.guard.facts.argv import arguments_of
from claudebench.agents.guard.facts.tools import words_in_tool_name

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.base.shell import ShellCommand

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
_POSTS = re.compile(
    r"(issues?|i|pr|mr|pulls?|labels?) (?!$|(list|ls|view|show|status|diff|checks|\d+) )"
    r"|(comment|c) "  # of tea
)
_SHOWS_THREAD = re.compile(r"(issues?|i|pr|mr|pulls?) (?!checks )|search (issues|prs) |(status|notifications) ")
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
_THREAD_ENDPOINT = re.compile(
    r"\brepos/([^/]{1,200}/){1,2}(issues|pulls|labels|comments)\b"
    r"|(^/?|/api/v4/)projects/[^/]{1,200}/(issues|merge_requests|labels)\b|\bsearch/issues\b"
)
_THREAD_MUTATION = re.compile(r"\b(add|create|update|delete|remove|close|reopen)(Comment|Issue|Label|PullRequest|Note)")
_THREAD_QUERY = re.compile(r"\b(issue|pullRequest|mergeRequest|comments)")
_NAMED_REPOSITORY = re.compile(r"( -r | --repo[ =]|\brepos/|://)[\w.:-]{1,200}/[\w.-]")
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
_THREAD_TOOL = re.compile(r"_(issues?|comments?|notes?|reviews?|labels?|pull_requests?|merge_requests?)_")


def check_forge_command(command: ShellCommand) -> Rule | None:
    """Return the rule that refuses a command of a forge's client or an HTTP client, if any."""
    program = command.program
    if program in _HTTP_CLIENTS:
        return _check_request(command, _HTTP_BODY)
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
    if subcommand == "api":
        return _check_request(command, _API_BODY)
    approves = phrase.startswith("pr review ") and not arguments.options.isdisjoint(("-a", "--approve"))
    if approves or _CHANGES.match(phrase):
        return refusals.FORGE
    for pattern, rule in ((_CHECKS_OUT, refusals.REFS), (_SETS_UP, refusals.SETTINGS), (_POSTS, refusals.POST)):
        if pattern.match(phrase):
            return rule
    return refusals.ALIAS if command.program in ("gh", "glab") and subcommand not in _BUILT_IN else None


def _check_request(command: ShellCommand, body_option: re.Pattern[str]) -> Rule | None:
    """Refuse a request that writes code, reviews or threads. With a body, the default method is POST."""
    words = command.words[1:]
    if _is_graphql(command):
        return _check_graphql(command)
    methods = {match[1].upper() for match in map(_METHOD.fullmatch, words) if match}
    writes = bool(methods - {"GET", "HEAD"}) if methods else any(map(body_option.match, words))
    if not writes:
        return None
    addresses = [word for word in words if " " not in word]
    if any(map(_ENDPOINT.search, addresses)):
        return refusals.FORGE
    return refusals.POST if any(map(_THREAD_ENDPOINT.search, addresses)) else None


def _is_graphql(command: ShellCommand) -> bool:
    return any(word.endswith("graphql") for word in command.words[1:])


def _check_graphql(command: ShellCommand) -> Rule | None:
    texts = (*command.words, command.stdin or "")
    if any(map(_MUTATION.search, texts)):
        return refusals.FORGE
    # With curl, `addComment` is more likely a mutation of the project's own API.
    has_login = command.program in _CLIENTS
    return refusals.POST if has_login and any(map(_THREAD_MUTATION.search, texts)) else None


def check_forge_tool(call: ToolCall) -> Rule | None:
    """Return the rule that refuses a tool such as `mcp__github__merge_pull_request`, if any."""
    name = _snake_case_name(call)
    if not _FORGE_TOOL.search(name) or _READING_TOOL.search(name):
        return None
    has_action = any(text.lower() in ("approve", "approved", "merge") for text in call.texts)
    if has_action or _CHANGING_TOOL.search(name):
        return refusals.FORGE
    return refusals.POST if _THREAD_TOOL.search(name) else None


def command_reads_thread(command: ShellCommand, repository: str) -> bool:
    """Whether a command fetches the threads of a repository such as `acme/shop`, in whose checkout it runs."""
    if command.program in _HTTP_CLIENTS:
        return any(_has_thread_address(word, repository) for word in command.words)
    if command.program not in _CLIENTS:
        return False
    if _is_graphql(command):
        return any(map(_THREAD_QUERY.search, (*command.words, command.stdin or "")))
    line = " ".join(command.words).lower()
    named = _NAMED_REPOSITORY.search(line)
    if named and repository.lower() not in line:
        return False
    phrase = " ".join((*arguments_of(command.program, command.words).operands, ""))
    return bool(_SHOWS_THREAD.match(phrase) or _THREAD_ENDPOINT.search(line))


def tool_reads_thread(call: ToolCall, repository: str) -> bool:
    """Whether a forge's tool, or one that fetches web pages, returns a repository's threads."""
    name = _snake_case_name(call)
    if "fetch" in name or "_navigate_" in name:
        return any(_has_thread_address(text, repository) for text in call.texts)
    if not (_FORGE_TOOL.search(name) and _THREAD_TOOL.search(name)):
        return False
    short_name = repository.rpartition("/")[2].lower()  # the owner is usually another parameter
    return any(short_name in text.lower() for text in call.texts)


def _has_thread_address(text: str, repository: str) -> bool:
    return any(f"/{repository}/{section}".lower() in text.lower() for section in ("issues", "pull"))


def _snake_case_name(call: ToolCall) -> str:
    return "_".join(("", *words_in_tool_name(call.tool), ""))
