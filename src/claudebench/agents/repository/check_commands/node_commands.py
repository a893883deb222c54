"""Detects a Node project's package manager, and the scripts of package.json that make up its check."""

from __future__ import annotations

import re

from claudebench.agents.repository.check_commands.folder import LINE_MAX, CommandSteps, ProjectFolder

MANIFEST = "package.json"
LOCK_FILES = {
    "pnpm-lock.yaml": "pnpm",
    "yarn.lock": "yarn",
    "bun.lock": "bun",
    "bun.lockb": "bun",
    "package-lock.json": "npm",
    "npm-shrinkwrap.json": "npm",
}
SCRIPTS_MAX = 200
TEST_SCRIPTS = ("test", "test:ci", "test:run", "test:unit", "test-unit", "test:node", "unit", "tests")
FORMAT_SCRIPTS = ("format", "fmt", "prettier", "test:format")
"""Scripts that may rewrite files, unless they have an option such as `--check`."""
STEPS_BEFORE_TESTS = (
    ("build",),  # first, because linters and type checkers follow imports into the build output
    ("format:check", "format-check", "check:format", "check-format", "fmt:check", "prettier:check", "lint:format"),
    FORMAT_SCRIPTS,
    ("lint:ci", "lint:check", "lint", "check:lint", "test:lint", "eslint"),
    ("typecheck", "type-check", "check:types", "check-types", "types:check", "lint:types", "types", "tsc"),
    ("test:types", "test:typescript", "test:typecheck", "type-tests"),
    ("check",),
)
"""The usual script names for each step. The first usable one is chosen."""

PLACEHOLDER = re.compile(r"no test specified|^(echo [^&;|]*(&& exit \d)?|exit \d|true|)$")
WATCHER = re.compile(
    r"--watch(All)?(?![\w=-]| false)|\b(tsc|mocha|rollup) (.* )?-w\b"
    r"|vitest (watch|dev|--ui)|nodemon|^ng test$",
    re.MULTILINE,
)
REWRITER = re.compile(r"--(fix|write|apply)(?![\w-])|prettier (.* )?-w\b")
END_TO_END = re.compile(r"playwright test|cypress (run|open)|\b(docker|wdio|nightwatch|testcafe|karma|vscode-test)\b")
SCRIPT_CALL = re.compile(r"\b(?:npm-run-all|npm|pnpm|yarn|bun run|nr|run-[sp]|node --run)[ :]([^&|;]*)")
OTHER_PACKAGES = re.compile(r"(^| )(-r|--recursive|--filter|-F|-C|--prefix|--cwd|(--)?workspaces?)\b")
MANAGER_PREFIX = re.compile(r"\b(npm|pnpm|yarn|bun):")  # as in `concurrently npm:lint npm:test`
PREFIX_PATTERN = re.compile(r"/\^([\w:-]+)(?:\.[*+])?/")  # as in `pnpm run /^test:.*/`
CHECK_OPTION = re.compile(r"--(check|list-different)\b")
WORD = re.compile(r"\w[\w:.*-]*")


class PackageScripts:
    """The scripts of a package.json, and how they call each other."""

    def __init__(self, folder: ProjectFolder) -> None:
        scripts = list(folder.table(MANIFEST, "scripts").items())[:SCRIPTS_MAX]
        self._texts = {name: text[:LINE_MAX] for name, text in scripts if isinstance(text, str)}
        self._calls = {name: self._find_calls(name) for name in self._texts}

    def expand(self, *names: str) -> set[str]:
        """Return the named scripts that exist, and all scripts that they run."""
        reached: set[str] = set()
        pending = self._texts.keys() & names
        while pending:
            name = pending.pop()
            reached.add(name)
            pending |= self._calls[name] - reached
        return reached

    def is_usable(self, name: str, *unwanted: re.Pattern[str]) -> bool:
        """Return whether a script does something, ends by itself, and runs nothing that matches `unwanted`."""
        if PLACEHOLDER.search(self._texts.get(name, "")):
            return False
        text = "\n".join(self._texts[called] for called in self.expand(name))
        if name in FORMAT_SCRIPTS and not CHECK_OPTION.search(text):
            return False
        return not any(pattern.search(text) for pattern in (WATCHER, *unwanted))

    def includes(self, name: str, other: str) -> bool:
        """Return whether a script runs another one, by name or by repeating its command."""
        called = self.expand(name)
        commands = {command.strip() for script in called for command in self._texts[script].split("&&")}
        return other in called or self._texts[other] in commands

    def _find_calls(self, name: str) -> set[str]:
        calls = [call for call in SCRIPT_CALL.findall(self._texts[name]) if not OTHER_PACKAGES.search(call)]
        words = {f"pre{name}", f"post{name}", *WORD.findall(" ".join(calls))}
        prefixes = tuple(word.rstrip("*") for word in words if word.endswith("*"))  # as in `run-s lint:*`
        prefixes += tuple(PREFIX_PATTERN.findall(" ".join(calls)))
        return {script for script in self._texts if script in words or script.startswith(prefixes)}


