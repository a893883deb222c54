"""Wrappers: programs such as `sudo`, `timeout` and `docker run`, whose operands are another command."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace


class Wrapper(msgspec.Struct, frozen=True):
    """The argument syntax of a program that runs another command."""

    values: frozenset[str] = frozenset()  # options that take the next word
    skip: int = 0  # operands before the command, which can follow `--` then
    code: frozenset[str] = frozenset()  # options whose value is shell code
    tail: frozenset[str] = frozenset()  # options after which all words are the command
    flags: frozenset[str] = frozenset()  # if set, all other options take the next word
    entrypoint: str = ""  # option that names the program, such as `--entrypoint`
    joined: bool = False  # the operands are joined and run as shell code
    lines: bool = False  # every operand with a space is a command line: `concurrently 'tsc -w' 'vite dev'`
    same_program: bool = False  # the operands are arguments of the same program: `yarn workspace api add x`
    anywhere: bool = False  # options may follow operands, and no operand is a command
    chdir: frozenset[str] = frozenset()  # options that set the working directory
    double_dash: bool = False  # the command follows `--`, if present
    versioned: bool = False  # the command may be the name of a package: `npx rimraf@5 dist`


def _wrapper(values: str = "", skip: int = 0, *, code: str = "", tail: str = "", **fields: bool) -> Wrapper:
    """Build a `Wrapper` from space-separated option names. `fields` sets its boolean fields, such as `joined`."""
    wrapper = Wrapper(frozenset(values.split()), skip, frozenset(code.split()), frozenset(tail.split()))
    return replace(wrapper, **fields)


def _verbs(*lines: str) -> frozenset[str]:
    return frozenset(" ".join(lines).split())


def _for_each(names: str, spec: Wrapper) -> dict[str, Wrapper]:
    """Map each of the comma-separated program names to the same argument syntax."""
    return dict.fromkeys(names.split(", "), spec)


def _container(skip: int = 1, entrypoint: str = "") -> Wrapper:
    """Return the syntax of `docker run` and similar commands, whose first operand is an image or a container."""
    return Wrapper(skip=skip, flags=_CONTAINER_FLAGS, entrypoint=entrypoint)


_CONTAINER_FLAGS = frozenset({
    "-d", "-i", "-t", "-P", "-q", "-T", "-l", "--detach", "--interactive", "--tty", "--rm", "--init", "--privileged",
    "--read-only", "--no-healthcheck", "--sig-proxy", "--publish-all", "--oom-kill-disable", "--quiet", "--no-TTY",
    "--no-deps", "--build", "--service-ports", "--use-aliases", "--quiet-pull", "--remove-orphans", "--stdin",
    "--replace", "--rmi", "--no-hosts", "--tls-verify", "--latest", "--help",
})  # fmt: skip
_SUDO = "-u -g -h -p -C -r -t -T -U -D -R --user --group --host --prompt --close-from --role --type --chdir --chroot"
_SSH = "-B -b -c -D -E -e -F -I -i -J -L -l -m -O -o -p -Q -R -S -W -w"
_GNU_PARALLEL = "-j -n -N -I -a -S -P -L -d --jobs --colsep --delay --timeout --joblog --tmpdir --workdir --arg-file"
_SYSTEMD = "-u -p -t -E -H -M --unit --property --slice --uid --gid --nice --working-directory --setenv --description"
_UV = "-p --with --python --project --directory --extra --group --env-file --index-url --with-requirements --package"
_CLAUDEBENCH_WORKER = "--concurrency --min --max --roles --types --timeout --from --url --workspace --token-file"
_NPX = "-p --package --node-arg"
_CONCURRENTLY = "-n -c -l -m -t --names --prefix --prefix-colors --max-processes --restart-tries --restart-after"
_SECRETS = "-p -c --project --config --env --path"

# wrappers that pass their environment to the command
INHERITING_WRAPPERS = frozenset({
    "env", "nice", "ionice", "timeout", "time", "nohup", "setsid", "stdbuf", "unbuffer", "command", "builtin", "exec",
    "xargs", "find", "taskset", "chrt", "strace", "ltrace", "caffeinate", "cpulimit", "prlimit", "numactl",
    "flock", "setpriv", "eatmydata", "chronic", "systemd-inhibit", "xvfb-run", "busybox",
    "claudebench", "cross-env", "dotenv", "dotenvx", "env-cmd", "infisical", "mise", "yarn", "pnpm", "npm",
    "bun", "gtimeout", "corepack",
})  # fmt: skip
# container images that are used like a program, and its name
IMAGE_PROGRAMS = {
    "aws-cli": "aws", "opentofu": "tofu", "alpine-git": "git", "azure-cli": "az",
    **{name: name for name in ("terraform", "terragrunt", "kubectl", "helm", "flyway", "liquibase", "migrate")},
    **{name: name for name in ("restic", "rclone", "doctl", "eksctl", "flyctl", "dbmate", "mc", "crane", "skopeo")},
}  # fmt: skip
# npm packages whose program has another name: `npx firebase-tools deploy`
PACKAGE_PROGRAMS = {
    **{f"{name}-cli": name for name in ("netlify", "eas", "expo", "contentful", "vercel", "storyblok", "appcenter")},
    **{f"@{name}/cli": name for name in ("shopify", "sanity", "strapi", "railway")},
    "firebase-tools": "firebase", "@angular/cli": "ng", "@sentry/cli": "sentry-cli", "@hubspot/cli": "hs",
    "@aws-amplify/cli": "amplify", "@ionic/cli": "ionic", "@changesets/cli": "changeset",
    "@azure/static-web-apps-cli": "swa", "@react-native-community/cli": "react-native",
}  # fmt: skip
# programs with subcommands, and their options that take the next word
_SUBCOMMAND_OPTIONS: dict[str, str] = {
    "west": "-z",
    "repo": "",
    **dict.fromkeys(("docker", "podman", "nerdctl"), "-c -H -l --context --host --log-level --config --connection -n"),
    "docker compose": "-f -p --file --project-name --profile --env-file --project-directory --ansi --progress",
    "podman compose": "-f -p --file --project-name --profile --env-file",
    "nerdctl compose": "-f -p --file --project-name --profile --env-file",
    "docker-compose": "-f -p --file --project-name --profile --env-file --project-directory",
    "podman-compose": "-f -p --file --project-name --profile --env-file",
    "docker container": "", "podman container": "", "nerdctl container": "",
    **dict.fromkeys(("kubectl", "oc"), "-n -s --namespace --context --kubeconfig --cluster --user --as --server"),
    "pnpm": "-C --dir --filter -F", "npm": "-w --workspace --prefix -C", "yarn": "--cwd", "uv": "--directory --project",
    "poetry": "-C -P --directory --project", "hatch": "-e --env -p --project", "conda": "", "mamba": "",
    "micromamba": "", "direnv": "", "nix": "", "bundle": "", "pipenv": "", "pdm": "-p --project", "pipx": "",
    "mise": "-C --cd -E --env", "rbenv": "", "pyenv": "", "aws-vault": "", "doppler": "", "op": "", "lxc": "",
    "vagrant": "", "perf": "", "cargo": "", "uv tool": "", "claudebench": "--url --token-file",
    "claudebench coordinate": "", "claudebench coordinate lock": "",
    **dict.fromkeys(("npm run", "npm run-script", "yarn run", "yarn workspaces", "pnpm run", "bun", "bun run"), ""),
    **dict.fromkeys(("dotenvx", "infisical", "chamber", "saml2aws", "sops", "teller", "foreman", "honcho"), ""),
    **dict.fromkeys(("asdf", "rtx", "volta", "fnm", "rye", "pixi", "devbox", "composer", "flatpak", "toolbox"), ""),
    **dict.fromkeys(("multipass", "limactl", "colima", "distrobox", "incus", "newrelic-admin"), ""),
    **dict.fromkeys(("heroku", "gcloud compute"), ""),
    "adb": "-s -t -H -P",
    **dict.fromkeys(("fly", "flyctl", "fly ssh", "flyctl ssh"), "-a --app"),
    "gcloud": "--project --account --configuration --zone",
}  # fmt: skip
SUBCOMMAND_PROGRAMS = {name: _wrapper(options) for name, options in _SUBCOMMAND_OPTIONS.items()}
# the subcommands of package managers; everything else is a program or a script of the package: `yarn prisma migrate`
PACKAGE_MANAGERS: dict[str, frozenset[str]] = {
    **dict.fromkeys(("npm run", "npm run-script", "yarn run", "pnpm run", "bun run"), frozenset()),
    "yarn": _verbs(
        "access add audit autoclean bin cache check config constraints create dedupe explain global help import info",
        "init install licenses link list login logout npm outdated owner pack patch patch-commit plugin policies",
        "publish rebuild remove run search set stage tag team unlink unplug up upgrade upgrade-interactive version",
        "versions why",
    ),
    "pnpm": _verbs(
        "add approve-builds audit bin c cache cat-file cat-index config create dedupe deploy doctor env fetch",
        "find-hash get help i import info init install install-test it la licenses link list ll ln login logout ls",
        "outdated pack patch patch-commit patch-remove prune publish rb rebuild remove restart rm root run",
        "self-update server set setup show start store t tst un uninstall unlink up update upgrade version view why",
    ),
    "bun": _verbs(
        "a add audit build c create exec help i info init install link outdated patch pm publish remove repl rm run",
        "test unlink update upgrade why x",
    ),
}
WRAPPERS: dict[str, Wrapper] = {
    **_for_each("nohup, setsid, unbuffer, busybox, toybox, command, builtin, jobs, noglob, nocorrect", _wrapper()),
    **_for_each("eatmydata, chronic, pkexec, torsocks, torify, dumb-init, tini, rlwrap", _wrapper()),
    **_for_each("gosu, su-exec, setuidgid, s6-setuidgid, taskset, chrt, chroot, faketime", _wrapper(skip=1)),
    **_for_each("proxychains, proxychains4", _wrapper("-f")),
    "sudo": replace(_wrapper(_SUDO), chdir=frozenset({"-D", "--chdir"})),
    "doas": _wrapper("-u -C"),
    "env": replace(_wrapper("-u -C --unset --chdir", code="-S --split-string"), chdir=frozenset({"-C", "--chdir"})),
    "nice": _wrapper("-n --adjustment"),
    "ionice": _wrapper("-c -n --class --classdata"),
    **_for_each("timeout, gtimeout", _wrapper("-s -k --signal --kill-after", skip=1)),
    "time": _wrapper("-f -o --format --output"),
    "stdbuf": _wrapper("-i -o -e --input --output --error"),
    "exec": _wrapper("-a"),
    "strace": _wrapper("-o -e -p -s -u -E -a -b -O -S -X -P -I"),
    "ltrace": _wrapper("-o -e -p -s -u -a -n -l -x"),
    "gdb": _wrapper("-x -ex --command -d -p", tail="--args -args"),
    "valgrind": _wrapper(),
    **_for_each("afl-fuzz, afl-cmin, afl-tmin, afl-showmap, honggfuzz", _wrapper(double_dash=True)),
    "perf stat": _wrapper("-e -o -r -p -x"),
    "perf record": _wrapper("-e -o -F -c -p"),
    "hyperfine": _wrapper("-w -r -m -M --warmup --runs --export-json", code="-p --prepare --setup", joined=True),
    "caffeinate": _wrapper("-t -w"),
    "cpulimit": _wrapper("-l -p -e --limit"),
    "prlimit": _wrapper("-o --output"),
    "numactl": _wrapper("-N -m -C -i"),
    "nsenter": _wrapper("-t -S -G --target --setuid --setgid"),
    "unshare": _wrapper("-S -G -R -w --setuid --setgid --root --wd --map-user --map-group --propagation"),
    "setpriv": _wrapper("--reuid --regid --groups --inh-caps --ambient-caps --bounding-set --securebits --pdeathsig"),
    "systemd-run": _wrapper(_SYSTEMD),
    "systemd-inhibit": _wrapper("--what --who --why --mode"),
    "fakeroot": _wrapper("-l -s -i -b --lib --faked"),
    "proot": _wrapper("-r -b -w -q -m -k --rootfs --bind --cwd --qemu"),
    "xvfb-run": _wrapper("-e -f -n -s -w --server-args --server-num"),
    "dbus-run-session": _wrapper("--config-file"),
    "entr": _wrapper(code="-s"),
    "sshpass": _wrapper("-p -f -d -P"),
    "watch": _wrapper("-n -q --interval", joined=True),
    "watchexec": _wrapper("-w -e -i -f --watch --exts --ignore --filter", joined=True),
    "nodemon": _wrapper("-w -e -i --watch --ext --ignore", code="-x --exec", anywhere=True),
    "xargs": _wrapper("-I -n -P -L -d -E -s -a --max-args --max-procs --max-lines --delimiter --arg-file --max-chars"),
    "parallel": _wrapper(_GNU_PARALLEL, joined=True),
    "screen": _wrapper("-S -c -h -s -t -e -p -T"),
    "flock": _wrapper("-w -E --timeout", skip=1, code="-c --command"),
    "ssh": _wrapper(_SSH, skip=1, joined=True),
    **_for_each("scp, sftp", _wrapper("-c -D -F -i -J -l -o -P -X", code="-S", anywhere=True)),
    **_for_each("west forall, repo forall", _wrapper(code="-c", anywhere=True)),
    **_for_each("mysql, mariadb, journalctl, systemctl", _wrapper(code="--pager", anywhere=True)),
    "split": _wrapper("-a -b -C -l -n -t", code="--filter", anywhere=True),
    "sort": _wrapper("-k -S -t -T -o", code="--compress-program", anywhere=True),
    "wget": _wrapper("-o -a -e -i -O -U -P -Q -A -R -D -I -X -t -T -w", code="--use-askpass", anywhere=True),
    "man": _wrapper("-C -M -S -s -e -L -m -r", code="-P --pager", anywhere=True),
    **_for_each("adb shell, adb exec-out", _wrapper(joined=True)),
    "run-as": _wrapper("--user", skip=1),
    "mosh": _wrapper("-p --ssh --server --client", skip=1),
    "su": _wrapper("-s -g -G -w --shell --group", code="-c --command --session-command", anywhere=True),
    "runuser": _wrapper("-u -s -g -G -w --user --shell", code="-c --command"),
    "sg": _wrapper(code="-c", anywhere=True),
    "script": _wrapper("-O -I -B -T -E -m -o", code="-c --command", anywhere=True),
    "tar": _wrapper(
        code="--to-command --use-compress-program -I --rsh-command -F --info-script --new-volume-script", anywhere=True
    ),
    "rsync": _wrapper(code="-e --rsh --rsync-path", anywhere=True),
    **_for_each("docker run, podman run, nerdctl run, docker create", _container(entrypoint="--entrypoint")),
    **_for_each("docker container run, podman container run", _container(entrypoint="--entrypoint")),
    **_for_each("docker exec, podman exec, nerdctl exec, docker container exec", _container()),
    **_for_each("docker compose exec, podman compose exec, nerdctl compose exec", _container()),
    **_for_each("docker compose run, podman compose run", _container(entrypoint="--entrypoint")),
    **_for_each("docker-compose exec, podman-compose exec", _container()),
    **_for_each("docker-compose run, podman-compose run", _container(entrypoint="--entrypoint")),
    **_for_each(
        "kubectl exec, oc exec, oc rsh", _wrapper("-c -n -f --container --namespace", skip=1, double_dash=True)
    ),
    **_for_each("kubectl run, kubectl debug", _wrapper(double_dash=True, anywhere=True)),
    **_for_each("lxc exec, aws-vault exec, direnv exec", _wrapper("--env --cwd --user", skip=1, double_dash=True)),
    **_for_each("npx, pnpx, bunx, bun x", _wrapper(_NPX, code="-c --call", versioned=True)),
    **_for_each(
        "npm exec, npm x, pnpm exec, pnpm dlx, yarn dlx, yarn exec", _wrapper(_NPX, code="-c --call", versioned=True)
    ),
    "uv run": _wrapper(_UV),
    **_for_each("uvx, uv tool run", _wrapper(f"{_UV} --from", versioned=True)),
    **_for_each("poetry run, pipenv run, pdm run, bundle exec, rbenv exec, pyenv exec", _wrapper()),
    **_for_each("pipx run, op run", _wrapper("--spec --env-file", double_dash=True)),
    **_for_each("doppler run, infisical run", _wrapper(_SECRETS, code="--command", double_dash=True)),
    **_for_each("dotenv, dotenvx run", _wrapper("-e -f -v --env-file --env --file", double_dash=True)),
    **_for_each("saml2aws exec, chamber exec, teller run", _wrapper(anywhere=True, double_dash=True)),
    **_for_each("sops exec-env, sops exec-file", _wrapper(skip=1, joined=True)),
    "cross-env": _wrapper(),
    "env-cmd": _wrapper("-f -r -e --file --rc-file --environments"),
    **_for_each("foreman run, honcho run", _wrapper("-e -f -d --env", double_dash=True)),
    **_for_each("fly ssh console, flyctl ssh console", _wrapper("-a -s --app", code="-C --command", anywhere=True)),
    "gcloud compute ssh": _wrapper("--zone --project --tunnel-through-iap", code="--command", anywhere=True),
    **_for_each("asdf exec, rtx exec, rye run, devbox run, composer exec", _wrapper(double_dash=True)),
    **_for_each("volta run, pixi run", _wrapper("--node -e", double_dash=True)),
    **_for_each("fnm exec, toolbox run", _wrapper("--using -c --container")),
    **_for_each("multipass exec, limactl shell, incus exec", _wrapper(skip=1, double_dash=True)),
    **_for_each("colima ssh, distrobox enter, onchange", _wrapper(anywhere=True, double_dash=True)),
    **_for_each("wait-for-it, wait-for-it.sh", _wrapper(anywhere=True, double_dash=True)),
    **_for_each("ddtrace-run, opentelemetry-instrument, newrelic-admin run-program", _wrapper()),
    **_for_each("lima, corepack, run-one, cronic, flatpak-spawn", _wrapper()),
    **_for_each("wsl, wsl.exe", _wrapper("-d -u --distribution --user --cd --shell-type")),
    "flatpak run": replace(_wrapper("--branch --arch", skip=1), entrypoint="--command"),
    "yarn workspace": _wrapper(skip=1, same_program=True),
    **_for_each("yarn workspaces run, pnpm recursive, pnpm multi", _wrapper(same_program=True)),
    "yarn workspaces foreach": _wrapper("-j --jobs --include --exclude --from", same_program=True),
    "concurrently": _wrapper(_CONCURRENTLY, lines=True),
    **_for_each("npm-run-all, run-s, run-p, start-server-and-test, start-test", _wrapper(lines=True)),
    "tsc-watch": _wrapper(code="--onSuccess --onFailure", anywhere=True),
    "chokidar": _wrapper(code="-c --command", anywhere=True),
    **_for_each("pdsh, clush", _wrapper("-w -x -g -l -R -f -t -u", joined=True)),
    **_for_each("pssh, parallel-ssh", _wrapper("-h -H -l -p -o -e -t -O -x -X", joined=True)),
    **_for_each("conda run, mamba run, micromamba run", _wrapper("-n -p --name --prefix --cwd")),
    **_for_each("mise exec, mise x, rtx x", _wrapper(code="-c --command", anywhere=True, double_dash=True)),
    "vagrant ssh": _wrapper(code="-c --command", anywhere=True),
    "cargo watch": _wrapper(code="-s --shell", anywhere=True),
    "nix-shell": _wrapper(code="--run --command", anywhere=True),
    "hatch run": _wrapper(versioned=True),
    "nix run": _wrapper("-f -I --file --expr", versioned=True),
    **_for_each("nix develop, nix shell", _wrapper(tail="-c --command", anywhere=True)),
    "claudebench worker": _wrapper(_CLAUDEBENCH_WORKER),
    "claudebench coordinate lock run": _wrapper("--wait --lease --url --workspace --token-file", skip=1),
    **_for_each("xterm, urxvt, konsole", _wrapper(tail="-e", anywhere=True)),
}  # fmt: skip
