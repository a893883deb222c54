"""The formats of well-known tokens and keys.

Masking needs only a prefix, because a false positive there costs little. A change is stopped only for a whole format.
The expressions are valid in both `re` and RE2.
"""

from __future__ import annotations

from typing import NamedTuple


class TokenFormat(NamedTuple):
    """A kind of token. With `is_distinctive`, it is recognised even if a letter precedes it, as in a binary file."""

    kind: str
    prefix: str
    body: str
    is_distinctive: bool = True


TOKEN_FORMATS = (
    TokenFormat("a GitHub token", "gh[pousr]_", "[A-Za-z0-9]{36,}"),
    TokenFormat("a GitHub token", "github_pat_", r"[A-Za-z0-9]{22}\w{30,}"),
    TokenFormat("a GitLab token", "glpat-", r"[\w-]{20,}"),
    TokenFormat("a Grafana token", "glsa_", "[A-Za-z0-9]{32}_[0-9a-f]{8}"),
    TokenFormat(
        "an API key", "sk-", r"(?:ant|proj|svcacct|admin|or-v1)-[\w-]{32,}|[A-Za-z0-9]{32,}", is_distinctive=False
    ),
    TokenFormat("a Stripe key", "[sr]k_(?:live|test)_", "[A-Za-z0-9]{24,}", is_distinctive=False),
    TokenFormat("a Slack token", "xox[abeprs]-", r"\d[A-Za-z0-9-]{24,}"),
    TokenFormat("a Slack token", "xapp-", r"\d-[A-Za-z0-9-]{24,}"),
    TokenFormat("an AWS access key", "AKIA|ASIA", r"[A-Z0-9]{16}\b", is_distinctive=False),
    TokenFormat("an npm token", "npm_", r"[A-Za-z0-9]{36}\b"),
    TokenFormat("a PyPI token", "pypi-", r"AgE[\w-]{50,}"),
    TokenFormat("a Google API key", "AIza", r"[\w-]{35}", is_distinctive=False),
    TokenFormat("a Google access token", r"ya29\.", r"[\w.-]{50,}"),
    TokenFormat("a Hugging Face token", "hf_", r"[A-Za-z0-9]{34}\b", is_distinctive=False),
    TokenFormat("a Vault token", r"hvs\.", r"[A-Za-z0-9]{24}\b|[\w-]{80,}", is_distinctive=False),
    TokenFormat("a SendGrid key", r"SG\.", r"[\w-]{22}\.[\w-]{43}"),
    TokenFormat("a Docker token", "dckr_pat_", r"[\w-]{27,}"),
    TokenFormat("a DigitalOcean token", "dop_v1_", "[0-9a-f]{64}"),
    TokenFormat("a Shopify token", "shpat_", "[0-9a-fA-F]{32}"),
    TokenFormat("a Tailscale key", "tskey-", r"[a-z]+-\w+-[A-Za-z0-9]{20,}"),
    TokenFormat("a webhook's signing key", "whsec_", "[A-Za-z0-9+/]{32,}"),
    TokenFormat("an Atlassian token", "ATATT", r"3[\w=-]{100,}", is_distinctive=False),
    TokenFormat("an age key", "AGE-SECRET-KEY-1", "[A-Z0-9]{58}"),
    TokenFormat("a ClaudeBench token", "cb[mat]_", r"[\w.-]{40,}", is_distinctive=False),
)
PREFIXES = "|".join(token.prefix for token in TOKEN_FORMATS)
PRIVATE_KEY_HEADER = r"-----BEGIN [A-Z ]{0,32}PRIVATE KEY(?: BLOCK)?-----"
WEBHOOK_PREFIX = r"(?:hooks\.slack\.com/[a-z]+/|discord(?:app)?\.com/api/webhooks/\d+/)"
URL_PASSWORD = r"://[^/\s:@]*:([^/\s]+)@"  # noqa: S105 - matches https://user:SECRET@host