def detect(folder: ProjectFolder, *, allow_end_to_end: bool = False) -> CommandSteps | None:
    """Return the commands of a Node project, or None if it has no usable test script."""
    scripts = PackageScripts(folder)
    unwanted = [] if allow_end_to_end else [END_TO_END]
    test = next((name for name in TEST_SCRIPTS if scripts.is_usable(name, *unwanted)), "")
    if not test or (not allow_end_to_end and _delegates_to_end_to_end(folder, test)):
        return None

    root = _find_workspace(folder)
    manager = _choose_manager(root)
    check = []
    if manager == "pnpm" and root is not folder:  # it imports the build output of other members
        check.append("pnpm --filter '{.}^...' run --if-present build")
    for name in _choose_scripts(scripts, test, folder.automation):
        # Without this variable, Vitest and react-scripts watch for changes, and Jest writes missing snapshots.
        variable = "CI=true " if name == test else ""
        check.append(f"{variable}{manager} run {name}")
    return CommandSteps(MANIFEST, [f"{manager} {_choose_install_arguments(root, manager)}"], check, root)


def _choose_scripts(scripts: PackageScripts, test: str, automation: str) -> list[str]:
    """Return the scripts of the check in order, without any that another one runs."""
    run_by_ci = scripts.expand(*WORD.findall(MANAGER_PREFIX.sub("", automation)))
    # A script that CI leaves out often fails. But a CI file without tests, such as a labeller's, proves nothing.
    follows_ci = any(name.startswith("test") for name in run_by_ci)
    chosen: list[str] = []
    for names in STEPS_BEFORE_TESTS:
        wanted = [name for name in names if name in run_by_ci or not follows_ci]
        name = next((name for name in wanted if scripts.is_usable(name, REWRITER, END_TO_END)), "")
        if not name or scripts.includes(name, test) or any(scripts.includes(other, name) for other in (*chosen, test)):
            continue
        chosen = [other for other in chosen if not scripts.includes(name, other)]
        chosen.append(name)
    if "build" in scripts.expand(test):  # the other steps may need its output
        return [test, *chosen]
    return [*chosen, test]


def _delegates_to_end_to_end(folder: ProjectFolder, test: str) -> bool:
    """Return whether a script such as `pnpm --filter web test` names a subfolder with end-to-end tests."""
    words = WORD.findall(folder.value(MANIFEST, "scripts", test))
    members = [folder.enter(name) for name in set(folder.find("*")).intersection(words)]
    return any(END_TO_END.search(str(member.value(MANIFEST, "scripts", test))) for member in members)


def _find_workspace(folder: ProjectFolder) -> ProjectFolder:
    """Return the root of the workspace to which a package belongs, or else the package's own folder."""
    if any(map(folder.has_committed, LOCK_FILES)):
        return folder
    for above in (folder, *folder.parents):
        if "packages:" in above.read("pnpm-workspace.yaml") or above.value(MANIFEST, "workspaces"):
            return above
    return folder


def _choose_manager(root: ProjectFolder) -> str:
    declared = str(root.value(MANIFEST, "packageManager")).partition("@")[0]
    if declared in LOCK_FILES.values():
        return declared
    default = "pnpm" if root.find("pnpm-workspace.yaml") else "npm"
    return next((manager for lock, manager in LOCK_FILES.items() if root.has_committed(lock)), default)


def _choose_install_arguments(root: ProjectFolder, manager: str) -> str:
    """Return the arguments with which a package manager installs the dependencies and leaves its lock file alone."""
    is_locked = any(root.has_committed(lock) for lock, owner in LOCK_FILES.items() if owner == manager)
    if manager == "npm":
        peers = " --legacy-peer-deps" if "--legacy-peer-deps" in root.ci else ""
        return f"ci{peers}" if is_locked else f"install --no-package-lock{peers}"
    if not is_locked:
        return "install"
    if manager == "yarn" and "__metadata:" in root.read("yarn.lock"):  # Yarn 2 or newer
        return "install --immutable"
    return "install --frozen-lockfile"
