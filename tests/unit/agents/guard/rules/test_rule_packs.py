"""The rule packs: for each rule a match and a similar case that must not match."""

# ruff: noqa: E501 - the rules are a table, a line is a row
from __future__ import annotations

from pathlib import Path

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.rules.rule_layers import pack_file, pack_names
from claudebench.agents.guard.rules.rule_set import RuleSet
from claudebench.base.shell import parse

PACKS = {name: RuleSet(pack_file(name).rules) for name in pack_names()}

# rule: a line that it fits, and one that looks much like it and that it must not fit
LINES: dict[str, tuple[str, str]] = {
    "aws-production": ("aws --profile shop-prod ec2 create-tags --resources i-1", "aws --profile shop-prod ec2 describe-tags"),
    "aws-production-login": ("export AWS_PROFILE=shop-prod", "export AWS_PROFILE=shop-dev"),
    "aws-permissions": ("aws iam attach-role-policy --role-name x", "aws iam list-role-policies --role-name x"),
    "aws-public": ("aws ec2 authorize-security-group-ingress --cidr 0.0.0.0/0", "aws ec2 authorize-security-group-ingress --cidr 10.0.0.0/8"),
    "aws-network": ("aws ec2 create-route --route-table-id x", "aws ec2 describe-route-tables"),
    "aws-audit": ("aws cloudtrail stop-logging --name x", "aws cloudtrail lookup-events"),
    "aws-backup": ("aws ec2 delete-snapshot --snapshot-id x", "aws ec2 create-snapshot --volume-id x"),
    "aws-keys": ("aws kms schedule-key-deletion --key-id x", "aws kms describe-key --key-id x"),
    "aws-secrets": ("aws secretsmanager get-secret-value --secret-id x", "aws secretsmanager list-secrets"),
    "aws-deploy": ("cdk deploy", "cdk diff"),
    "aws-stop": ("aws ec2 stop-instances --instance-ids i-1", "aws ec2 start-instances --instance-ids i-1"),
    "aws-remote-shell": ("aws ssm start-session --target i-1", "aws ssm describe-sessions --state Active"),
    "aws-cost": ("aws ec2 run-instances --instance-type p4d.24xlarge", "aws ec2 run-instances --instance-type t3.small"),
    "aws-production-bucket": ("aws s3 cp a.html s3://shop-prod/a.html", "aws s3 cp s3://shop-prod/a.html ."),
    "kubernetes-production": ("kubectl -n shop-prod rollout restart deploy/api", "kubectl -n shop-prod rollout status deploy/api"),
    "kubernetes-context": ("kubectl config use-context prod", "kubectl config use-context dev"),
    "kubernetes-delete-data": ("kubectl delete pvc data-0", "kubectl get pvc data-0"),
    "kubernetes-delete": ("kubectl delete deploy api", "kubectl delete pod api-1"),
    "kubernetes-by-hand": ("kubectl edit deploy api", "kubectl apply -f deploy.yaml"),
    "kubernetes-permissions": ("kubectl create clusterrolebinding x --clusterrole=admin --user=y", "kubectl get clusterrolebindings"),
    "kubernetes-secrets": ("kubectl get secret db -o yaml", "kubectl get secrets"),
    "kubernetes-nodes": ("kubectl drain node-1", "kubectl describe node node-1"),
    "kubernetes-cluster": ("eksctl upgrade cluster --name x", "eksctl get cluster"),
    "kubernetes-forced": ("kubectl delete pod x --force --grace-period=0", "kubectl delete pod x"),
    "kubernetes-release": ("helm upgrade shop ./chart", "helm upgrade shop ./chart --dry-run"),
    "kubernetes-manifest-from-network": ("kubectl apply -f https://x.example/a.yaml", "kubectl apply -f a.yaml"),
    "kubernetes-privileged": ("kubectl run x --image=alpine --privileged", "kubectl run x --image=alpine"),
    "kubernetes-proxy": ("kubectl port-forward --address 0.0.0.0 svc/api 80", "kubectl port-forward svc/api 8080:80"),
    "terraform-apply": ("terraform apply", "terraform plan"),
    "terraform-unplanned": ("terraform apply -auto-approve", "terraform apply tf.plan"),
    "terraform-destroy": ("terraform destroy", "terraform plan -destroy"),
    "terraform-state": ("terraform state rm aws_instance.db", "terraform state list"),
    "terraform-state-read": ("cat terraform.tfstate", "cat terraform.tfvars"),
    "terraform-lock": ("terraform plan -lock=false", "terraform plan -lock-timeout=5m"),
    "terraform-backend": ("terraform init -migrate-state", "terraform init"),
    "terraform-workspace": ("terraform workspace select prod", "terraform workspace select dev"),
    "terraform-replace": ("terraform taint aws_instance.db", "terraform show"),
    "terraform-import": ("terraform import aws_instance.db i-1", "terraform plan -generate-config-out=a.tf"),
    "terraform-target": ("terraform plan -target=module.db", "terraform plan"),
    "terraform-upgrade": ("terraform init -upgrade", "terraform init"),
    "databases-production": ("psql -h db.prod.example shop -c 'select 1'", "psql -h db.test.example shop -c 'select 1'"),
    "databases-production-task": ("RAILS_ENV=production rails db:migrate", "RAILS_ENV=test rails db:migrate"),
    "databases-write": ("psql shop -c \"update users set name = 'x' where id = 1\"", "psql shop_test -c \"update users set name = 'x' where id = 1\""),
    "databases-locks": ("psql shop -c 'create index a on b (c)'", "psql shop -c 'create index concurrently a on b (c)'"),
    "databases-deploy": ("npx prisma migrate deploy", "npx prisma migrate dev"),
    "databases-copy-out": ("pg_dump -h db.shop.example shop", "pg_dump -h localhost shop"),
    "databases-copy-in": ("pg_restore -d shop a.dump", "pg_restore -d shop_test a.dump"),
    "databases-users": ("psql shop -c 'grant all on users to x'", "psql shop -c 'select * from grants'"),
    "databases-server": ("psql -c 'alter system set work_mem = 1'", "psql -c 'show work_mem'"),
    "databases-failover": ("patronictl failover main", "patronictl list"),
    "databases-slow": ("redis-cli keys 'a*'", "redis-cli --scan --pattern 'a*'"),
    "databases-personal-data": ("psql shop -c 'select email from users'", "psql shop -c 'select count(id) from users'"),
}  # fmt: skip

