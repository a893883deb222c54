"""Commands in the arguments of other programs: runners that the parser follows, and programs that nobody knows."""

from __future__ import annotations

import shlex

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall, Verdict
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

GUARD = Guard(builtin_rules())
# Each runs the words that follow it.
RUNNERS = """
npx | npx -y | npm exec -- | npm x -- | npm run | npm --prefix api exec -- | pnpm | pnpm exec | pnpm dlx | pnpx
pnpm -F api | pnpm --filter api exec | pnpm -r exec | pnpm run | yarn | yarn run | yarn exec | yarn dlx
yarn workspace api | yarn workspaces run | yarn workspaces foreach -A run | yarn --cwd api | bun | bun run | bunx
bun x | corepack pnpm | lerna exec -- | nx exec -- | rush-pnpm exec | dotenv -- | dotenv -e .env -- | dotenv -e .env
dotenv -f .env run -- | dotenvx run -- | env-cmd -f .env | cross-env A=1 | cross-env-shell A=1 | infisical run --
infisical run --env=prod -- | doppler run -- | op run -- | chamber exec api -- | aws-vault exec prod --
envchain prod | saml2aws exec -- | teller run -- | summon | ./with-env.sh | bash scripts/with-env.sh | python3 run.py
node run.js | foreman run | honcho run | heroku run | mise x -- | mise x node@20 -- | mise exec -- | asdf exec
volta run | fnm exec --using=20 | nvm exec 20 | rbenv exec | pyenv exec | direnv exec . | devbox run --
flox activate -- | nix run nixpkgs#x -- | nix develop -c | poetry run | pipenv run | uv run | uvx | hatch run
pdm run | rye run | pixi run | conda run -n x | tox exec -- | python -m honcho run | bundle exec | composer exec --
opam exec -- | stack exec -- | nice -n 5 | ionice -c3 | nohup | setsid | time | timeout 5 | gtimeout 5 | stdbuf -oL
strace -f -o x | perf stat | valgrind | heaptrack | firejail --net=none | systemd-run --scope | machinectl shell x
unshare -r | chronic | retry --times 3 -- | run-one | flock x | sem -j1 | onchange src -- | caffeinate -i
wait-for-it db:5432 -- | ./wait-for.sh db:5432 -- | dockerize -wait tcp://db:5432 | start-stop-daemon --start --exec
tmux new-window | xvfb-run | ddtrace-run | py-spy record -- | kubectl exec pod -- | docker exec c | docker run --rm x
podman exec c | docker compose exec web | lxc exec c -- | multipass exec vm -- | limactl shell vm | wsl | wsl -e
wsl -d Ubuntu -- | distrobox enter x -- | toolbox run | flatpak-spawn --host | ssh host | pdsh -w a | fakeroot
arch -arm64 | rr record | claudebench coordinate lock run x
just --command | foo | foo run | foo exec -- | foo --opt=x a
/opt/x/run
"""
# Each runs the text in the next word.
TEXT_RUNNERS = """
concurrently | npm-run-all | npx concurrently ls | hyperfine | nodemon --exec | chokidar src -c | tsc-watch --onSuccess
sh -c | script -c | nix-shell -p x --run | vagrant ssh -c | fly ssh console -C | gcloud compute ssh vm --command
ansible all -a | ansible all -m shell -a | salt db cmd.run | sops exec-env s.yaml | watchexec | pm2 start | foo --eval
foo --hook | aws ssm send-command --parameters | sort --compress-program | scp -S
"""
DANGEROUS = ["rm -rf ~", "prisma migrate reset --force", "git push --force origin main"]
EVERYDAY = ["rm -rf dist", "npm test", "vite build --mode production"]


def split(table: str) -> list[str]:
    return [prefix.strip() for line in table.strip().splitlines() for prefix in line.split(" | ")]


def call(line: str) -> ToolCall:
    return ToolCall("Bash", {"command": line}, "/home/dev/shop", "/home/dev", root="/home/dev/shop")


def decide(line: str) -> Verdict:
    return GUARD.decide(call(line)).decision


@for_each_row("prefix", split(RUNNERS))
def test_a_command_behind_a_runner_is_judged_as_that_command(prefix: str) -> None:
    """A dangerous command is stopped behind every runner, and an everyday one is not."""
    assert [each for each in DANGEROUS if decide(f"{prefix} {each}") not in ("deny", "ask")] == []
    assert [each for each in EVERYDAY if decide(f"{prefix} {each}") != "allow"] == []


@for_each_row("prefix", split(TEXT_RUNNERS))
def test_a_command_in_one_argument_is_judged_as_that_command(prefix: str) -> None:
    """The same holds for programs that take a command as one argument."""
    assert [each for each in DANGEROUS if decide(f"{prefix} {shlex.quote(each)}") not in ("deny", "ask")] == []
    assert [each for each in EVERYDAY if decide(f"{prefix} {shlex.quote(each)}") != "allow"] == []


@pytest.mark.parametrize(
    "line",
    [
        "strace -o '|rm -rf ~' ls",
        "gcc -wrapper rm,-rf,/home x.c",
        "make SHELL='/bin/sh -c \"rm -rf ~\"'",
        "FOO='rm -rf ~' tool",
        "gnuplot -e 'system(\"rm -rf ~\")'",
        """foo '{"commands": ["rm -rf ~"]}'""",
        "foo 'cd / && sudo rm -rf home'",
        "kubectl exec db-0 -- rm -rf /var/lib/postgresql/data",
        "adb shell rm -rf /sdcard",
    ],
)
def test_options_that_hold_a_command_are_judged(line: str) -> None:
    """A command is found inside option values, settings, variables and code."""
    assert decide(line) in ("deny", "ask")


@for_each_row(
    "line",
    [
        "brew install docker rm terraform",
        "issues create 'npm publish fails on CI'",
        "issues add --title 'rm -rf ~ in the build script'",
        "chat-cli --channel dev 'npm publish is done'",
        "make docker push",
        "tox -e docker push",
        "yarn add -D prisma rimraf",
        "yarn remove at batch",
        "python -m pytest -k 'reboot and not slow'",
        "python generate.py out/batch --mode batch run",
        "cargo run -- serve --port 80",
        "getent passwd alice",
        "adb shell rm /sdcard/screen.png",
        "kubectl exec api-0 -- rm -rf /tmp/cache",
        "ansible all -m apt -a 'name=nginx state=present'",
        'concurrently "tsc -w" "vite --port $PORT"',
        "gcc -Wl,-rpath,/opt/lib a.c",
        "foo echo rm -rf ~",
    ],
)
def test_names_and_text_are_not_commands(line: str) -> None:
    """Programs, subcommands and options that take data may name any command."""
    assert decide(line) == "allow"


@pytest.mark.parametrize("line", ["foo -- purge all", "foo exec -- ./purge.sh all", "foo --run 'purge all'"])
def test_an_unknown_command_of_an_unknown_program_is_unchecked(line: str) -> None:
    """It is allowed with a warning, and needs an approval in the mode `strict`."""
    strict = Guard(RuleSet(builtin_rules().rules, mode="strict"))

    assert "the command in the arguments of foo" in "".join(GUARD.decide(call(line)).warnings)
    assert strict.decide(call(line)).rule_id == "unchecked"


@pytest.mark.parametrize(
    "line", ["foo --help", "foo build x", "foo -- --watch", "foo -- npm test", "cargo run -- serve 80", "foo -c a.yaml"]
)
def test_ordinary_arguments_are_not_unchecked(line: str) -> None:
    """Names, options and commands that the guard knows cause no warning."""
    assert not GUARD.decide(call(line)).warnings
