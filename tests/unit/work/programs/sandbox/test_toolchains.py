"""Which installations and settings of a home directory a sandbox gets."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

import claudebench
from claudebench.work.programs.sandbox.admission import FileAdmission
from claudebench.work.programs.sandbox.file_tree import SandboxFileTree
from claudebench.work.programs.sandbox.policy import Mount
from claudebench.work.programs.sandbox.registry_settings import list_files_with_credentials
from claudebench.work.programs.sandbox.toolchains import ToolFolders, find_tool_access

if TYPE_CHECKING:
    from claudebench.work.programs.sandbox.policy import SandboxAccess


class ToolHome:
    """A home directory with the checkout `code/shop`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.checkout = path / "code/shop"
        self.environment = {"HOME": str(path)}
        subprocess.run(["git", "init", "-q", self.checkout], check=True)

    def write(self, name: str, text: str = "") -> None:
        """Create an executable file."""
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(text)
        (self.path / name).chmod(0o755)

    def link(self, name: str, target: str) -> None:
        """Create a link to another path of the home directory."""
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).symlink_to(self.path / target)

    def set_path(self, *folders: str) -> None:
        """Set `PATH` to folders of the home directory."""
        self.environment["PATH"] = ":".join(str(self.path / folder) for folder in folders)

    def access(self) -> SandboxAccess:
        """Return what a sandbox would get now."""
        folders = ToolFolders(self.checkout, self.path.parent / "copies", FileAdmission(closed=(self.checkout,)))
        return find_tool_access(self.environment, folders)

    def visible(self, *names: str) -> list[str]:
        """Return the paths that lie in a mount."""
        targets = [mount.target for mount in self.access().mounts]
        return [name for name in names if any(map((self.path / name).is_relative_to, targets))]

    def copy_of(self, name: str) -> Path:
        """Return the file that is mounted at a path."""
        return {mount.target: mount.source for mount in self.access().mounts}[self.path / name]


@pytest.fixture
def home(tmp_path: Path) -> ToolHome:
    """Return a home directory without tools."""
    return ToolHome(tmp_path.resolve() / "home")


def test_a_program_brings_its_installation(home: ToolHome) -> None:
    """Links and `#!` lines are followed to every installation that a program on PATH needs, all read-only."""
    needed = [
        "venv/pyvenv.cfg",
        "venv/lib/tox.py",
        "python-3.13.1/lib/os.py",
        "js/node_modules/ms/index.js",
        "go/src/a",
    ]
    for name in (*needed, "python-3.13.1/bin/python3", "js/node_modules/xo/bin/xo", "go/bin/go", "go/pkg/tool/vet"):
        home.write(name)
    home.link("python-3.13", "python-3.13.1")
    home.link("venv/bin/python", "python-3.13/bin/python3")
    home.write("bin/tox", f"#!{home.path}/venv/bin/python\n")
    home.link("bin/xo", "js/node_modules/xo/bin/xo")
    home.link("bin/loop", "bin/loop")
    home.set_path("bin", "go/bin")
    needed += ["python-3.13/lib/os.py", claudebench.__file__]
    assert home.visible(*needed) == needed
    assert not any(mount.is_writable for mount in home.access().mounts)


def test_the_surroundings_of_programs_stay_hidden(home: ToolHome) -> None:
    """No entry of PATH opens the home directory, shared data, a tool's login or the folder around the checkout."""
    programs = ["bin/a", ".local/bin/a", ".cargo/bin/a", "dotfiles/bin/a"]
    private = [".ssh/id", "share/taxes", ".local/share/keyrings/a", ".cargo/credentials.toml", "dotfiles/env", "code/a"]
    for name in programs + private:
        home.write(name)
    home.set_path("", "/", "code", ".local", *(str(Path(name).parent) for name in programs))
    assert home.visible(*programs, *private) == programs


def test_a_repository_cannot_choose_a_mount(home: ToolHome) -> None:
    """Links, scripts and settings in a checkout open nothing, even if the user's own link or variable leads there."""
    home.write("private/key")
    key = home.path / "private/key"
    home.link("code/shop/linked", "private")
    home.write("code/shop/bin/script", f"#!{key}\n")
    home.write("code/shop/npmrc", f"cafile={key}\n")
    home.write("code/shop/.git/config", f"[core]\nexcludesFile={key}\n")
    home.write(".gitconfig", f"[include]\npath={home.checkout}/.git/config\n")
    home.link("bin/script", "code/shop/bin/script")
    home.link("bin/link", "code/shop/linked/key")
    home.set_path("bin", "code/shop/bin", "code/shop/linked")
    home.environment["NPM_CONFIG_USERCONFIG"] = f"{home.checkout}/npmrc"
    home.environment["SSL_CERT_FILE"] = f"{home.checkout}/linked/key"
    assert not [mount for mount in home.access().mounts if key.is_relative_to(mount.source)]


