"""What the guard reports about calls that concern other agents: changed files, and rules for shared checkouts."""

# ruff: noqa: E501 - the rules are a table, a line is a row
from __future__ import annotations

import subprocess
from os.path import relpath
from typing import TYPE_CHECKING

import pytest
from tests.support.git import create_repository

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.changed_files import FILES_MAX, GLOBS_MAX, ChangedFiles
from claudebench.agents.guard.model import SharedEffects, ToolCall
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

if TYPE_CHECKING:
    from pathlib import Path

GUARD = Guard(builtin_rules())
NOTHING = SharedEffects()
PATCH = "*** Begin Patch\n*** Update File: src/a.py\n@@\n-x\n+y\n*** Add File: new.py\n+z\n*** End Patch\n"

# the rule that applies to a git command if another agent works in the same checkout, and the commands
GIT: dict[str, tuple[str, ...]] = {
    "shared-branch": (
        "git switch main", "git switch -c fix/a", "git checkout main", "git checkout profile", "git checkout -b fix/a", "git checkout -",
        "git checkout --detach HEAD~3", "git checkout 2.x", "git symbolic-ref HEAD refs/heads/main", "gh pr checkout 7",
        "gh pr merge 7 --squash --delete-branch", "glab mr checkout 7",
    ),
    "shared-files": (
        "git reset --hard", "git reset --hard origin/main", "git reset --keep HEAD~1", "git reset --merge", "git clean -fd",
        "git clean -fdx", "git clean -fd .", "git checkout .", "git checkout -- .", "git checkout HEAD -- :/", "git restore .",
        "git restore --staged .", "git restore -s main :/", "git checkout -f", "git switch -f main", "git checkout-index -fa",
        "git rm -r --cached .", "git stash", "git stash -u", "git stash push -m wip", "git stash push --all", "git stash save wip",
        "git read-tree -um HEAD", "git submodule update --init", "git submodule deinit --all", "git sparse-checkout set src",
        "git sparse-checkout disable",
    ),
    "shared-history": (
        "git rebase main", "git rebase -i HEAD~3", "git rebase --continue", "git rebase --abort", "git merge fix/a",
        "git merge --abort", "git pull", "git pull --rebase origin main", "git cherry-pick 1a2b3c4", "git revert HEAD",
        "git am fix.patch", "git bisect start", "git bisect reset", "git reset", "git reset HEAD~1", "git reset --soft HEAD~1",
        "git commit --amend --no-edit", "git subtree pull --prefix lib x main", "git lfs migrate import",
    ),
    "shared-stash": (
        "git stash pop", "git stash pop stash@{2}", "git stash apply", "git stash drop", "git stash clear",
    ),
    "shared-worktree": ("git worktree remove ../b", "git worktree remove --force ../b"),
    "shared-refs": (
        "git branch -D fix/a", "git branch -f main HEAD", "git branch -m new", "git branch -M main", "git tag -d v1",
        "git tag -f v1", "git update-ref refs/heads/main HEAD~1", "git remote remove origin", "git gc --prune=now", "git prune",
        "git reflog expire --expire=now --all",
    ),
    "shared-index": (
        "git commit -am x", "git add -A && git commit -m x",
        "git commit -m x", "git commit", "git commit -F message.txt", "git commit -sm x"),
    "shared-unknown": ("git co main", "git town sync", "git undo"),
    "": (
        "git status", "git log -p -- src", "git diff HEAD~1", "git show HEAD:a.py", "git fetch --prune", "git push",
        "git stash list", "git stash show -p", "git branch", "git branch fix/a", "git branch -d fix/a", "git tag v1",
        "git add a.py src/b.py", "git commit -m x -- a.py", "git commit a.py -m x", "git checkout -- a.py", "git checkout a.py",
        "git checkout HEAD~1 src/a.py", "git checkout Makefile", "git restore a.py", "git reset a.py", "git reset HEAD -- a.py", "git reset -p", "git clean -n",
        "git clean -nfd", "git worktree add ../b -b fix/a", "git worktree list", "git bisect log", "git symbolic-ref HEAD",
        "git symbolic-ref --short HEAD", "git merge-base main HEAD", "git config user.name x", "git remote -v", "git --version",
        "git submodule status", "git sparse-checkout list", "git add -n .", "git lfs pull", "gh pr view 7", "gh pr merge 7",
        "ssh host git pull", "git ls-files", "git rev-parse --show-toplevel", "git blame a.py", "git apply --check fix.patch",
    ),
}  # fmt: skip

