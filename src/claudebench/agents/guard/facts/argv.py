"""Splits the arguments of a command into options and operands.

A table lists the options of known programs that take the next word as their value: `push` is the first operand in
`git -C web push`. An option that takes a value only after some subcommands is listed if its value could be mistaken for
an operand.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

_TABLE = """
git                  -C -c --git-dir --work-tree --namespace -o --push-option --receive-pack --repo --source
git                  -m --message -F --file --author --date --template --trailer --exclude --prefix
gh,glab,hub,tea      -R --repo -q --jq -t --template --hostname -H --header --cache --preview --body --title --notes
kubectl,oc,kubecolor,k3s,microk8s,minikube                      KUBERNETES
istioctl,linkerd,cilium,kn,rancher,rke,flux,argocd,velero,ark   KUBERNETES
tilt,skaffold,garden,devspace,werf                              KUBERNETES
helm,helmfile        -n --namespace --kube-context --kubeconfig -f --file --values --set -e --environment -l --selector
docker,podman,nerdctl                  -c --context -H --host -l
docker-compose,podman-compose          -c --context -H --host -f --file -p --project-name --project-directory --profile
docker-compose,podman-compose          --env-file
aws,aws2             --profile --region --output --query --endpoint-url --ca-bundle --color --exclude --include --acl
aws,aws2             --cache-control --storage-class --content-type --metadata-directive --sse --sse-kms-key-id
fly,flyctl           -a --app -c --config -t --access-token
gcloud,gsutil,kamal  --project --account --configuration --region -d --destination
terraform,tofu,terragrunt,cdktf,pulumi -var -var-file -target -replace -state -lock-timeout -parallelism -config
terraform,tofu,terragrunt,cdktf,pulumi -s --stack -C --cwd
npm,pnpm,yarn,bun,deno,lerna,vsce,ovsx,jsr   -w --workspace --prefix -C --dir --filter -F --cwd --registry
pip,pip3,pipx,uv,easy_install          -i --index-url --extra-index-url --index --default-index -f --find-links -r -c
pip,pip3,pipx,uv,easy_install          --proxy --trusted-host
restic,rustic,borg,borgmatic,autorestic,resticprofile           BACKUP
duplicacy,btrbk,kopia,bup                                       BACKUP
rclone               --config --filter --include --exclude --transfers --max-age --min-age
curl,wget,nc,ncat,netcat,socat,scp,rsync,ftp,http,https,xh      -i --identity --cert --key --cacert --certificate
curl,wget,nc,ncat,netcat,socat,scp,rsync,ftp,http,https,xh      --private-key --netrc-file -K --config --password-file
airflow,prefect,dagster,mlflow,dvc,wandb,kaggle,hf,huggingface-cli,databricks,lakectl   EXPERIMENTS
feast,zenml,sqlmesh,great_expectations,gx,openai,modal,lightning,ray,sky,vastai         EXPERIMENTS
runpodctl,kfp,sacctmgr,superset                                                         EXPERIMENTS
patronictl,repmgr,pg_autoctl,stolonctl,srvctl,orchestrator-client,mysqlrpladmin         -c -f -h -D -d
crm,crsctl,sentinelctl,tiup                                                             -c -f -h -D -d
claudebench          --url --workspace --token-file --data-dir --redis-url --database-url --idempotency-key --agent
claudebench          --server --cwd --since --file --key --out --format --count --reason --group --id --for --burst
claudebench          --epoch --only --role --public-url --ca-file --member
claudebench          --events --description --retries --keep-seconds --timeout-ms --lines -n
claude               --model --permission-mode --add-dir --debug-file --mcp-config -s --scope
perl,ruby            -I -M -r
crontab              -u
rsync                -e --rsh --exclude
adb                  -s -t -H -P
systemctl            -H --host -M --machine -s --signal -t
pkill                -t -s -P -g -G -u -U --user --signal
killall,skill        -s --signal -u -U --user -o -y
ip                   -n -netns -f -family
ansible              -i --inventory -m --module-name -u --user -l --limit -f
swift                -A -U -K
ctr                  -n --namespace -a --address
virsh                -c --connect --pool
scancel              -u --user -A -p -t -n --name
nodetool             -h -p -u -pw
bq                   --project_id --location --dataset_id
mysqladmin,mariadb-admin                          -h -u -P -S
rabbitmqctl,rabbitmqadmin,rabbitmq-queues         -n --node -p --vhost -H -P -u -V
nats                 -s --server --context --user --password --creds
celery               -A --app -b --broker --workdir -Q
snapper              -c --config -r --root
mount                -t --types -o --options -L -U --source
vercel,vc,netlify,ntl                             --scope -S --token -t --cwd
firebase             --project -P --only --except --message -m --token
wp,drush,magento,php                              --path --url --root --uri -r -l
nmcli                -f --fields -t -w --wait
fastboot             -s --slot
sudo,doas            -u --user -g --group -h --host -p --prompt -C --close-from -r --role -t --type -T -U -D --chdir
sudo,doas            -R --chroot
ufw                  --app
iptables,ip6tables,iptables-legacy,iptables-nft,ebtables        -t
jq                   --arg --argjson --slurpfile --rawfile --indent -L -f --from-file
"""
_GROUPS = {
    "KUBERNETES": "-n --namespace --context --kubeconfig --kube-context --kubecontext --cluster --user --as -s "
    "--server -l --selector -p --patch --type -f",
    "BACKUP": "-r --repo -p --password-file --repository-file -c --config --config-file --rsh --remote-path -o "
    "--option --cacert --password-command --name",
    "EXPERIMENTS": "-t --target -p --profile -c --chdir -f --address",
}
_CONTAINER_PROGRAMS = frozenset({"docker", "podman", "nerdctl"})

ABBREVIATION_MIN = 5  # characters: "--rec" may stand for --recursive, "--r" is too short
SHORT_LENGTH = 2  # a dash and a letter
_SUBCOMMANDS = re.compile(r"(\w[\w:-]*( |$))+")
_RUNNERS = frozenset({"sudo", "doas", "ssh", "autossh"})  # later options belong to the command that they run


def _read_table() -> dict[str, tuple[str, ...]]:
    """Parse `_TABLE` into each program's options that take a value. An upper-case name refers to `_GROUPS`."""
    by_program: dict[str, tuple[str, ...]] = {}
    for line in _TABLE.strip().splitlines():
        programs, options = line.split(maxsplit=1)
        for program in programs.split(","):
            by_program[program] = by_program.get(program, ()) + tuple(_GROUPS.get(options, options).split())
    return by_program


