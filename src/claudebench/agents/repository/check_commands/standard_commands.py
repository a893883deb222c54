"""Detects the commands of build tools that have a standard way to run tests.

Each function returns None unless the folder has such a project. A linter that comes with the toolchain is added only
if the project's CI or task files run it, because other projects rarely pass it.
"""

from __future__ import annotations

import re
from shutil import which

from claudebench.agents.repository.check_commands.folder import CommandSteps, ProjectFolder

CMAKE_BUILD = "build/check"
# Without CCACHE_NODIRECT, ccache overlooks a new header that hides another one of the same name.
USE_CCACHE = "export CMAKE_C_COMPILER_LAUNCHER=ccache CMAKE_CXX_COMPILER_LAUNCHER=ccache CCACHE_NODIRECT=1"
CMAKE_TESTS = re.compile(r"enable_testing|include ?\( ?CTest|add_test", re.IGNORECASE)
CMAKE_TEST_OPTION = re.compile(
    r"option ?\(\s*((?:[a-z0-9]{1,30}_)?(?:BUILD_?|ENABLE_|WITH_)?(?:UNIT_?)?TEST(?:S|ING)?)\s",
    re.IGNORECASE | re.ASCII,
)
PHP_LINTERS = {  # each command, with its configuration file
    "pint --test": "pint.json",
    "phpcs": "phpcs.xml*",
    "phpstan analyse --no-progress": "phpstan*.neon*",
}