# a command line, and what it changes relative to the checkout: files, and globs after a "|"
CHANGES = {
    "echo x > a.py": "a.py",
    "echo x >> a.py 2>/dev/null": "a.py",
    "make > out.txt 2>&1": "out.txt",
    "make > out.log 2>&1": "",
    "cat > src/b.py <<'EOF'\nx\nEOF": "src/b.py",
    "make | tee -a out.txt": "out.txt",
    "sudo tee a.py < x": "a.py",
    "sed -i s/a/b/ a.py src/b.py": "a.py src/b.py",
    "sed -i.bak -e s/a/b/ -e s/c/d/ a.py": "a.py",
    "sed -i '' 's/a/b/' a.py": "a.py",
    "sed -ni '/x/p' a.py": "a.py",
    "for f in a b; do sed -i s/a/b/ $f.py; done": "a.py b.py",
    "perl -pi -e 's/a/b/' a.py": "a.py",
    "perl -0777 -i -pe 's/a/b/' a.py": "a.py",
    "awk -i inplace '{print $1}' a.py": "a.py",
    "python3 -c \"open('a.py', 'w').write('x')\"": "a.py",
    "cd src && echo x > b.py": "src/b.py",
    "bash -lc 'echo x > a.py'": "a.py",
    "truncate -s 0 a.py": "a.py",
    "dd if=/dev/zero of=disk.img count=1": "disk.img",
    "cp x y src": "src/x src/y",
    "cp -t src x": "src/x",
    "cp a.py c.py": "c.py",
    "cp -r ../src .": "| src",
    "mv a.py c.py": "a.py c.py",
    "mv src lib": "lib | src",
    "mv a.py src": "a.py src/a.py",
    "rm a.py": "a.py",
    "rm -rf src": "| src",
    "rm src/*.py": "| src/*.py",
    "rm -r 'src/[id]'": "| src/[id] src/[[]id]",
    "find src -delete": "| src",
    "find . -type f ! -name '*.md' -delete": "| .",
    "find . -name '*.py' -exec sed -i s/a/b/ {} +": "| **/*.py",
    "find . -name __pycache__ -exec rm -r {} +": "| **/__pycache__",
    "find src -name '*.py' -print": "",
    "find . -mtime +30 -delete": "",
    "rsync -a --delete /tmp/x/ src/": "| src",
    "rsync -a --delete src/ host:src/": "",
    "curl -so a.py https://example.com/a.py": "",
    "curl -s -o a.py https://example.com/a.py": "a.py",
    "wget -O - https://example.com/a.py": "",
    "jq . a.json | sponge a.json": "a.json",
    "git rm a.py": "a.py",
    "git mv a.py c.py": "a.py c.py",
    "git checkout a.py": "a.py",
    "git checkout HEAD~1 -- a.py src": "a.py | src",
    "git restore --source main a.py": "a.py",
    "git clean -fd build": "| build",
    "git stash push -m x a.py": "a.py",
    "git worktree remove src": "| src",
    "git add a.py 'src/*.py' src": "| src/*.py src",
    "cd src && git add .": "| src",
    "cd src && git add -A": "| .",
    "git stage -u": "| .",
    "git commit -qam x": "| .",
    "git add -n .": "",
    "git commit -m 'fix .' a.py": "",
    "git apply <<'EOF'\n--- a/a.py\n+++ b/a.py\n@@ -1 +1 @@\n-x\n+y\nEOF": "a.py",
    f"apply_patch <<'EOF'\n{PATCH}EOF": "src/a.py new.py",
    "ruff format a.py": "a.py",
    "npx prettier --config x --write a.py": "a.py",
    "cat a.py": "",
    "sed -n 1,5p a.py": "",
    "sed s/a/b/ a.py": "",
    "perl -ne print a.py": "",
    "ruff format .": "",
    "ruff check a.py": "",
    "black --check a.py": "",
    "prettier --check a.py": "",
    "git checkout main": "",
    "make > /dev/null 2>&1": "",
    'echo x > "$DIR/a.py"': "",
    'cp "$FILE" src': "",
    "docker exec web rm /app/a.py": "",
    "ssh host 'echo x > a.py'": "",
    "find . -name '*.pyc' -exec rm {} +": "| **/*.pyc",
    "echo a.py src/b.py | xargs rm": "a.py src/b.py",
    "xargs -n 1 rm -f <<< a.py": "a.py",
    "ls | xargs rm": "",
    "tar xzf x.tgz -C src": "| src",
    "curl -s https://example.com/x.tgz | tar -xzC src --strip-components=1": "| src",
    "tar --extract --file x.tar --directory=src b.py": "src/b.py",
    "tar xzf x.tgz a.py": "a.py",
    "tar xzf x.tgz": "",
    "tar tzf x.tgz a.py": "",
    "tar czf - src": "",
    "unzip -qo x.zip -d src": "| src",
    "unzip -o x.zip a.py": "a.py",
    "unzip x.zip -d src": "",
    "unzip -o x.zip": "",
}


