"""The coding agents that ClaudeBench supports. `CONTRIBUTING.md` describes how to add one.

This module imports nothing, because the hook program loads it for each event.
"""


class KnownAgent:
    """The facts about an agent that are needed outside its package in `agents/adapters/`.

    Args:
        name: its id on the wire and in `--agent`. With `_` for `-`, it is the name of its package.
        title: its name for people.
        program: the name of its executable.
        oldest_versions: its oldest supported release, by npm package. It is about three months old, and
            `scripts/test -m clients` tests it.
        user_folder: the folder of its settings in the user's home.
        folder_variables: the variables that move this folder, each with the folder's path below it. The first wins.
        project_folder: the folder of its settings in a repository.
        settings_pattern: a regular expression for the paths that can switch its hooks off. The guard protects them.
        reading_tools: its tools that only read. They can run while no server checks them.
        has_slash_commands: whether it reads a prompt that begins with `/` as a command.
    """

    def __init__(
        self,
        name: str,
        *,
        title: str,
        program: str,
        oldest_versions: dict[str, str],
        user_folder: str,
        folder_variables: dict[str, str] | None = None,
        project_folder: str,
        settings_pattern: str,
        reading_tools: tuple[str, ...],
        has_slash_commands: bool,
    ) -> None:
        self.name = name
        self.title = title
        self.program = program
        self.oldest_versions = oldest_versions
        self.package = f"claudebench.agents.adapters.{name.replace('-', '_')}"
        self.preset_package = f"claudebench.work.presets.{name.replace('-', '_')}"
        self.user_folder = user_folder
        self.project_folder = project_folder
        self.settings_pattern = settings_pattern
        self.folder_variables = folder_variables or {}
        self.reading_tools = reading_tools
        self.has_slash_commands = has_slash_commands


_TABLE = (
    KnownAgent(
        "claude-code",
        title="Claude Code",
        program="claude",
        oldest_versions={"@anthropic-ai/claude-code": "2.1.295"},  # older ones run a call whose hook has failed
        user_folder=".claude",
        folder_variables={"CLAUDE_CONFIG_DIR": ""},
        project_folder=".claude",
        settings_pattern=r"(^|/)\.claude/(settings[^/]*\.json|s\w*\*[^/]*|hooks(/.*)?|\*(\.json)?)$"
        r"|(^|/)\.(config/)?claude[^/]*/(settings|\.config)\.json$"  # usual values of CLAUDE_CONFIG_DIR
        r"|(^|/)\.claude\.json$|^(/etc/claude-code|/Library/Application Support/ClaudeCode)(/.*)?$",
        reading_tools=("Read", "Grep", "Glob", "ToolSearch"),
        has_slash_commands=True,
    ),
    KnownAgent(
        "codex",
        title="Codex",
        program="codex",
        oldest_versions={"@openai/codex": "0.158.0"},
        user_folder=".codex",
        folder_variables={"CODEX_HOME": ""},
        project_folder=".codex",
        settings_pattern=r"(^|/)\.codex/(config\.toml|hooks\.json|hooks(/.*)?|\*(\.toml)?)$|^/etc/codex(/.*)?$"
        r"|(^|/)\.(config/)?codex[^/]*/(config\.toml|hooks\.json)$",
        reading_tools=("read_file", "list_dir", "grep_files", "view_image"),
        has_slash_commands=False,
    ),
    KnownAgent(
        "gemini",
        title="Gemini",
        program="gemini",
        oldest_versions={"@google/gemini-cli": "0.61.0"},
        user_folder=".gemini",
        folder_variables={"GEMINI_CLI_HOME": ".gemini"},
        project_folder=".gemini",
        settings_pattern=r"(^|/)\.gemini/(settings\.json|hooks(/.*)?|\*(\.json)?)$"
        r"|^(/etc/gemini-cli|/Library/Application Support/GeminiCli)(/.*)?$",
        reading_tools=("read_file", "read_many_files", "list_directory", "glob", "grep_search", "search_file_content"),
        has_slash_commands=True,
    ),
    KnownAgent(
        "opencode",
        title="OpenCode",
        program="opencode",
        oldest_versions={"opencode-ai": "1.18.33", "@opencode/cli": "2.1.2"},
        user_folder=".config/opencode",
        folder_variables={"OPENCODE_CONFIG_DIR": "", "XDG_CONFIG_HOME": "opencode"},
        project_folder=".opencode",
        settings_pattern=r"(^|/)(\.opencode|\.config/opencode)/((opencode|config)\.jsonc?|plugins?(/.*)?|\*)$"
        r"|(^|/)opencode\.jsonc?$|^/etc/opencode(/.*)?$|/plugins/claudebench\.js$",
        reading_tools=("read", "grep", "glob", "list", "lsp", "skill", "todoread"),
        has_slash_commands=True,
    ),
    KnownAgent(
        "copilot",
        title="Copilot",
        program="copilot",
        oldest_versions={"@github/copilot": "1.0.102"},  # the transcripts of 1.0.92 have counts only after the exit
        user_folder=".copilot",
        folder_variables={"COPILOT_HOME": ""},
        project_folder=".github/hooks",
        settings_pattern=r"(^|/)\.copilot(/((settings|config|mcp-config|\*)\.json|\*|(hooks|extensions)(/.*)?)?)?$"
        r"|(^|/)\.github/(hooks/([^/]*\.json|\*)|copilot/settings[^/]*\.json|extensions(/.*)?)$"
        r"|^/etc/github-copilot(/.*)?$",
        reading_tools=("Read", "Grep", "Glob", "read_bash", "list_bash", "read_agent", "list_agents"),
        has_slash_commands=True,
    ),
)
KNOWN_AGENTS = {agent.name: agent for agent in _TABLE}
