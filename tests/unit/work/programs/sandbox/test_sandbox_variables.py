"""Which of the user's variables reach the sandbox."""

from __future__ import annotations

from claudebench.work.programs.sandbox.variables import drop_secrets, list_withheld

SECRETS = {
    "GH_TOKEN": "plain",
    "AWS_SECRET_ACCESS_KEY": "/plain",
    "PGPASSWORD": "plain",
    "AZURE_DEVOPS_EXT_PAT": "plain",
    "TF_TOKEN_app_terraform_io": "plain",
    "OP_SESSION_shop": "plain",
    "DIRENV_DIFF": "plain",
    "npm_config_//npm.example.com/:_authToken": "plain",
    "BUNDLE_GEMS__EXAMPLE__COM": "ada:plain",
    "WORK": "ghp_" + "a" * 36,
    "VENDOR": "q7Zx2Kp9Lm4Vb8Nc3Rt6Yw1H",
    "MAVEN_OPTS": "-Xmx1g -Dhttp.proxyPassword=plain",
    "DATABASE_URL": "postgresql://app:plain@db.example.com/shop",
    "LOOKALIKE_URL": "postgresql://app:plain@localhost.example.com/shop",
    "CLAUDEBENCH_STORE": "redis://:plain@127.0.0.1:6379",
}
ORDINARY = {
    "PWD": "/home/ada/shop",
    "PATH": "bin:/tmp/q7Zx2Kp9Lm4Vb8Nc3Rt6Yw1H/bin",
    "TOKENIZERS_PARALLELISM": "false",
    "SKIP_AUTH": "1",
    "GIT_AUTHOR_NAME": "Ada",
    "GIT_CONFIG_KEY_0": "user.name",
    "NODE_OPTIONS": "--max-old-space-size=4096",
    "DATABASE_URL": "postgresql+psycopg://app:plain@localhost:5432/shop?sslmode=disable",
    "CACHE_URL": "redis://:plain@[::1]/0",
}


def test_secrets_are_dropped_and_listed() -> None:
    """A secret is recognised by its name or its value. The desktop's variables go too, but are no news to the user."""
    environment = SECRETS | {"SSH_AUTH_SOCK": "/run/agent", "DISPLAY": ":0"}
    assert drop_secrets(environment, ()) == {}
    assert list_withheld(environment, ()) == sorted(SECRETS)


def test_ordinary_and_named_variables_stay() -> None:
    """Settings, the URLs of services on loopback, and the secrets that the user names pass unchanged."""
    environment = ORDINARY | {"GH_TOKEN": "plain"}
    assert drop_secrets(environment, ["GH_TOKEN"]) == environment


def test_a_variable_that_a_tool_needs_loses_only_its_secret() -> None:
    """A private registry is not replaced by the public one, and git's series of variables gets no gap."""
    environment = {"PIP_INDEX_URL": "https://ada:plain@example.com/simple", "GIT_CONFIG_VALUE_0": "Bearer plain"}
    assert drop_secrets(environment, ()) == {"PIP_INDEX_URL": "https://example.com/simple", "GIT_CONFIG_VALUE_0": ""}
