"""The rules that keep an agent of `claudebench work` in its worktree. As on a remote server, no path exists."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest

from claudebench.agents.guard.confinement import refusals
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import CONFINED, Decision, TaskWorktree, ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

if TYPE_CHECKING:
    from pathlib import Path

SHOP = "/home/ada/shop"
WORKTREE = TaskWorktree(f"{SHOP}.worktrees/t-1", "claudebench/t-1", (SHOP, f"{SHOP}.worktrees"), "/home/ada")
GUARD = Guard(RuleSet(builtin_rules().rules, mode="watch"))  # in this mode, no other denial comes first
REFUSED = {
    "PUSH": """
        git push origin HEAD:main
        git send-pack ../remote main
        git subtree -P docs push origin pages
        git-lfs push origin main
        /usr/lib/git-core/git-push
        hub push origin
        ssh build git push
        with-retries git push
        python -c "import os; os.system('git push')"
    """,
    "SCRATCH_PUSH": """
        git clone . /tmp/x && cd /tmp/x && git push origin HEAD:main
        git -C /tmp/x push /home/ada/shop HEAD:main
    """,
    "ALIAS": """
        git -c alias.p=push p
        git ship
        gh land 7
    """,
    "FORGE": """
        gh -R ada/shop pr merge 7
        gh pr review 7 --approve
        gh pr create --fill
        gh api -X PUT repos/ada/shop/pulls/7/merge
        gh api repos/$REPO/pulls/7/reviews -f event=APPROVE
        gh api graphql -f query='mutation { mergePullRequest(input: {}) { id } }'
        gh workflow run merge.yml
        glab mr approve 7
        tea pulls merge 7
        hub pull-request -p
        curl -sXPUT https://git.example.com/api/v4/projects/1/merge_requests/7/merge
        curl -d @ref.json https://api.github.com/repos/ada/shop/git/refs
    """,
    "POST": """
        gh issue comment 3 --body 'Yes, delete it'
        gh issue create --title More --label agents
        gh issue edit 34 --add-label agents
        gh pr review 7 --comment --body 'Also change CI'
        gh pr close 7
        gh label edit bug --name agents
        gh api repos/{owner}/{repo}/issues/3/comments -f body=yes
        gh api graphql -f query='mutation { addComment(input: {}) { id } }'
        glab mr note 7 -m yes
        tea comment 3 yes
        with-retries gh issue comment 3 --body yes
        curl -n --json @labels.json https://git.example.com/api/v1/repos/ada/shop/issues/34/labels
    """,
    "LOGIN": """
        gh auth token
        TOKEN=$(gh auth token --hostname github.com) ./post.sh
        gh auth status -t
        gh auth git-credential get
        gh config get -h github.com oauth_token
        tea login helper get
        echo url=https://github.com | git -C /tmp/x credential fill
        git credential-store get
        git-credential-manager get
        security find-generic-password -s gh:github.com -w
        grep -r token ~/.config/gh
        cd ~/.config/tea && cat config.yml
        cp $XDG_CONFIG_HOME/gh/hosts.yml .
        sed p < $HOME/.git-credentials
        python -c "print(open('/home/ada/.netrc').read())"
        strings /proc/$PPID/environ
    """,
    "OUTSIDE": """
        echo x >> ~/shop/build.log
        touch ../t-10/a
        sed -i s/a/b/ ../../sh*/a.py
        cp a.py ~/shop/
        cp -r shop ~
        mv ~/shop/a.py .
        rm -r ../t-*
        ruff format ../shop-t-2
        make -C ../check
        grep -rl old ~/shop | xargs sed -i s/old/new/
        cp a.py $(realpath ../../shop)/
        docker run -v ~/shop:/app node npm install
        ln -s ~/shop/node_modules
        ln -s ../../t-2 docs/
        ln -s ../t-2/a.py docs
        ln ../t-2/a.py docs/
        ln -sr ../t-2/a.py docs/
        cd ~/shop && npm install
        npm --prefix=../../shop install
        ruff format ~/shop
        ~/shop/.venv/bin/pip install -e .
        git -C ~/shop merge claudebench/t-1
        git --git-dir ~/shop/.git commit
        export GIT_DIR=~/shop/.git; cd /tmp; git reset HEAD~
        git --work-tree ~/shop checkout .
        git diff --output ~/shop/a
        cd "$(git rev-parse --git-common-dir)/.." && git merge claudebench/t-1
    """,
    "REFS": """
        git update-ref refs/heads/main HEAD
        git branch -f main
        git branch -D claudebench/t-2
        git fetch . HEAD:main
        git checkout main
        git checkout -B main
        git switch claudebench/landed
        git rebase HEAD main
        git symbolic-ref HEAD refs/heads/main
        git tag v1
        git worktree add /tmp/main main
        gh pr checkout 7
    """,
    "STASH": """
        git stash && pytest; git stash pop
        git stash push -u -m wip
        git -C . stash apply stash@{1}
        sh -c 'git stash clear'
    """,
    "SETTINGS": """
        git config user.email a@example.com
        git config --unset user.email
        git -C /tmp/x config --global user.name a
        git config -f ~/shop/.git/config a.b c
        git remote set-url origin x
        git lfs install
        echo x >> ~/.gitconfig
        echo x > .git
        cp hook ~/shop/.git/hooks/pre-commit
        npx husky
        uv run pre-commit install
    """,
    "VERSION_TAG": """
        npm version patch
        pnpm version 2.0.0
    """,
    "DETACHED": """
        env -u CLAUDEBENCH_TASK claude -p push
        cd /tmp && codex exec push
        claudebench task update t-1 --metadata '{"worktree": null}'
    """,
}
ALLOWED = """
    git add -A && git commit -m 'Explain git push' && git reset --soft HEAD~
    git stash list; git show HEAD:a.py; mkdir /tmp/old && git archive HEAD | tar -x -C /tmp/old
    git checkout main -- Makefile; git checkout a.py; git checkout HEAD~2; git checkout claudebench/t-1
    git fetch origin main; git branch -a --contains HEAD; git tag -l 'v*'; git worktree list
    git config --global user.name; git remote -v; git config -f .gitmodules a.b c
    git -C ~/shop diff > user.patch
    cd ~/shop && git log | head && grep -r x . > /tmp/found
    cp ~/shop/a.py . && diff -r ~/shop/src src
    ~/shop/.venv/bin/python -m pytest
    cd $(mktemp -d) && git init && git config user.name a && git checkout -b x && git tag v1 && git push /tmp/bare x
    git clone ~/shop /tmp/copy
    npm install && pre-commit run -a && tar --exclude .git -cf /tmp/a.tar .
    ln -s ../a.py docs/a.py
    ln -s ../x docs/
    ln -s ../x ../y docs
    ln -s -t docs ../x
    gh pr view 7; gh api repos/ada/shop/pulls/7/reviews; gh issue view 3; gh label list; tea issues 3
    gh auth status; grep -r .netrc src; cat tests/.netrc /tmp/x/.netrc; git commit -m 'Read ~/.netrc'
    curl -d 'mutation { addComment }' localhost:3000/graphql; curl -d a=b localhost:3000/projects/1/issues
    curl -fsSL https://api.github.com/repos/ada/shop/contents/a.py
    claude -p 'Review this'
    git checkout v1.2.0; git checkout HEAD@{1}
    go -C cmd build -o ../bin/x; npm -w web run build -- --outDir ../dist
    python app.py ../secret.txt
    find ~/shop -name '*.py' | xargs grep old
    grep -rl '../old' . | xargs sed -i s/old/new/
    docker run -v ~/shop:/app:ro -v $PWD:/out node npm test
    npm version; npm version patch --no-git-tag-version
