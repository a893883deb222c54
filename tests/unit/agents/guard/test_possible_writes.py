"""Which calls only read, so that nothing is saved for them, and where the others may write."""

from __future__ import annotations

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import CallWrites, ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules

GUARD = Guard(builtin_rules())
READING = """
cd src && ls -l 2>&1 | head -5 >/dev/null
git -C ../b --no-pager log --oneline; git status; git branch -a; git stash list
sed -n '/^def /,/^$/p' a.py | sed 's/a/b/g' | sort -u | uniq -c
find . -name '*.py' -exec grep -l x {} + | xargs wc -l
for f in a b; do timeout 5 /usr/bin/cat "$f"; done
bash -lc 'rg x'
ssh web01 'make > build.log'
gh pr view 7 --json title | jq .title
curl -fsS localhost:3000/health
awk '{print $1}' a.txt
"""
WRITING = """
ls > files.log
{ cat a; } >> b
ssh web01 cat a > a
git branch old
git stash
git diff --output=a.diff
git -c core.pager=x log
sed -ni p a.py
sed --in-place s/a/b/ a.py
sed -n '/x/w out' a.py
sort -uo a a
uniq a b
find . -name '*.o' -delete
find . -exec touch {} +
ls | xargs rm
echo $(make)
bash x.sh
cat x | sh
scripts/test
python -c 'print(1)'
awk '{print > "b"}' a
curl -sO localhost/a
docker exec web ls
gh pr checkout 7
"""


def find_writes(tool: str, **params: object) -> CallWrites | None:
    """Return where a call in /srv/shop may write."""
    decision = GUARD.decide(ToolCall(tool, params, cwd="/srv/shop", home="/home/dev", root="/srv/shop"))
    assert decision.decision != "deny", params
    return decision.effects.writes if decision.effects else None


def test_command_lines_that_only_read() -> None:
    """A line only reads if each of its commands is known to, with these arguments and redirections."""
    assert [line for line in READING.strip().splitlines() if find_writes("Bash", command=line)] == []
    assert [line for line in WRITING.strip().splitlines() if not find_writes("Bash", command=line)] == []


def test_tools_that_only_read() -> None:
    """Of the tools without a command or a file, only those of other MCP servers may write."""
    reading = ("Read", "Agent", "WebFetch", "TodoWrite", "mcp__claudebench__finish_task", "mcp__jira__getIssue")
    assert [tool for tool in reading if find_writes(tool)] == []
    for tool in ("mcp__ide__rename_symbol", "mcp__ide__search_and_replace", "mcp__sqlite__query"):
        assert find_writes(tool) == CallWrites(directories=("/srv/shop",))


def test_places_of_writes() -> None:
    """An edit changes only its file, whatever the name. A command can change each checkout that it names."""
    assert find_writes("Write", file_path="a.log") == CallWrites(files=("/srv/shop/a.log",))
    assert find_writes("Bash", command="git -C ../b pull") == CallWrites((), ("/srv/b", "/srv/shop"), runs_git=True)
    assert find_writes("Bash", command="rm -r ../b/docs") == CallWrites(
        (), ("/srv/shop", "/srv/b/docs"), written_globs=("/srv/b/docs/**",)
    )