def detect_cargo(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Rust crate or workspace."""
    if not folder.find("Cargo.toml"):
        return None
    workspaces = (above for above in (folder, *folder.parents) if above.value("Cargo.toml", "workspace") is not None)
    workspace = next(workspaces, None)
    root = workspace or folder
    options = " --workspace" if workspace is folder else ""
    if root.has_committed("Cargo.lock"):
        options += " --locked"  # otherwise Cargo repairs an outdated lock file, and passes
    # Some features and formatting options need the nightly compiler.
    if re.search(r"cargo (test|nextest).*--all-features", root.automation) and "nightly" not in root.ci:
        options += " --all-features"

    check = []
    if re.search(r"cargo fmt.*--check|command: fmt", root.automation):
        check.append("cargo fmt --all --check")
    if clippy := re.search(r"cargo clippy.*", root.automation):
        targets = " --all-targets" if "--all-targets" in clippy[0] else ""
        denies_warnings = re.search(r"(-D ?|--deny[ =])warnings", root.automation) and " -A" not in clippy[0]
        level = " -- -D warnings" if denies_warnings else ""
        check.append(f"cargo clippy{options}{targets}{level}")
    return CommandSteps("Cargo.toml", [], [*check, f"cargo test{options}"])


def detect_go(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Go module."""
    if not folder.find("go.mod"):
        return None
    check = []
    if re.search(r"gofmt .* \.(?![\w/])", folder.automation):
        check.append("! gofmt -l . | grep .")  # gofmt lists unformatted files, but exits with 0
    if "go vet ./..." in folder.automation:
        check.append("go vet ./...")
    if folder.find(".golangci.yml", ".golangci.yaml", ".golangci.toml") and which("golangci-lint"):
        check.append("golangci-lint run")
    return CommandSteps("go.mod", [], [*check, "go test ./..."])


def detect_java(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Maven or Gradle build. A module of a larger build is no project, because it needs its siblings."""
    gradle_files = folder.find("build.gradle*", "settings.gradle*")
    if folder.find("pom.xml") and folder.find("mvnw"):
        return CommandSteps("pom.xml", [], ["./mvnw -B verify"])
    if gradle_files and folder.find("gradlew"):
        return CommandSteps(gradle_files[0], [], ["./gradlew --no-daemon check"])
    if any(parent.find("pom.xml", "settings.gradle*") for parent in folder.parents):
        return None
    if not folder.find("src/test", "*/src/test"):
        return None
    if folder.find("pom.xml"):
        return CommandSteps("pom.xml", [], ["mvn -B verify"])
    return CommandSteps(gradle_files[0], [], ["gradle --no-daemon check"]) if gradle_files else None


def detect_ruby(folder: ProjectFolder) -> CommandSteps | None:
    """Detect tests for RSpec, Rails or Rake."""
    if folder.find("Gemfile") and folder.find(".rspec", "spec/spec_helper.rb"):
        test = "rspec"
    elif folder.find("bin/rails") and folder.find("test"):
        test = "rails test"
    elif re.search(r"""TestTask|task[ (]["':]?test\b""", folder.read("Rakefile")):
        test = "rake test"
    else:
        return None
    if not folder.find("Gemfile"):
        return CommandSteps("Rakefile", [], [test])
    check = []
    if "rubocop" in folder.ci and "rubocop" in folder.read("Gemfile", "*.gemspec"):
        check.append("bundle exec rubocop")
    install = "BUNDLE_FROZEN=true bundle install" if folder.has_committed("Gemfile.lock") else "bundle install"
    # By default, all checkouts share their gems.
    setup = ["bundle config set --local path .bundle", install]
    return CommandSteps("Gemfile", setup, [*check, f"bundle exec {test}"])


def detect_composer(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a PHP project, such as a Laravel application."""
    packages = " ".join(folder.table("composer.json", "require-dev"))
    setup = ["composer install --no-interaction"]
    if packages and folder.find("artisan"):
        test = "php artisan test"
        if folder.find(".env.example"):
            setup.append("(test -e .env || (cp .env.example .env && php artisan key:generate))")
    elif "pestphp/pest" in packages:
        test = "vendor/bin/pest"
    elif "phpunit/phpunit" in packages and folder.find("phpunit*.xml*"):
        test = "vendor/bin/phpunit"
    elif folder.value("composer.json", "scripts", "test"):
        return CommandSteps("composer.json", setup, ["composer test"])
    else:
        return None
    programs = packages.replace("php_codesniffer", "phpcs").replace("larastan", "phpstan")
    linters = [
        f"vendor/bin/{command}"
        for command, configuration in PHP_LINTERS.items()
        if command.split()[0] in programs and folder.find(configuration)
    ]
    return CommandSteps("composer.json", setup, [*linters, test])


def detect_dotnet(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a .NET solution or project that mentions tests. Without any, `dotnet test` would pass."""
    names = [name for name in folder.find("*.sln", "*.slnx", "*.?sproj") if _has_dotnet_tests(folder, name)]
    if not names:
        return None
    name = min(names, key=len)  # `Shop.sln` rather than `Shop.Samples.sln`
    argument = f" {name}" if len(folder.find("*.sln*", "*.*proj")) > 1 else ""
    check = [f"dotnet format{argument} --verify-no-changes"] if "--verify-no-changes" in folder.ci else []
    return CommandSteps(name, [], [*check, f"dotnet test{argument}"])


def _has_dotnet_tests(folder: ProjectFolder, name: str) -> bool:
    pattern = r"Test\.Sdk" if name.endswith("proj") else r"Test|Spec|\btest"
    return bool(re.search(pattern, folder.read(name)))


def detect_cmake(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a CMake project with tests, and switch them on if they are optional."""
    if not folder.find("CMakeLists.txt") or any(parent.find("CMakeLists.txt") for parent in folder.parents):
        return None
    if not CMAKE_TESTS.search(folder.read("CMakeLists.txt", "test*/CMakeLists.txt")):
        return None
    option = CMAKE_TEST_OPTION.search(folder.read("CMakeLists.txt"))
    definition = f" -D{option[1]}=ON" if option else ""
    check = [
        f"mkdir -p {CMAKE_BUILD}",
        f"echo '*' > {CMAKE_BUILD}/.gitignore",  # CMake has no standard output folder that every project ignores
        f"cmake -B {CMAKE_BUILD}{definition}",
        f"cmake --build {CMAKE_BUILD} -j 4",
        f"ctest --test-dir {CMAKE_BUILD} --output-on-failure --no-tests=error",
    ]
    # No check keeps the build folder, whose cached options and old programs could let a broken commit pass.
    if which("ccache"):
        check.insert(0, USE_CCACHE)
    return CommandSteps("CMakeLists.txt", [], check)


def detect_make(folder: ProjectFolder) -> CommandSteps | None:
    """Detect a Makefile with a target for tests."""
    targets = re.findall(r"(?m)^(lint|tests?|check) *:(?!:?=)", folder.read("Makefile"))
    test = next((target for target in ("test", "tests", "check") if target in targets), "")
    if not test:
        return None
    check = ["make lint"] if "lint" in targets and "make lint" in folder.ci else []
    return CommandSteps("Makefile", [], [*check, f"make {test}"])