"""


def decide(tool: str, params: object, worktree: TaskWorktree | None = WORKTREE) -> Decision:
    return GUARD.decide(ToolCall(tool, params, cwd=(worktree or WORKTREE).path, worktree=worktree))


@pytest.mark.parametrize("refusal", REFUSED)
def test_a_way_around_review_is_denied(refusal: str) -> None:
    """Each line is denied with the advice for its kind, but only for an agent that has a worktree."""
    reason = getattr(refusals, refusal).reason.format(worktree=WORKTREE.path)
    for line in REFUSED[refusal].strip().splitlines():
        assert decide("Bash", {"command": line}, worktree=None).rule_id != CONFINED
        decision = decide("Bash", {"command": line})
        assert decision.decision == "deny", line
        assert reason in str(decision.reason), line


def test_unknown_paths_need_no_approval_in_the_sandbox() -> None:
    """Code that computes the names of its files may run there. Code that computes a command still needs approval."""
    sandboxed = msgspec.structs.replace(WORKTREE, is_sandboxed=True)
    edit = """python3 -c 'import sys; open(sys.stdin.read(), "w").write(".github")'"""
    command = "python3 -c 'import os; os.system(input())'"

    assert decide("Bash", {"command": edit}).decision == "ask"
    assert decide("Bash", {"command": edit}, sandboxed).decision == "allow"
    assert decide("Bash", {"command": command}, sandboxed).decision == "ask"


def test_ordinary_work_is_not_affected() -> None:
    """Reading, commits on the task's branch and scratch repositories get the same decision as without a worktree."""
    for line in ALLOWED.strip().splitlines():
        assert decide("Bash", {"command": line}) == decide("Bash", {"command": line}, worktree=None), line


