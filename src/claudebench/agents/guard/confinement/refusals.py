"""The rules that confine an agent to its worktree. Each reason ends with what the agent can do instead."""

from __future__ import annotations

from claudebench.agents.guard.model import CONFINED
from claudebench.agents.guard.rules.rule import Rule


def _refusal(reason: str) -> Rule:
    return Rule(id=CONFINED, severity="high", action="deny", reason=reason)


_FINISH = "Leave your change in your worktree and finish the task: ClaudeBench checks it, and the user reviews it."
PUSH = _refusal(f"a task's agent may not push. {_FINISH}")
SCRATCH_PUSH = _refusal(
    "a task's agent may not push to a remote. For an experiment, push to the path of another temporary repository."
)
FORGE = _refusal(f"a task's agent may not push, merge, approve or change the repository on its host. {_FINISH}")
POST = _refusal(
    "a task's agent may not write issues, comments, reviews or labels, because they would count as the user's. "
    "Put the text in your summary, or finish the task with a question."
)
THREAD = _refusal(
    "strangers can write in this repository's issues and pull requests, so a task's agent may not fetch them. "
    "Your task has what the project's members wrote; if something is missing, finish the task with a question."
)
LOGIN = _refusal(
    "a task's agent may not read the user's login for the repository's host. "
    "Continue without it, and name the step that needs it in your summary."
)
OUTSIDE = _refusal(
    "this can change the user's checkout or another worktree, which you may only read or copy from. "
    "Make the change in your own worktree, {worktree}."
)
REFS = _refusal(
    "this changes branches, tags or worktrees that you share with the user. Stay on your branch: "
    "use `git show REV:FILE` or `git restore --source REV FILE`, or experiment in a clone in a temporary folder."
)
STASH = _refusal(
    "all worktrees share one stash, which belongs to the user. To see the old code, use `git show HEAD:FILE`. "
    "To run it, copy it to a new temporary folder with `git archive HEAD | tar -x -C FOLDER`."
)
VERSION_TAG = _refusal("this creates a tag in the user's repository. Add `--no-git-tag-version`.")
SETTINGS = _refusal(
    "this changes git settings or hooks that you share with the user. "
    "Use `git -c NAME=VALUE` for one command, or name the step in your summary so that the user can do it."
)
ALIAS = _refusal("this unknown subcommand may be an alias that pushes. Write out the built-in command instead.")
DETACHED = _refusal(
    "this would separate an agent from its task. "
    "Start other agents in your worktree, and leave CLAUDEBENCH_TASK and the task's metadata as they are."
)