def test_a_version_manager_can_add_a_version(home: ToolHome) -> None:
    """Each version is mounted alone, also one that the user installs while the worker runs."""
    home.access()
    home.write(".pyenv/versions/3.12.1/bin/python")
    assert home.visible(".pyenv/versions/3.12.1", ".pyenv/versions/3.13.0") == [".pyenv/versions/3.12.1"]


@pytest.mark.needs("bwrap")
def test_the_alias_of_a_version_stays_a_link(home: ToolHome, tmp_path: Path) -> None:
    """A manager can replace the link to a version, as uv does for each download. The next start restores it."""
    home.write(".pyenv/versions/3.13.1/os.py", "code")
    home.link(".pyenv/versions/3.13", ".pyenv/versions/3.13.1")
    private = tmp_path / "private"
    private.mkdir()
    script = f"cd {home.path}/.pyenv/versions && cat 3.13/os.py && ! touch 3.13/os.py && rm 3.13 && mkdir 3.13"
    for _ in range(2):
        tree = SandboxFileTree([], private, FileAdmission())
        tree.add([Mount(private, home.path, is_writable=True), *home.access().mounts])
        assert subprocess.check_output(["bwrap", "--unshare-user", *tree.prepare(), "sh", "-c", script]) == b"code"


def test_shims_are_a_writable_copy(home: ToolHome) -> None:
    """A manager can renew its shims without changing the user's, and the next start follows no link among them."""
    home.write(".pyenv/shims/python", "shim")
    home.set_path(".pyenv/shims")
    [shims] = [mount for mount in home.access().mounts if mount.is_writable]
    (shims.source / "python").unlink()
    (shims.source / "python").symlink_to(home.path / "planted")
    assert home.copy_of(".pyenv/shims") == shims.source
    assert (home.path / ".pyenv/shims/python").read_text() == "shim"
    assert not (home.path / "planted").exists()


def test_pnpm_keeps_its_store_in_the_cache(home: ToolHome) -> None:
    """The store is named beside the user's other settings, so that it cannot become part of a change."""
    home.write(".config/pnpm/rc", "store-dir=/data\nsave-exact=true")
    assert home.copy_of(".config/pnpm/rc").read_text() == f"save-exact=true\nstore-dir={home.path}/.cache/pnpm-store\n"


def test_moved_caches_lead_to_the_sandbox_cache(home: ToolHome) -> None:
    """A cache that the user has moved is replaced. Switches and caches in the worktree stay."""
    home.environment |= {"UV_CACHE_DIR": "/data/uv", "UV_NO_CACHE": "1", "PWD": "/t-1", "RUFF_CACHE_DIR": "/t-1/ruff"}
    variables = home.access().variables
    assert Path(variables["UV_CACHE_DIR"]).parent == home.path / ".cache"
    assert variables.keys().isdisjoint({"UV_NO_CACHE", "RUFF_CACHE_DIR"})


@for_each_row(
    ("name", "text"),
    [
        (".npmrc", "@a:registry=https://r.example\n//r.example/:_authToken=canary\n_auth = canary\n; was canary"),
        (".yarnrc", 'registry "https://r.example"\n"//r.example/:_password" "canary"'),
        (".yarnrc.yml", "npmScopes:\n a:\n  npmAuthToken: >\n   canary\n  npmRegistryServer: https://r.example"),
        (".yarnrc.yml", 'npmAuthIdent: "a:canary"\nnpmRegistryServer: https://r.example'),
        (".config/pip/pip.conf", "[global]\ncache-dir=/canary\nextra-index-url =\n  https://a:canary@r.example"),
        (".config/uv/uv.toml", '[[index]]\nurl = "https://canary@r.example"'),
        (".bunfig.toml", '[install]\nregistry = { url = "https://r.example", token = "canary" }'),
        (".cargo/config.toml", '[registries.a]\nindex = "sparse+https://r.example"\ntoken = """\ncanary"""'),
        (".config/go/env", "GOPROXY=https://a:canary@r.example,direct"),
        (".condarc", "channels:\n  - https://r.example/t/ab-canary-0123456789/main"),
        (".bundle/config", 'BUNDLE_MIRROR__ALL: "https://r.example"\nBUNDLE_R__EXAMPLE: "canary"'),
        (".bundle/config", 'BUNDLE_MIRROR__ALL: "https://r.example"\nBUNDLE_HTTPS://R__EXAMPLE/: "a:canary"'),
        (".m2/settings.xml", "<url>https://r.example</url><proxy><password>canary</password></proxy>"),
    ],
)
def test_registry_settings_lose_their_credentials(home: ToolHome, name: str, text: str) -> None:
    """The copy of a settings file has the registry's address and no credential, and the user can learn of that."""
    home.write(name, text)
    copy = home.copy_of(name).read_text()
    assert "https://r.example" in copy
    assert "canary" not in copy
    assert home.path / name in list_files_with_credentials(home.environment)