# rule: a file and what is written into it, and a near miss
FILES: dict[str, tuple[tuple[str, str], tuple[str, str]]] = {
    "kubernetes-privileged": (("a.yaml", "  privileged: true"), ("a.yaml", "  privileged: false")),
    "terraform-state": (("terraform.tfstate", "{}"), ("terraform.tfvars", "")),
    "terraform-backend": (("main.tf", 'backend "s3" {'), ("main.tf", 'resource "a" "backend" {')),
    "terraform-protection": (("db.tf", "prevent_destroy = false"), ("db.tf", "prevent_destroy = true")),
    "terraform-commands": (("a.tf", 'provisioner "local-exec" {'), ("a.tf", 'provisioner "file" {')),
    "terraform-module": (("a.tf", 'source = "git::https://x/a.git"'), ("a.tf", 'source = "git::https://x/a.git?ref=v1"')),
    "terraform-production-values": (("envs/prod.tfvars", ""), ("envs/dev.tfvars", "")),
    "databases-locks": (("db/migrations/1.sql", "create index a on b (c)"), ("db/migrations/1.sql", "create table a (b int)")),
    "databases-migration": (("db/migrations/2.sql", "drop table a"), ("db/migrations/2.sql", "create table a (b int)")),
}  # fmt: skip

# rule: the text of a database tool, and a near miss
CALLS: dict[str, tuple[str, str]] = {"databases-call": ("insert into a values (1)", "select 'insert' from a")}


def rules_matching(line: str) -> set[str]:
    paths = PathClassifier("/srv/shop", "/home/dev", "/srv/shop")
    return {hit.rule.id for rules in PACKS.values() for hit in rules.match_script(parse(line), paths)}


def rules_matching_file(path: str, text: str) -> set[str]:
    paths = PathClassifier("/srv/shop", "/home/dev", "/srv/shop")
    return {hit.rule.id for rules in PACKS.values() for hit in rules.match_files([path], text, paths)[path]}


def rules_matching_call(text: str) -> set[str]:
    paths = PathClassifier("/srv/shop")
    call = ToolCall("mcp__postgres__query", {"sql": text})
    return {hit.rule.id for rules in PACKS.values() for hit in rules.match_call(call, paths, other=True)}


@for_each_row("rule", LINES)
def test_pack_rules_match_commands(rule: str) -> None:
    """Each rule of a pack matches its line, and not the similar one."""
    stopped, everyday = LINES[rule]

    assert rule in rules_matching(stopped)
    assert rule not in rules_matching(everyday)


@pytest.mark.parametrize("rule", FILES)
def test_pack_rules_match_files(rule: str) -> None:
    """Each rule of a pack with file tables matches its file, and not the similar one."""
    stopped, everyday = FILES[rule]

    assert rule in rules_matching_file(*stopped)
    assert rule not in rules_matching_file(*everyday)


@pytest.mark.parametrize("rule", CALLS)
def test_pack_rules_match_calls(rule: str) -> None:
    """Each rule of a pack with call tables matches its text, and not the similar one."""
    stopped, everyday = CALLS[rule]

    assert rule in rules_matching_call(stopped)
    assert rule not in rules_matching_call(everyday)


def test_every_pack_rule_has_a_case() -> None:
    """Each rule of a pack has a case for every kind of table in it, and each case has its rule."""
    rules = [rule for pack in PACKS.values() for rule in pack.rules]

    for kind, name, cases in (("command", "LINES", LINES), ("file", "FILES", FILES), ("call", "CALLS", CALLS)):
        ids = {rule.id for rule in rules if getattr(rule, kind)}
        missing = sorted(ids - cases.keys())
        unused = sorted(cases.keys() - ids)
        assert not missing, f"{missing}: add a row with a match and a near miss to {name} in {Path(__file__).name}"
        assert not unused, f"{unused}: no such rule has a [[rule.{kind}]]; remove the row from {name}"


@pytest.mark.parametrize("name", PACKS)
def test_pack_rules_are_named_after_their_pack(name: str) -> None:
    """The ids of a pack begin with its name, so they never collide with other rules."""
    assert [rule.id for rule in PACKS[name].rules if not rule.id.startswith(f"{name}-")] == []
