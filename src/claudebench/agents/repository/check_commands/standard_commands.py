"""The standard commands of each ecosystem but Python. Each function returns None unless a folder has such a project."""

from __future__ import annotations

import re

from claudebench.agents.repository.check_commands.folder import CommandSteps, ProjectFolder

NODE_LOCKS = {
    "pnpm-lock.yaml": "pnpm",
    "yarn.lock": "yarn",
    "bun.lock": "bun",
    "bun.lockb": "bun",
    "package-lock.json": "npm",
}
NODE_TESTS = ("test", "test:ci", "test:unit")
NODE_STEPS = ("build", "format:check", "lint", "typecheck", "type-check", "check-types", "check:types")
"""The build comes first, because linters and type checkers follow imports into its output."""
UNSUITABLE_SCRIPT = re.compile(r"no test specified|--(watch|watchAll|fix|write)(?![\w=-])")
CMAKE_BUILD = "build/check"
CMAKE_TESTS = re.compile(r"enable_testing|include ?\( ?CTest|add_test", re.IGNORECASE)


def detect_node(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a package.json with a script for tests or for a build."""
    scripts = folder.table("package.json", "scripts")
    usable = {name for name, text in scripts.items() if not UNSUITABLE_SCRIPT.search(str(text))}
    test = next((name for name in NODE_TESTS if name in usable), "")
    if not test and "build" not in usable:
        return None
    root = folder
    if not any(map(folder.has_committed, NODE_LOCKS)):
        root = next(filter(_is_node_workspace, folder.parents), folder)
    manager, install = _choose_node_manager(root)
    check = [f"{manager} run {name}" for name in NODE_STEPS if name in usable]
    if test:  # in the user's own checkout, nothing else sets the variable, and Vitest would watch for changes
        check.append(f"CI=true {manager} run {test}")
    run = next((f"{manager} run {name}" for name in ("dev", "start") if name in scripts), "")
    return CommandSteps("package.json", [f"{manager} {install}"], check, root, is_last_resort=not test, run=run)


def _is_node_workspace(folder: ProjectFolder) -> bool:
    return bool(folder.find("pnpm-workspace.yaml") or folder.table("package.json").get("workspaces"))


def _choose_node_manager(root: ProjectFolder) -> tuple[str, str]:
    """Return the package manager, and the arguments with which it installs and leaves its lock file alone."""
    manager = next((manager for lock, manager in NODE_LOCKS.items() if root.has_committed(lock)), "")
    if not manager:
        return ("pnpm", "install") if root.find("pnpm-workspace.yaml") else ("npm", "install --no-package-lock")
    return manager, "ci" if manager == "npm" else "install --frozen-lockfile"


def detect_cargo(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Rust crate or workspace."""
    if not folder.find("Cargo.toml"):
        return None
    is_locked = any(above.has_committed("Cargo.lock") for above in (folder, *folder.parents))
    options = " --locked" if is_locked else ""  # otherwise Cargo repairs an outdated lock file, and passes
    return CommandSteps("Cargo.toml", [], [f"cargo test --workspace{options}"])


def detect_go(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Go module."""
    return CommandSteps("go.mod", [], ["go test ./..."]) if folder.find("go.mod") else None


def detect_java(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Maven or Gradle build. A module of a larger build is no project, because it needs its siblings."""
    files = folder.find("pom.xml", "build.gradle*", "settings.gradle*")
    if not files or any(parent.find("pom.xml", "settings.gradle*") for parent in folder.parents):
        return None
    if folder.find("gradlew"):
        return CommandSteps(files[-1], [], ["./gradlew --no-daemon check"])
    if folder.find("pom.xml"):
        return CommandSteps("pom.xml", [], ["./mvnw -B verify" if folder.find("mvnw") else "mvn -B verify"])
    return CommandSteps(files[0], [], ["gradle --no-daemon check"])


def detect_ruby(folder: ProjectFolder) -> CommandSteps | None:
    """Detect tests for RSpec, Rails or Rake."""
    if not folder.find("Gemfile") or not folder.find("spec", "test"):
        return None
    test = "rspec" if folder.find(".rspec", "spec/spec_helper.rb") else "rake test"
    install = "BUNDLE_FROZEN=true bundle install" if folder.has_committed("Gemfile.lock") else "bundle install"
    setup = ["bundle config set --local path .bundle", install]  # by default, all checkouts share their gems
    return CommandSteps("Gemfile", setup, [f"bundle exec {test}"])


def detect_composer(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a PHP project, such as a Laravel application."""
    scripts = folder.table("composer.json", "scripts")
    if not folder.find("composer.json") or not ("test" in scripts or folder.find("phpunit*.xml*")):
        return None
    runner = "php artisan test" if folder.find("artisan") else "vendor/bin/phpunit"
    check = [f"composer {name}" for name in ("lint", "analyse", "test") if name in scripts]
    if "test" not in scripts:
        check.append(runner)
    return CommandSteps("composer.json", ["composer install --no-interaction"], check)


def detect_dotnet(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a .NET solution or project. Without tests, `dotnet test` would pass and build nothing."""
    names = folder.find("*.sln", "*.slnx") or folder.find("*.?sproj")
    if not names:
        return None
    name = min(names, key=len)  # `Shop.sln` rather than `Shop.Samples.sln`
    if re.search(r"Test|Spec|\btest", folder.read(name)):
        return CommandSteps(name, [], [f"dotnet test {name}"])
    return CommandSteps(name, [], [f"dotnet build {name}"], is_last_resort=True)


def detect_cmake(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a CMake project."""
    if not folder.find("CMakeLists.txt") or any(parent.find("CMakeLists.txt") for parent in folder.parents):
        return None
    check = [
        f"mkdir -p {CMAKE_BUILD}",
        f"echo '*' > {CMAKE_BUILD}/.gitignore",  # CMake has no standard output folder that every project ignores
        f"cmake -B {CMAKE_BUILD}",
        f"cmake --build {CMAKE_BUILD} -j 4",
    ]
    has_tests = CMAKE_TESTS.search(folder.read("CMakeLists.txt", "test*/CMakeLists.txt"))
    if has_tests:
        check.append(f"ctest --test-dir {CMAKE_BUILD} --output-on-failure --no-tests=error")
    return CommandSteps("CMakeLists.txt", [], check, is_last_resort=not has_tests)


def detect_make(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Makefile with a target for tests or for a build."""
    targets = set(re.findall(r"(?m)^(\w+) *:(?!:?=)", folder.read("Makefile")))
    target = next((name for name in ("test", "tests", "check", "build") if name in targets), "")
    if not target:
        return None
    check = [f"make {name}" for name in ("lint", "typecheck", target) if name in targets]
    return CommandSteps("Makefile", [], check, is_last_resort=target == "build")
