"""The addresses of models and logins that several agents share, written as in `sandbox_hosts`.

No entry is a wildcard, because a cloud's domain also has storage that accepts anybody's uploads.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.presets.sandbox.needs import read_text, select_variables
from claudebench.work.programs.sandbox.network.destinations import entry_of_url

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

CHATGPT_LOGIN = ("chatgpt.com", "auth.openai.com")
GITHUB_COPILOT = (
    "api.github.com",
    "api.githubcopilot.com",
    "api.individual.githubcopilot.com",
    "api.business.githubcopilot.com",
    "api.enterprise.githubcopilot.com",
)
GOOGLE_LOGIN = ("oauth2.googleapis.com", "www.googleapis.com")
GOOGLE_METADATA = "metadata.google.internal"  # Google's libraries try it to find out whether they run in its cloud
VERTEX_HOSTS = (
    "aiplatform.googleapis.com",
    "aiplatform.us.rep.googleapis.com",
    "aiplatform.eu.rep.googleapis.com",
    "sts.googleapis.com",
    "iamcredentials.googleapis.com",
    *GOOGLE_LOGIN,
)
VERTEX_DEFAULT_REGIONS = ("us-central1", "us-east5")
VERTEX_REGION_VARIABLES = r"CLOUD_ML_REGION|VERTEX_REGION_\w+|(GOOGLE_CLOUD|GOOGLE_VERTEX|VERTEX)_LOCATION"
BEDROCK_HOSTS = (
    "bedrock-runtime.{}.amazonaws.com",
    "bedrock.{}.amazonaws.com",
    "bedrock-mantle.{}.api.aws",
    "sts.{}.amazonaws.com",
    "oidc.{}.amazonaws.com",
    "portal.sso.{}.amazonaws.com",
)
AWS_DEFAULT_REGION = "us-east-1"
_AWS_CONFIG_REGION = re.compile(r"(?m)^\s*(?:sso_)?region\s*=\s*([\w-]+)")


def list_url_hosts(urls: Iterable[object]) -> list[str]:
    """Return the entries for the URLs among some settings' values. Any other value is skipped."""
    entries = (entry_of_url(url) for url in urls if isinstance(url, str))
    return [entry for entry in entries if entry]


def list_bedrock_hosts(environment: Mapping[str, str], regions: Iterable[str] = ()) -> list[str]:
    """Return the Bedrock and AWS login hosts for `regions`, and for each region in the user's AWS settings."""
    config = Path(environment.get("AWS_CONFIG_FILE") or Path.home() / ".aws/config")
    all_regions = {
        AWS_DEFAULT_REGION,
        *regions,
        *select_variables([r"(\w+_)?AWS_(DEFAULT_)?REGION"], environment).values(),
        *_AWS_CONFIG_REGION.findall(read_text(config)),
    }
    regional = [host.format(region) for region in sorted(all_regions) for host in BEDROCK_HOSTS]
    endpoints = select_variables([r"AWS_ENDPOINT_URL_(BEDROCK\w*|STS|SSO\w*)"], environment)
    return [*regional, "sts.amazonaws.com", *list_url_hosts(endpoints.values())]


def list_vertex_hosts(environment: Mapping[str, str], regions: Iterable[str] = ()) -> list[str]:
    """Return the Vertex AI and Google Cloud login hosts for `regions`, and for each region that a variable names."""
    named_regions = select_variables([VERTEX_REGION_VARIABLES], environment).values()
    all_regions = {*VERTEX_DEFAULT_REGIONS, *regions, *named_regions}
    return [*VERTEX_HOSTS, *(f"{region}-aiplatform.googleapis.com" for region in sorted(all_regions))]