def test_registry_settings_keep_certificates_and_passed_variables(home: ToolHome) -> None:
    """The certificate that a file names is readable, and a reference stays if the sandbox has its variable."""
    kept = "cafile=~/company.pem\n//a/:_authToken=${NPM_TOKEN}\n"
    home.write("company.pem")
    home.write(".npmrc", kept + "//b/:_authToken=${OTHER_TOKEN}\n")
    home.environment["NPM_TOKEN"] = "named by the user"
    assert home.copy_of(".npmrc").read_text() == kept
    assert home.visible("company.pem")


def test_git_keeps_its_global_settings(home: ToolHome) -> None:
    """Conditional includes, the ignore file and global hooks apply. Credentials and settings that need a key do not."""
    settings = """
        [includeIf "gitdir:~/code/"] path = work.gitconfig
        [core] excludesFile = ~/ignore
        [core] hooksPath = ~/hooks
        [github] token = canary
        [http "https://a.example"] extraHeader = X-Login: canary
        [url "git@b.example:"] insteadOf = https://b.example/
        [url "https://canary@c.example/"] insteadOf = c:
        [commit] gpgSign
    """
    home.write(".gitconfig", settings)
    home.write("work.gitconfig", r"[user] name = Ada \"L\"")
    home.write("ignore")
    home.write("hooks/pre-commit")
    listing = subprocess.check_output(["git", "config", "--list", "--file", home.copy_of(".gitconfig")], text=True)
    assert listing.splitlines() == [
        'user.name=Ada "L"',
        "core.excludesfile=~/ignore",
        "core.hookspath=~/hooks",
        "url.https://c.example/.insteadof=c:",
    ]
    assert home.visible("ignore", "hooks/pre-commit", "work.gitconfig") == ["ignore", "hooks/pre-commit"]


def test_an_installation_loses_its_credentials(home: ToolHome) -> None:
    """Global settings and activation scripts inside a toolchain keep everything but their secrets."""
    files = {
        "conda/envs/other/conda-meta/state": '{"env_vars": {"OPENAI_API_KEY": "canary", "MODE": "kept"}}',
        "conda/envs/other/etc/conda/activate.d/keys.sh": "export DB_PASSWORD='canary 1' MODE=kept",
        "conda/.condarc": "channels:\n  - https://ada:canary@example.com/kept",
        ".nvm/versions/node/v22/etc/npmrc": "//example.com/:_authToken=canary\nregistry=https://example.com/kept",
        "venv/bin/postactivate": "export STRIPE_SECRET_KEY=canary; MODE=kept",
        "venv/bin/activate.fish": "set -gx GH_TOKEN canary\nset -gx MODE kept",
        "maven/conf/settings.xml": "<settings><servers><password>canary</password></servers>kept</settings>",
        "scripts/.env": "API_TOKEN=canary\nMODE=kept",
    }
    for name, text in files.items():
        home.write(name, text)
    for name in ("conda/conda-meta/history", "conda/bin/conda", "maven/bin/m2.conf", "venv/bin/activate"):
        home.write(name, "MODE=kept")
    home.link("current", "conda")
    home.set_path("current/bin", "venv/bin", "maven/bin", "scripts")

    for name in (*files, "current/.condarc"):
        text = home.copy_of(name).read_text()
        assert "kept" in text, name
        assert "canary" not in text, name
    assert home.path / "venv/bin/activate" not in {mount.target for mount in home.access().mounts}