def effects_of(line: str, cwd: Path | str = "/srv/shop") -> SharedEffects:
    call = ToolCall("Bash", {"command": line}, cwd=str(cwd), home="/home/dev", root=str(cwd))
    return GUARD.decide(call).effects or NOTHING


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Return a directory with a.py and src/b.py, and a repository around it."""
    (tmp_path / ".git").mkdir()
    (tmp_path / "src").mkdir()
    (tmp_path / "a.py").touch()
    (tmp_path / "src" / "b.py").touch()
    return tmp_path


@pytest.mark.parametrize("rule", GIT)
def test_git_commands_that_concern_other_agents(rule: str) -> None:
    """Each git command that changes the files, index, refs or stashes of others has its rule for shared checkouts."""
    found = {}
    for line in GIT[rule]:
        decision = effects_of(line).if_shared
        found[line] = (decision.rule_id or "shared-index") if decision else ""

    assert found == dict.fromkeys(GIT[rule], rule)


@pytest.fixture
def repository(checkout: Path) -> Path:
    """Return a repository in which another agent has changes, staged and new files, a stash, a branch and a tag."""
    (checkout / ".git").rmdir()
    create_repository(checkout)
    for line in (
        "git config user.name dev; git config user.email dev@example.com; git config core.editor true",
        "touch other.py; git add .; git commit -m x; git branch other; git tag other; git branch fix/b",
        "echo 1 > other.py; git stash; echo 2 > other.py; echo 3 > staged.py; git add staged.py; echo 4 > new.py",
    ):
        run(checkout, line)
    return checkout


def run(directory: Path, line: str) -> str:
    """Return the output of a command line, which can fail."""
    command = ["sh", "-c", line]
    return subprocess.run(
        command, cwd=directory, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL
    ).stdout


def test_git_commands_without_a_rule_leave_the_work_of_others(repository: Path) -> None:
    """No command without a rule changes the branch, the changes, the stashes or the references of another agent."""
    state = "git symbolic-ref HEAD; git stash list; git show-ref other; git status -s other.py staged.py new.py"
    before = run(repository, state)
    assert "stash@{0}" in before

    run(repository, "\n".join(line for line in GIT[""] if line.startswith("git ")))

    assert run(repository, state) == before


def test_changed_files_are_read_from_the_command(checkout: Path) -> None:
    """The files and globs that a command line changes are absolute. Reads, unknown names and devices are left out."""
    found = {}
    for line in CHANGES:
        effects = effects_of(line, checkout)
        files, globs = ([relpath(path, checkout) for path in paths] for paths in (effects.files, effects.globs))
        found[line] = " ".join([*files, *(["|", *globs] if globs else [])])

    assert found == CHANGES


def test_calls_with_many_files_concern_the_whole_directory(checkout: Path) -> None:
    """The number of paths is limited. Beyond it, the leases of all files in the working directory count."""
    changed = ChangedFiles(PathClassifier(str(checkout)))
    for number in range(FILES_MAX + 1):
        changed.add_file(str(number))
    assert (len(changed.files), list(changed.globs)) == (FILES_MAX, [str(checkout)])

    globs = effects_of(f"rm -r {' '.join(map(str, range(50)))}", checkout).globs
    assert globs[-1] == str(checkout)
    assert len(globs) == GLOBS_MAX + 1


def test_temporary_files_are_not_shared(checkout: Path) -> None:
    """A file in a temporary directory is left out, unless it is in a repository."""
    assert effects_of("echo x > /tmp/x").files == ()
    assert effects_of(f"echo x > {checkout}/a.py").files == (f"{checkout}/a.py",)


@pytest.mark.parametrize(
    ("tool", "params", "files"),
    [
        ("Edit", {"file_path": "a.py"}, ["a.py"]),
        ("Write", {"file_path": "link/[id].tsx"}, ["src/[id].tsx"]),
        ("apply_patch", {"input": PATCH}, ["src/a.py", "new.py"]),
        ("patch", {"patchText": PATCH}, ["src/a.py", "new.py"]),
        ("mcp__serena__replace_symbol_body", {"relative_path": "a.py", "body": "x"}, ["a.py"]),
        ("shell", {"command": ["apply_patch", PATCH]}, ["src/a.py", "new.py"]),
        ("shell", {"command": ["bash", "-lc", "echo x > b.py"], "workdir": "src"}, ["src/b.py"]),
        ("str_replace_based_edit_tool", {"command": "view", "path": "a.py"}, []),
        ("mcp__filesystem__create_directory", {"path": "new"}, []),
        ("Read", {"file_path": "a.py"}, []),
    ],
)
def test_changed_files_of_tools(checkout: Path, tool: str, params: object, files: list[str]) -> None:
    """The tools of all agents report the real paths that they write, and nothing that they only read."""
    (checkout / "link").symlink_to("src")

    effects = GUARD.decide(ToolCall(tool, params, cwd=str(checkout), root=str(checkout))).effects or NOTHING

    assert [*effects.files] == [f"{checkout}/{file}" for file in files]


def test_shared_rules_name_the_checkout() -> None:
    """The rule is about the checkout that git works in, or about all worktrees. Wrappers and aliases change nothing."""
    reset = effects_of("git -C ../b reset --hard")
    assert (reset.directories, reset.repository_wide) == (("/srv/b",), False)
    assert effects_of("git worktree remove ../b -f").directories == ("/srv/b",)
    pop = effects_of("cd ../b && env A=1 git -c alias.p='stash pop' p")
    assert (pop.directories, pop.repository_wide) == (("/srv/b",), True)
    assert pop.if_shared
    assert pop.if_shared.decision == "ask"
    for line in ('cd "$(git rev-parse --show-toplevel)" && git reset --hard', 'git -C "$ROOT" stash'):
        assert effects_of(line).directories == ("/srv/shop",)
    both = effects_of("git add -A && git branch -D old")  # alone in a worktree, an agent may add all files
    assert both.repository_wide
    assert both.if_shared
    assert both.if_shared.rule_id == "shared-refs"


def test_shared_rules_do_not_decide_alone() -> None:
    """A rule for shared checkouts changes neither the decision nor its warnings, and a denied call has no effects."""
    allowed = GUARD.decide(ToolCall("Bash", {"command": "git stash pop"}))
    assert (allowed.decision, allowed.warnings) == ("allow", ())
    rewritten = GUARD.decide(ToolCall("Bash", {"command": "sudo git stash pop"}))
    assert rewritten.decision == "rewrite"
    assert rewritten.effects
    assert GUARD.decide(ToolCall("Bash", {"command": "git stash pop; rm -rf /"})).effects is None


def test_own_rules_can_be_for_shared_checkouts() -> None:
    """A rules file can define such a rule for commands, files and other tools."""
    text = '[[rule]]\nid="x"\nseverity="low"\naction="ask"\nshared="checkout"\nreason="r"\n'
    tables = '[[rule.command]]\nprogram=["deploy"]\n[[rule.file]]\nlike=["*.lock"]\n[[rule.call]]\ntext="^prod$"'
    guard = Guard(RuleSet(parse_rule_file(text + tables, "t").rules))

    for tool, params in (("Bash", {"command": "deploy"}), ("Write", {"file_path": "a.lock"}), ("Mail", {"to": "prod"})):
        decision = guard.decide(ToolCall(tool, params, cwd="/srv/shop"))
        assert decision.decision == "allow"
        assert decision.effects
        assert decision.effects.if_shared
        assert decision.effects.if_shared.rule_id == "x"
