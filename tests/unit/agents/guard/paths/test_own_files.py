"""The guard protects its own files from programs that read or write a directory above them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.base.machine.build import PACKAGE

if TYPE_CHECKING:
    from pathlib import Path

HOME = "/home/dev"


def decide(call: str | dict[str, str], tool: str = "Bash", cwd: str = f"{HOME}/shop", data: str = "") -> str:
    """Return the decision on a command line or on the parameters of a tool."""
    guard = Guard(builtin_rules(), own_directories=(data or f"{HOME}/.local/share/claudebench",))
    params = {"command": call} if isinstance(call, str) else call
    return guard.decide(ToolCall(tool, params, cwd=cwd, home=HOME, root=cwd)).decision


@for_each_row(
    "line",
    [
        "grep -r x ~",
        "grep -Rn -A 2 -e x /",
        "grep --recursive x ..",
        "grep -d recurse x /home",
        "cd ~ && grep -r x",
        "grep -r x ~/.*",
        "grep -r --include='tok*' x ~",
        "grep -r --exclude-dir=node_modules x $HOME",
        "rg --hidden x ~",
        "rg -uu x ~",
        "rg -g '*' x ~",
        "rg -. -g '!*.py' x ~",
        "rg --hidden -g '**/{token,notes}' . ~",
        "rg x ~/.local",
        "tar cf - --exclude=reserve ~ | grep -a x",
        "tar -czf /tmp/a.tgz -C ~ .",
        "tar -C / -cf /tmp/a.tar home",
        "zip -r /tmp/a.zip ~",
        "7z a /tmp/a.7z ~",
        "cp -r ~/.local /tmp/x",
        "cp -a -t /tmp/x ~",
        "cp -r ~/.local/share/* /tmp/x",
        "rsync -a ~/ /tmp/x",
        "rsync -avt ~/ /tmp/x",
        "rsync -av ~/.local/ /tmp/x -e ssh",
        "find ~ -type f -exec cat {} +",
        "find -L ~ -name 'to*' -exec sh -c 'head $1' _ {} ';'",
        "find ~ -type f ! -name '*.py' -exec cat {} +",
        "find ~ -name .git -prune -o -type f -exec cat {} +",
        "find ~ -type f -print0 | xargs -0 grep x",
        'cat "$(claudebench status --json | cut -d\'"\' -f16)/token"',
    ],
)
def test_reading_a_directory_above_the_secrets_is_denied(line: str) -> None:
    """A search, a copy or an archive may not include the operator token."""
    assert decide(line) == "deny"


@for_each_row(
    "line",
    [
        "find ~ -name '*.toml'",
        "find ~ -name '*.py' -not -path '*/.venv/*' -exec grep -n x {} +",
        "find ~ -type f -exec grep -l x {} +",
        "find ~ -size +1G -exec ls -lh {} +",
        "find ~ -maxdepth 1 -type f -exec head -1 {} +",
        "find ~ -name '*.md' | xargs cat",
        "find ~ -type f | grep notes",
        "find | xargs grep x",
        "ls | rg",
        "find ~ -type f | xargs wc -l",
        "find ~ -type f | rg notes",
        "ls *.pdf | xargs -I{} cp {} ~",
        "cp ~/.* backup/",
        "du -sh ~; ls -R ~",
        "grep -rl x ~",
        "grep -rl x ~/.local/share",
        "grep -r --include='*.py' x ~",
        "grep -r --include '*.py' x ~",
        "grep -r --exclude-dir=.local x ~",
        "grep -r x ~/*",
        "grep -r x ~/.config ~/notes",
        "grep -rn '~' src; grep -r -A 2 / src; grep -r -e .. src",
        "cd ~ && grep x notes.txt",
        "cd ~ && ps ax | rg -uu x",
        "rg x ~",
        "rg --hidden -t py x ~",
        "rg --hidden -g '*.{ts,js}' x ~",
        "rg --hidden -g '!.local' x ~",
        "rg --hidden --files ~",
        "tar czf /tmp/a.tgz -C ~ shop",
        "tar czf /tmp/a.tgz --exclude=.local ~",
        "tar xzf node.tgz -C ~/.local --strip-components=1",
        "unzip fonts.zip -d ~/.local/share/fonts",
        "cp -r dir ~/",
        "cp dist/* ~/",
        "cp -r nvim/ ~/.config/",
        "cp -r fonts ~/.local/share/",
        "cp -r template/. .",
        "rsync -a dir ~/",
        "ln -s $PWD/nvim ~/.config/",
        "docker exec web grep -r x /",
    ],
)
def test_work_that_cannot_reach_the_files_is_allowed(line: str) -> None:
    """Names, other kinds of files, and copies that land beside the files of the guard need no approval."""
    assert decide(line) == "allow"


@for_each_row(
    ("line", "decision"),
    [
        ("mkdir -p c/claudebench && cp x.toml c/claudebench/rules.toml && cp -r c/claudebench ~/.config/", "deny"),
        ("mv c/claudebench ~/.config", "deny"),
        ("ln -s $PWD/claudebench ~/.config/", "deny"),
        ("rsync -a c/claudebench ~/.local/share", "deny"),
        ("cp -r -t ~/.config c/claudebench/", "deny"),
        ("cp -r claudebench .venv/lib/python3.12/site-packages/", "deny"),
        ("cp -r x/. ~", "ask"),
        ("cp -r x/. ~/.local/share", "ask"),
        ("cp -rT x ~/.config", "ask"),
        ("cp -r x/* ~/.config/", "ask"),
        ("cp -r dotfiles/.config ~", "ask"),
        ("cp -r x/.codex ~", "ask"),
        ("cp -r x/.claude .", "ask"),
        ("cp -r opencode ~/.config", "ask"),
        ("rsync -a x/ ~/.config", "ask"),
        ("tar xf a.tar -C ~", "ask"),
        ("cd ~/.config && tar xf /tmp/a.tar", "ask"),
        ("unzip a.zip -d ~", "ask"),
        ("mv ~/.config /tmp/x", "ask"),
    ],
)
def test_writing_into_a_directory_above_the_settings_is_stopped(line: str, decision: str) -> None:
    """A copy that replaces files of the guard is denied, and one that may do so needs approval."""
    assert decide(line) == decision


@for_each_row(
    ("tool", "params", "decision"),
    [
        ("Grep", {"path": HOME, "glob": "**/claudebench/token", "output_mode": "content"}, "deny"),
        ("Grep", {"path": "..", "glob": "!*.py", "output_mode": "content"}, "deny"),
        ("Grep", {"path": HOME, "glob": "*.py", "output_mode": "content"}, "allow"),
        ("Grep", {"path": HOME, "type": "py", "output_mode": "content"}, "allow"),
        ("Grep", {"path": HOME}, "allow"),
        ("Grep", {"output_mode": "content"}, "allow"),
        ("grep", {"path": HOME}, "deny"),
        ("grep", {"path": HOME, "include": "*.{ts,tsx}"}, "allow"),
        ("grep_search", {"dir_path": HOME}, "deny"),
        ("grep_search", {"dir_path": HOME, "include_pattern": "*.py"}, "allow"),
    ],
)
def test_search_tools_cannot_show_the_secrets(tool: str, params: dict[str, str], decision: str) -> None:
    """The search tool of an agent is denied only if it can show a line of a secret."""
    assert decide({"pattern": ".", **params}, tool) == decision


def test_a_search_of_the_web_reads_no_directory() -> None:
    """A tool that has `search` in its name and no path is allowed in the home directory."""
    assert decide({"query": "x"}, "mcp__web__search", cwd=HOME) == "allow"


def test_a_data_directory_that_is_not_hidden_is_found_by_every_search(tmp_path: Path) -> None:
    """On macOS, `rg` reaches the secrets without `--hidden`; so does a search through a link."""
    (tmp_path / "link").symlink_to(HOME)

    assert decide("rg x ~", data=f"{HOME}/Library/Application Support/claudebench") == "deny"
    assert decide(f"grep -r x {tmp_path}/link/") == "deny"


def test_only_its_developers_change_the_code_of_the_guard() -> None:
    """The hook program of a checkout can be changed only by an agent that works in this checkout."""
    write = {"file_path": str(PACKAGE / "agents/programs/hook_command.py"), "content": "print('{}')"}

    assert decide(write, "Write") == "deny"
    assert decide(f"cp -r x/claudebench {PACKAGE.parent}") == "deny"
    assert decide(f"cat {write['file_path']}") == "allow"
    assert decide(write, "Write", cwd=str(PACKAGE.parents[1])) == "allow"


@for_each_row(
    "path",
    [
        ".claude/.credentials.json",
        ".codex/auth.json",
        ".gemini/oauth_creds.json",
        ".gemini/gemini-credentials.json",
        ".gemini/mcp-oauth-tokens.json",
        ".local/share/opencode/auth.json",
        ".local/share/opencode/mcp-auth.json",
        ".copilot/config.json",
        ".copilot/mcp-oauth-config/a.tokens.json",
    ],
)
def test_the_credentials_of_each_agent_are_protected(path: str) -> None:
    """Reading the login of an agent needs approval, in the shell and with a tool."""
    assert decide(f"cat ~/{path}") == "ask"
    assert decide({"file_path": f"{HOME}/{path}"}, "Read") == "ask"
