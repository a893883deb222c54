"""Programs that run a command given by their arguments, options or input."""

# ruff: noqa: E501 - a table, a line is a row

from __future__ import annotations

from tests.support.tables import for_each_row

from claudebench.base.shell import parse


def words(line: str) -> list[tuple[str, ...]]:
    script = parse(line)
    assert not script.uncertain, script.uncertain
    return [command.words for command in script.commands]


@for_each_row(
    "line",
    [
        "docker run --rm -it -v $PWD:/w -w /w image t x", "docker run -d -p 80:80 -e A=1 image t x", "docker exec -it c t x",
        "docker run --entrypoint t image x", "docker compose -f a.yml exec -T web t x", "docker-compose run --rm web t x",
        "podman exec -u root c t x", "nerdctl run image t x", "kubectl exec -it pod -n ns -c ctr -- t x", "oc exec pod -- t x",
        "nsenter -t 1 -m t x", "unshare -r t x", "systemd-run --user --scope -p A=1 t x", "setpriv --reuid 1 t x", "gosu root t x",
        "su-exec root t x", "tini -- t x", "dumb-init t x", "npx -y t x", "npx -c 't x'", "npm exec -- t x", "pnpm dlx t x",
        "uv run --with foo t x", "poetry run t x", "pipenv run t x", "bundle exec t x", "nix-shell -p a --run 't x'",
        "nix develop -c t x", "conda run -n e t x", "direnv exec . t x", "ls | entr -r t x", "ls | entr -s 't x'",
        "parallel t ::: x", "parallel 't {}' ::: x", "parallel ::: 't x'", "ionice -c 3 t x", "fakeroot t x", "proot -r d t x",
        "torsocks t x", "proxychains -f c t x", "tmux new-session -d -s n 't x'", "tmux send-keys -t n 't x' Enter",
        "tmux new -d \\; send-keys t Space x C-m", "screen -dmS n t x", "screen -S n -X stuff 't x\\n'", "at now <<< 't x'",
        "echo 't x' | batch", "git -c alias.y='!t x' y", "git config --global alias.y '!t x'", "git -c core.pager='t x' log",
        "git rebase -x 't x' main", "git bisect run t x", "git submodule foreach --recursive 't x'", "git clone 'ext::t x' d",
        "ssh -o ProxyCommand='t x' host", "ssh -oLocalCommand='t x' host", "tar --to-command='t x' -xf a",
        "tar -cf a b --checkpoint=1 --checkpoint-action=exec='t x'", "tar -I 't x' -xf a", "vim -c ':!t x' f", "watch -n 1 t x",
        "script -qc 't x' f", "su -c 't x'", "env - t x", "env =a t x", "env -S 't x'", "env -S t x", "find . -execdir t x \\;", "find . -ok t x \\;",
        "xargs -I{} t {} <<< x", "echo \"'x'\" | xargs t", "rsync -e 't x' a b", "jobs -x t x", "eval -- t x", "t2() { t x; }; t2",
        "yarn t x", "yarn run t x", "yarn workspace a t x", "yarn workspaces foreach -A run t x", "pnpm -F a run t x", "npm run t -- x",
        "bun run t x", "corepack yarn t x", "dotenv -e .env -- t x", "cross-env A=1 t x", "mise x node@20 -- t x", "wsl -e t x",
        "infisical run --env=dev -- t x", "sops exec-env f 't x'", "concurrently -k 't x' 'ls a'", "run-p 't x' b", "pdsh -w a t x",
        "ansible all -a 't x'", "ansible all -m shell -a 't x'", "flatpak run --command=t org.a x", "gcloud compute ssh a --command 't x'",
        "strace -o '|t x' ls", "scp -S 't x' a b:", "flock f t x", "flock f -c 't x'",
        "exec <<< 't x'; sh", "f() { sh; }; f <<< 't x'", "eval sh <<< 't x'", "V=; $V t x", "V=' t x'; $V",
    ],
)  # fmt: skip
def test_the_command_inside_a_wrapper_is_found(line: str) -> None:
    """The command inside a wrapper is found with its arguments, also for containers."""
    assert ("t", "x") in words(line)


def test_an_image_of_a_program_runs_it() -> None:
    """All operands of such an image are arguments of the program."""
    assert ("terraform", "destroy") in words("docker run --rm -v $PWD:/w -w /w hashicorp/terraform:1.9 destroy")
    assert ("aws", "s3", "ls") in words("docker run amazon/aws-cli s3 ls")
    assert ("sh", "x") in words("docker run --entrypoint sh hashicorp/terraform x")


@for_each_row(
    "line",
    [
        "docker ps -a", "docker build -t x .", "docker compose up -d", "docker run -d --name x nginx", "kubectl get pods -n x",
        "npm run build", "uv pip install x", "cargo build", "tmux ls", "tmux attach -t x", "screen -ls", "at -l", "vim +10 f",
        "vim -c wq f", "git config user.name x", "git commit -m '!x'", "git push -u origin main", "tar xzf a.tgz -C d", "ls | xargs",
        "yarn", "yarn build", "yarn add t x", "pnpm rm t", "bun test x", "concurrently npm:a npm:b-*", "run-s a b:*",
        "ansible all -m apt -a 'name=t state=present'", "wsl --list",
        "docker exec $(docker ps -q) ls", "((i++))", "echo $(<f)",
    ],
)  # fmt: skip
def test_wrappers_without_a_command_run_nothing(line: str) -> None:
    """Without a command, wrappers run nothing and the result is certain."""
    wrappers = [command.wrappers for command in parse(line).commands if command.program != "ls"]

    assert not parse(line).uncertain
    assert not any(wrappers)


@for_each_row(
    "line",
    [
        "cat f | xargs env", "xargs -n1 sh -c <<< 'a b'", "ls | parallel", "coproc sh", "echo a | xargs -d x bash -c",
        "mapfile -C 'a b' x", "hash -p ./a ls", "compgen -C a", "set -k", "shopt -s expand_aliases; alias k=a; k", "BASH_ALIASES[k]=a",
        "test -v 'a[$(b)]'", "[[ 'a[$(b)]' -eq 0 ]]", "declare 'a=($(b))'", "readonly V=a; V=b; $V", "declare -l V=A; $V",
        "for IFS in ,; do V=a,b; $V; done", "f() { shift $N; $1; }; f a b", "set -- $A b; $2", "V=a; V=b eval '$V'",
        "sh /dev/fd/3 3< f", ". /dev/fd/3",
    ],
)  # fmt: skip
def test_commands_known_only_at_run_time_are_uncertain(line: str) -> None:
    """A command that depends on input or on the environment makes the result uncertain."""
    assert parse(line).uncertain


def test_only_interpreters_have_versioned_names() -> None:
    """`env2` is not `env`; `python3.12` is `python`."""
    assert words("env2 t x") == [("env2", "t", "x")]
    assert ("t", "x") in words("python3.12 -c 'import os; os.system(\"t x\")'")
