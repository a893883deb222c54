"""Copies for reading lose their secrets, and nothing that programs read."""

from __future__ import annotations

import json
import logging
from typing import TYPE_CHECKING, Any

from tests.support.tables import for_each_row

from claudebench import Worker
from claudebench.client.worker.outcome import log
from claudebench.core.log.masked_copies import mask_payload

if TYPE_CHECKING:
    import pytest

    from claudebench.client.worker.job import Job

TOKEN = "ghp_" + "Zq7Xk2Lm9Pw4Rt8Vb3Nc6Hd1Jf5Gs0Ay7Ue4"


def _mask(value: Any, type_: str = "x.any") -> Any:
    return json.loads(mask_payload(type_, json.dumps(value).replace("/", "\\/").encode()))  # slashes as in cjson


def test_values_of_programs_stay() -> None:
    """Ids, hashes, keys, numbers and code are the same, also beside a secret."""
    kept = {
        "toolUseId": "toolu_01A09q90qw90lq917835lQ9",
        "holder": "ses_3f8aBc91XzQ7kLm2Np4Rs6@shop",
        "text": "landed as 8522de35a1f04c7b9e6d2f3a5b8c0d1e4f7a9b2c: 12 passed in 0.52s",
        "key": "limits/builds",
        "cacheKey": "images/7.png",
        "token": 17,
        "diff": "+token = self.token\n-password = request.password\n",
    }

    assert _mask({**kept, "password": "hunter2"}) == {**kept, "password": "***"}


def test_a_diff_loses_known_tokens() -> None:
    """The line stays readable for review."""
    assert _mask({"diff": f'+token = "{TOKEN}"\n'}) == {"diff": '+token = "***"\n'}


def test_a_decided_call_is_not_masked_again() -> None:
    """The rules for text would hide the command in this line."""
    decided = {"command": "echo Cookie: ***; touch a", "other": "token='$(touch a)'"}

    assert _mask(decided, "hook.decided") == decided


@for_each_row(
    "text",
    [
        "https://ada:hunter2@example.com/a",
        "https://example.com/?code=hunter2",
        "https://example.com/?sig=hunter2",
        "https://hooks.slack.com/services/hunter2",
        "Authorization: Basic hunter2",
        "Cookie: id=hunter2",
        "IDENTIFIED BY 'hunter2'",
        "DB_PASS=hunter2",
        "--otp hunter2",
        "curl -u ada:hunter2 example.com",
        "echo hunter2 | sudo -S ls",
        "eyJhbGciOiJI.hunter2hunter2",
        "cbt__eyJ0YXNrIjoidC0xIn0_hunter2",
        "-----BEGIN PRIVATE KEY-----\nhunter2",
        "Zq7Xk2Lm9Pw4Rt8Vb3Nc6Hd1hunter2\n",
    ],
)
def test_the_first_search_misses_no_kind(text: str) -> None:
    """Each kind of secret is masked when it is the only one in a payload."""
    assert "hunter2" not in _mask({"text": text})["text"]


def test_the_log_of_a_worker_is_masked(caplog: pytest.LogCaptureFixture) -> None:
    """This holds for the arguments of a line and for its traceback, whatever handler prints them."""
    error = ValueError(f"refused {TOKEN}")

    log.log(logging.ERROR, "t-1 %s", f"uses {TOKEN}", exc_info=(ValueError, error, None))

    assert ("t-1 uses ***" in caplog.text, "refused ***" in caplog.text, TOKEN in caplog.text) == (True, True, False)


def test_the_text_of_a_call_omits_secret_arguments() -> None:
    """The name of the parameter decides, also if the argument is given by its position."""

    @Worker("w").task()
    def upload(job: Job, key: str, credentials: list[str]) -> None: ...

    assert upload.request("a.png", ["ada", "hunter2"])["text"] == "upload(key='a.png', credentials=***)"
