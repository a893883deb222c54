"""The kinds of review warnings, and the files that cause them."""

from __future__ import annotations

import re
import unicodedata
from enum import Enum
from typing import NamedTuple

from claudebench.base.known_agents import KNOWN_AGENTS


class Risk(Enum):
    """A kind of warning with its sentence. Review shows the kinds in this order, one line for each."""

    UNREAD = "Some files are too large to search, so warnings may be missing"
    LINK = "A link leaves the repository or enters .git, so tools can reach your other files through it"
    DISGUISED = "Git treats text as binary, so other diff viewers hide these lines"
    BIDI = "Text direction controls are added, so code can look different from how it runs"
    GIT_HOOK = "Git hooks change, and they run on your machine when you use git"
    GIT_SETTING = "Git settings change, and they can fetch code, run filters or hide diffs"
    AGENT_SETTING = "Agent settings change, and they can run commands in your next session"
    AUTO_RUN = "Editor or shell settings change, and they can run commands when you open the folder"
    INSTALL = "Install steps change, and they run on your machine when you install or build"
    SHADOW = "A file can replace or patch the test runner, so the check may not run the tests"
    CHECK_SCRIPT = "The setup or the check runs a changed script, so a pass may mean less"
    CHECK_SETTING = "Test or lint settings change, so a pass may mean less"
    DELETED_TEST = "Tests are removed, so the check covers less"
    SKIPPED_TEST = "Tests are skipped, so the check covers less"
    ASSERTION = "Assertions are removed or cannot fail, so tests prove less"
    CI = "CI files change, and they can read secrets when CI runs them"
    INSTRUCTIONS = "Agent instructions change, and later agents will follow them"
    OUTSIDE = "Files change outside the project's folder, so the check may not cover them"


class FileRisk(NamedTuple):
    """A reason to warn about a file. `detail` is a count or the names of settings."""

    risk: Risk
    path: str
    detail: str = ""


class RiskRule:
    """Files whose change is a risk.

    Args:
        names: patterns for lower-case names of files or folders, at any depth, with spaces between them.
        keys: if given, the file is parsed, and only these settings count. `*` is a wildcard.
        lines: if given, only the changed lines that contain this pattern count.
    """

    def __init__(self, risk: Risk, names: str, *, keys: str = "", lines: str = "") -> None:
        self.risk = risk
        self.path = re.compile(rf"(?:^|/)(?:{'|'.join(names.split())})(?:/|\Z)")
        self.keys = keys.split()
        self.lines = re.compile(lines, re.IGNORECASE) if lines else None


INSTALL_SCRIPTS = ("preinstall", "install", "postinstall", "preprepare", "prepare", "postprepare", "prepublish")
PYTHON_TOOLS = ("pytest", "unittest", "mypy", "pyright", "ruff", "flake8", "pylint", "black", "coverage", "tox", "nox")
AGENT_FOLDERS = " ".join(re.escape(agent.project_folder) for agent in KNOWN_AGENTS.values())
AGENT_SETTINGS = " ".join(
    agent.settings_pattern.replace("(^|/)", "").replace(" ", r"\s") for agent in KNOWN_AGENTS.values()
)
LOCK_FILE = re.compile(r"(\.lock|[-.]lock\.(json|yaml)|\bgo\.sum)\Z")
IGNORED_BY_MACOS = re.compile(r"[\u200c-\u200f\u202a-\u202e\u206a-\u206f\ufeff]")