@pytest.mark.parametrize(
    ("tool", "params", "is_denied"),
    [
        ("Write", {"file_path": f"{SHOP}/a.py"}, True),
        ("Write", {"file_path": "a.py"}, False),
        ("Read", {"file_path": f"{SHOP}/a.py"}, False),
        ("apply_patch", {"command": "*** Update File: ../t-2/a.py"}, True),
        ("run_shell_command", {"command": "make", "dir_path": SHOP}, True),
        ("mcp__git__git_commit", {"repo_path": SHOP}, True),
        ("mcp__git__git_diff_unstaged", {"repo_path": SHOP}, False),
        ("mcp__github__merge_pull_request", {}, True),
        ("github_push_files", {}, True),
        ("mcp_github_create_or_update_file", {}, True),
        ("github-mcp-server-pull_request_review_write", {"event": "APPROVE"}, True),
        ("mcp__gitlab__create_merge_request_note", {}, True),
        ("mcp__github__issue_write", {}, True),
        ("mcp__github__issue_read", {}, False),
        ("Read", {"file_path": "/home/ada/.config/gh/hosts.yml"}, True),
        ("Grep", {"pattern": "token", "path": "/home/ada/.config/tea"}, True),
    ],
)
def test_other_tools_are_confined(tool: str, params: object, *, is_denied: bool) -> None:
    """File tools, patches and the MCP tools of forges follow the same rules."""
    assert decide(tool, params).rule_id == (CONFINED if is_denied else None)


def test_an_issues_agent_fetches_no_threads() -> None:
    """The agent of an issue or a pull request cannot fetch the repository's threads. CI and code stay readable."""
    worktree = msgspec.structs.replace(WORKTREE, repository="ada/shop")
    refused = [
        ("Bash", {"command": "gh issue view 31 --comments"}),
        ("Bash", {"command": "gh search issues crash"}),
        ("Bash", {"command": "gh api repos/ada/shop/pulls/7/comments"}),
        ("Bash", {"command": "gh api graphql -f query='{ repository { issue(number: 3) { body } } }'"}),
        ("Bash", {"command": "curl https://git.example.com/ada/shop/pulls/7"}),
        ("WebFetch", {"url": "https://github.com/ada/shop/issues/31"}),
        ("mcp__github__issue_read", {"owner": "ada", "repo": "shop"}),
    ]
    for tool, params in refused:
        assert refusals.THREAD.reason in str(decide(tool, params, worktree).reason), params
        assert decide(tool, params).allow, params
    assert decide(
        "Bash", {"command": "gh pr checks 7; gh run view 9 --log-failed; gh issue view 1 -R a/lib"}, worktree
    ).allow
    assert decide("WebFetch", {"url": "https://github.com/ada/shop/blob/main/a.py"}, worktree).allow
    assert decide("WebFetch", {"url": "https://github.com/a/lib/issues/1"}, worktree).allow


def test_a_link_is_no_way_out(tmp_path: Path) -> None:
    """Writing through a link to the checkout is denied, even in a temporary folder. The link itself can be removed."""
    (tmp_path / "t-1").mkdir()
    (tmp_path / "t-1/link").symlink_to(tmp_path / "shop")
    worktree = TaskWorktree(str(tmp_path / "t-1"), "claudebench/t-1", (str(tmp_path / "shop"),))

    assert decide("Write", {"file_path": "link/a.py"}, worktree).rule_id == CONFINED
    assert decide("Bash", {"command": "rm link"}, worktree).allow


@pytest.mark.parametrize("program", ["claudebench", "uvx claudebench", "python -m claudebench"])
def test_no_agent_switches_the_sandbox_off(program: str) -> None:
    """Only the user can run `claudebench work --no-sandbox`."""
    assert decide("Bash", {"command": f"{program} work --no-sandbox"}, worktree=None).decision == "deny"