_BY_PROGRAM = _read_table()


def value_options(program: str, words: Sequence[str]) -> tuple[str, ...]:
    """Return the options of a program that take the next word as their value."""
    if program in _CONTAINER_PROGRAMS and "compose" in words:
        program = "docker-compose"
    return _BY_PROGRAM.get(program, ())


class Arguments(msgspec.Struct):
    """The arguments of a command."""

    options: set[str]  # as written, without "=value", and each short one: "-rf", "-r" and "-f"
    operands: list[str]

    def has(self, flag: str, *, abbreviated: bool) -> bool:
        """Whether an option is present. `abbreviated` accepts the beginning of a long option."""
        return flag in self.options or (abbreviated and self.has_any_abbreviated((flag,)))

    def has_any_abbreviated(self, flags: Iterable[str]) -> bool:
        """Whether one of these long options is present in full or shortened, as `--rec` for `--recursive`."""
        written = [option for option in self.options if option[:2] == "--" and len(option) >= ABBREVIATION_MIN]
        return bool(written) and any(flag.startswith(option) for flag in flags for option in written)


def asks_for_help(words: Sequence[str]) -> bool:
    """Whether a command only prints its help: it ends with `-h` or `-help`, and only subcommands precede that.

    After another option or a path, `-h` can mean anything: `tar xf a.tar -h`.
    """
    return words[-1] in ("-h", "-help") and _SUBCOMMANDS.fullmatch(" ".join(words[1:-1])) is not None


def arguments_of(program: str, words: Sequence[str]) -> Arguments:
    """Split the arguments of a program, whose `value_options` are known."""
    return read_arguments(words, value_options(program, words), options_first=program in _RUNNERS)


def read_arguments(words: Sequence[str], values: Sequence[str], *, options_first: bool = False) -> Arguments:
    """Split the arguments of a command.

    Args:
        words: the program and its arguments.
        values: options that take the next word as their value.
        options_first: everything from the first operand on is an operand.
    """
    arguments = Arguments({"--help"} if words and asks_for_help(words) else set(), operands=[])
    remaining = iter(words[1:])
    for word in remaining:
        if word == "--":
            arguments.operands += remaining
        elif word[:1] != "-" or word == "-":
            arguments.operands.append(word)
            if options_first:
                arguments.operands += remaining
        elif _add_option(word, values, arguments):
            next(remaining, None)
    return arguments


def _add_option(word: str, values: Sequence[str], arguments: Arguments) -> bool:
    """Add an option, or several short ones in one word, to `arguments`. Return whether the next word is its value.

    `values` lists the options that take a value.
    """
    arguments.options.add(word.partition("=")[0])
    if word[:2] == "--" or word in values or len(word) == SHORT_LENGTH:
        return word in values
    for index, letter in enumerate(word[1:], 2):  # `index` is the position after the letter
        arguments.options.add(f"-{letter}")
        if f"-{letter}" in values:  # the rest of the word is its value
            return index == len(word)
    return False