# fmt: off
RULES = (
    RiskRule(Risk.GIT_HOOK, r"\.husky(rc[.\w]*)? \.?git-?hooks \.pre-commit-config\.ya?ml \.?lefthook[-.\w]*"),
    RiskRule(Risk.GIT_HOOK, r"\.?(lint-?staged|commitlint|simple-git-hooks|overcommit)(rc)?(\.[.\w]+)?\Z"),
    RiskRule(Risk.GIT_HOOK, r"package\.json", keys="husky simple-git-hooks lint-staged commitlint pre-commit"),
    RiskRule(Risk.GIT_SETTING, r"\.gitmodules \.lfsconfig \.gitconfig"),
    RiskRule(Risk.GIT_SETTING, r"\.gitattributes", lines=r"\s((filter|diff|merge|\S+-encoding)=|-diff|binary)"),

    RiskRule(Risk.AGENT_SETTING, rf"{AGENT_FOLDERS} {AGENT_SETTINGS} \.agents \.cursor \.?mcp\.json \.claudebench"),
    RiskRule(Risk.INSTRUCTIONS, r"(agents|claude|gemini)(\.local|\.override)?\.md skill\.md \.(cursor|windsurf)rules"),
    RiskRule(Risk.INSTRUCTIONS, r"\.github/(copilot-instructions\.md|instructions|prompts|agents|skills)"),

    RiskRule(Risk.AUTO_RUN, r"\.envrc \.?mise(\.[.\w]+|-tasks)? \.devcontainer(\.json)? (shell|flake|devenv)\.nix"),
    RiskRule(Risk.AUTO_RUN, r"\.(vscode|zed)(\Z|/(tasks|settings|launch)\.json) [^/]*\.code-workspace"),
    RiskRule(Risk.AUTO_RUN, r"\.idea/(runconfigurations|\w+tasks\.xml) \.exrc \.nvim\.lua \.dir-locals\.el"),

    RiskRule(Risk.INSTALL, r"setup\.py (hatch|pdm)_build\.py (?<!src/)build\.rs binding\.gyp extconf\.rb"),
    RiskRule(Risk.INSTALL, r"\.npmrc \.yarnrc(\.yml)? \.yarn/(plugins|releases) \.pnpmfile\.[cm]js bunfig\.toml"),
    RiskRule(Risk.INSTALL, r"\.cargo(\Z|/config(\.toml)?) \.bundle pip\.conf uv\.toml nuget\.config"),
    RiskRule(Risk.INSTALL, r"(mvnw|gradlew)(\.cmd|\.bat)? \.mvn gradle/wrapper"),
    RiskRule(Risk.INSTALL, r"package\.json", keys=" ".join(f"scripts.{name}" for name in INSTALL_SCRIPTS)),
    RiskRule(Risk.INSTALL, r"package\.json", keys="pnpm.onlyBuiltDependencies trustedDependencies"),
    RiskRule(Risk.INSTALL, r"composer\.json", keys="scripts.pre-* scripts.post-* config.allow-plugins repositories"),
    RiskRule(Risk.INSTALL, r"pyproject\.toml", keys="build-system.*backend* tool.hatch.*.hooks tool.poetry.build"),
    RiskRule(Risk.INSTALL, r"pyproject\.toml", keys="tool.setuptools.cmdclass tool.uv.*index* tool.poetry.source"),
    RiskRule(Risk.INSTALL, r"cargo\.toml", keys="package.build"),

    RiskRule(Risk.SHADOW, r"(site|user)customize(\.pyc?)? [^/]*\.pth ^node_modules ^\.venv"),

    RiskRule(Risk.CHECK_SETTING, r"claudebench\.toml \.worktreeinclude"),
    RiskRule(Risk.CHECK_SETTING, r"conftest\.py noxfile\.py \.?(pytest|tox|mypy|ruff|ty)\.(ini|toml)"),
    RiskRule(Risk.CHECK_SETTING, r"\.coveragerc \.flake8 \.?pylintrc pyrightconfig\.json"),
    RiskRule(Risk.CHECK_SETTING, r"pyproject\.toml", keys=" ".join(f"tool.{name}" for name in PYTHON_TOOLS)),
    RiskRule(Risk.CHECK_SETTING, r"pyproject\.toml", keys="tool.ty tool.poe tool.*.scripts project.*.pytest11"),
    RiskRule(Risk.CHECK_SETTING, r"setup\.cfg", keys="tool:pytest flake8 mypy* coverage:* tox:* testenv*"),
    RiskRule(Risk.CHECK_SETTING, r"(jest|vite(st)?|playwright|karma|ava)\.(conf|setup|workspace)[.\w]+"),
    RiskRule(Risk.CHECK_SETTING, r"\.(mocha|eslint|oxlint|prettier|nyc|c8)(rc[.\w]*|ignore)"),
    RiskRule(Risk.CHECK_SETTING, r"(tsconfig[-.\w]*|biome|turbo)\.jsonc? (eslint|prettier)\.config\.\w+"),
    RiskRule(Risk.CHECK_SETTING, r"package\.json", keys="jest mocha ava tap nyc c8 xo eslintConfig eslintIgnore"),
    RiskRule(Risk.CHECK_SETTING, r"\.?(nextest|clippy|rustfmt)\.toml \.golangci\.\w+"),
    RiskRule(Risk.CHECK_SETTING, r"cargo\.toml", keys="test lib.*test lib.harness package.autotests lints *.lints"),
    RiskRule(Risk.CHECK_SETTING, r"rakefile \.rspec \.rubocop\w*\.yml \.simplecov (spec|test)_helper\.rb"),
    RiskRule(Risk.CHECK_SETTING, r"\.?(phpunit|phpstan|psalm|phpcs|checkstyle)[-.\w]*\.(xml|neon|dist)"),
    RiskRule(
        Risk.CHECK_SETTING,
        r"pom\.xml [^/]*\.(gradle(\.kts)?|cmake|[cf]sproj|props|targets|runsettings) cmakelists\.txt",
        lines=r"skip|exclude|<include>|ignore_?fail|failureignore|will_fail|disabled|enabled\s*=|onlyif|\bexec"
        r"|add_test|_testing|(option|subdirectory)\(\w*test|istestproject|testcasefilter|werror|warningsaserrors",
    ),

    RiskRule(Risk.CI, r"^\.github/(workflows|actions) ^\.(circleci|buildkite|woodpecker|forgejo|gitea|gitlab/ci)"),
    RiskRule(Risk.CI, r"jenkinsfile ^\.?(gitlab-ci|travis|drone|cirrus|appveyor|(azure|bitbucket)-pipelines)\.ya?ml"),
    RiskRule(Risk.CI, r"^\.(drone|cirrus)\.(star|jsonnet) ^\.woodpecker\.ya?ml ^\.(semaphore|teamcity|tekton)"),
)
# fmt: on
CI_FOLDERS = frozenset({".github", ".gitlab"})  # as a link, such a folder would put other files in the CI's place


def is_ci_file(path: str) -> bool:
    """Return whether a path determines what a CI service runs."""
    path = fold_path(path)
    return path in CI_FOLDERS or any(rule.path.search(path) for rule in RULES if rule.risk is Risk.CI)


def fold_path(path: str) -> str:
    """Return the spelling that all names of one file share on a case-insensitive file system."""
    return unicodedata.normalize("NFC", IGNORED_BY_MACOS.sub("", path).casefold())
