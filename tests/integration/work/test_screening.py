"""Secrets and huge files: what is found, and what `claudebench work` does with a finding."""

from __future__ import annotations

import hashlib
import json
from base64 import b64encode
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.integration.repositories import commit_files, git, scratch_repository, write_files

from claudebench.client.records.change import ChangeRecord
from claudebench.work.commit_message import write_message
from claudebench.work.merge_queue.screening import blobs
from claudebench.work.merge_queue.screening.screener import FILE_BYTES_MAX, ChangeScreener
from claudebench.work.model import LANDED, SHORT_BYTES_MAX
from claudebench.work.review.items import read_item
from claudebench.work.worktrees.checkout import open_checkout

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


def make_token(seed: int = 0) -> str:
    """Return an invented GitHub token."""
    return "gh" + "p_" + hashlib.sha256(bytes(seed)).hexdigest()[:36]


def make_key(seed: int) -> str:
    """Return an invented private key. As with OpenSSH, all keys have the same first line."""
    lines = [b64encode(hashlib.sha384(bytes(number)).digest()).decode() for number in (0, seed)]
    return "-----BEGIN {0}-----\n{1}\n{2}\n-----END {0}-----\n".format("PRIVATE KEY", *lines)


async def open_screener(shop: Path) -> ChangeScreener:
    """Return a screener for the target `main`."""
    screener = ChangeScreener(await open_checkout(shop), "main")
    await screener.load_values()
    return screener


async def screen(shop: Path, message: str = "") -> list[str]:
    """Return the findings in the uncommitted files."""
    git(shop, "add", "--all")
    screener = await open_screener(shop)
    return [str(finding) for finding in await screener.screen("main", git(shop, "write-tree"), message)]


async def test_a_token_is_found_anywhere(tmp_path: Path) -> None:
    """No attribute, encoding or position hides a token, and no finding has its value."""
    token = make_token()
    shop = scratch_repository(tmp_path, {".gitattributes": "hidden -diff\nstored filter=lfs\n"})
    git(shop, "lfs", "install", "--local")
    write_files(shop, {"hidden": f"\n{token}", "binary": f"\0row{token}\0", f"{token}.txt": "", "stored": token})
    (shop / "long").write_text("\n" * (blobs.CHUNK_BYTES - 9) + token)
    (shop / "wide").write_text(f"\n\n{token}", encoding="utf-16")
    (shop / "link").symlink_to(token)

    findings = await screen(shop, f"Use {token}")

    assert [finding.removesuffix(" has a GitHub token") for finding in findings] == [
        "the commit message",
        "the name of ***.txt",
        "line 1 of binary",
        "line 2 of hidden",
        "line 1 of link",
        f"line {blobs.CHUNK_BYTES - 8} of long",
        "line 1 of stored",
        "line 3 of wide",
    ]


async def test_only_new_secrets_count(tmp_path: Path) -> None:
    """Copies of the target's secrets, placeholders and a key's header pass, but a similar new key does not."""
    shop = scratch_repository(tmp_path, {"old.pem": make_key(1), "fixture": make_token()})
    header = make_key(1).split("\n")[0]
    harmless = [make_token(), json.dumps(make_key(1)), "gh" + "p_" + "x" * 36, "task-" + "a1" * 20, f"'{header}' in a"]
    write_files(shop, {"harmless": "\n".join(harmless), "new.json": json.dumps(make_key(2))})

    assert await screen(shop) == ["line 1 of new.json has a private key"]


async def test_included_values(tmp_path: Path) -> None:
    """Secret values of each format are recognised, unless they are trivial or the target has them."""
    shop = scratch_repository(tmp_path, {".gitignore": "etc", ".worktreeinclude": "etc", "sample": "shared-4711"})
    included = {
        "etc/.env": "export DB_PASSWORD=plum-0001 # ours\nURL=pg://me:plum%2D0002@db\nHOST=internal-7\n",
        "etc/.env.test": "A_TOKEN=changeme123\nB_TOKEN=shared-4711\nC_TOKEN=\nNEXT_PUBLIC_KEY=visible-99\n",
        "etc/a.json": '{"db":{"apiKey":"plum\\u002d0003"}}',
        "etc/a.yml": "db:\n  password: 'plum 0004'\n  secret: >-\n    plum-0005\n",
        "etc/.npmrc": "//registry.test/:_authToken=plum-0006\r\n",
        "etc/master.key": "plum-0007\n",
    }
    write_files(shop, {**included, "db.py": "connect('plum-0001')"})
    screener = await open_screener(shop)

    secrets = ["plum-0001", "plum-0002", "plum-0003", "plum\n0004", "plum-0005", "plum-0006", "plum-0007"]
    harmless = ["internal-7", "changeme123", "shared-4711", "visible-99"]
    assert screener.mask([*secrets, *harmless]) == ["***"] * len(secrets) + harmless
    assert await screen(shop) == ["line 1 of db.py has the value of DB_PASSWORD from etc/.env"]


async def test_huge_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a newly huge file is a finding. Each one is searched to its end, or reported as unread."""
    huge = " " * (FILE_BYTES_MAX + 1)
    shop = scratch_repository(tmp_path, {"data": huge})
    write_files(shop, {"data": huge + make_token(), "dump": huge})
    monkeypatch.setattr(blobs, "SEARCH_BYTES_MAX", 2 * FILE_BYTES_MAX)

    assert await screen(shop) == [
        "line 1 of data has a GitHub token",
        "dump has too much content to search for secrets",
        "dump has 10.0 MiB (the limit is 10 MiB)",
    ]


@pytest.mark.parametrize("count", [1, 30])
async def test_an_allowance_covers_nothing_new(tmp_path: Path, count: int) -> None:
    """Allowed secrets may move within their file, but another one is a finding, however many there are."""
    shop = scratch_repository(tmp_path)
    git(shop, "switch", "--detach")
    screener = await open_screener(shop)
    tokens = "\n".join(map(make_token, range(count)))
    allowed = await screener.screen("main", commit_files(shop, {"keys": tokens}), "")
    moved = commit_files(shop, {"keys": f"\n{tokens}"})
    replaced = commit_files(shop, {"keys": tokens.replace(make_token(count - 1), make_token(99))})

    assert not await screener.screen("main", moved, "", allowed)
    assert await screener.screen("main", replaced, "", allowed)


async def test_a_wrapped_or_truncated_key_is_found(tmp_path: Path) -> None:
    """A private key is recognised if a line break splits its header, or if only its end is left."""
    shop = scratch_repository(tmp_path)
    key = make_key(1)
    wrapped = write_message(f"Add it\n\n{'word ' * 12}{key[:-40]}", "t-1", "0" * 12, 1)
    for message in (wrapped, key[40:]):
        assert await screen(shop, message) == ["the commit message has a private key"]


async def test_no_secret_hides_behind_another(tmp_path: Path) -> None:
    """Two values with one name are allowed separately, and many findings of one kind do not displace another kind."""
    shop = scratch_repository(tmp_path, {".gitignore": "db.yml", ".worktreeinclude": "db.yml"})
    write_files(shop, {"db.yml": "test:\n  password: plum-0001\nlive:\n  password: plum-0002\n"})
    git(shop, "switch", "--detach")
    screener = await open_screener(shop)
    allowed = await screener.screen("main", commit_files(shop, {"z": "plum-0001"}), "")
    assert await screener.screen("main", commit_files(shop, {"z": "plum-0002"}), "", allowed)

    write_files(shop, {"fixtures": "\n".join(map(make_token, range(30)))})
    assert "line 1 of z has the value of password from db.yml" in await screen(shop)


async def test_secrets_stay_here_until_the_user_allows_them(backlog: Backlog) -> None:
    """A removed secret reaches neither remote nor server. A kept one lands when allowed, without an agent run."""
    commit_files(backlog.shop, {".gitignore": ".env", ".worktreeinclude": ".env"})
    write_files(backlog.shop, {".env": "DB_PASSWORD=plum-0001\n"})
    write_files(backlog.home, {"key": make_key(1), "token": make_token()})
    host = backlog.add_remote()
    leak = ". ./.env; echo Used $DB_PASSWORD | tee db"
    await backlog.add(f"if again; then echo clean > db; else {leak}; git add db; git commit -qm db; fi")
    await backlog.add("cp ~/key tls.pem")
    await backlog.add(f"{leak}; exit 1", maxAttempts=1)
    cut_token = f"touch log; cat ~/token; printf ' %0{SHORT_BYTES_MAX - 40}d' 0"  # the summary starts within it
    await backlog.client.call("task.create", text=f"Revoke {make_token()}", description=cut_token)
    check = ". ./.env; echo $DB_PASSWORD"

    await backlog.work(check=check)

    assert sorted(backlog.landed) == ["t-1", "t-4"]
    assert "line 1 of db has the value of DB_PASSWORD from .env" in backlog.prompt("t-1")
    assert [event["event"] for event in backlog.events if event.get("id") == "t-2"][-1] == "stopped"
    sent = [git(host, "log", "--all", "--patch")]
    for task_id in ("t-1", "t-2", "t-3"):
        sent.append(str(await backlog.get(task_id)))
        sent.append(str(await backlog.client.call("task.output", id=task_id)))
        sent.append(str(await backlog.client.call("change.get", id=task_id, diff=True)))
    for secret in ("plum-0001", make_token()[-20:], make_key(1).split("\n")[2]):
        assert secret not in str(sent)
    assert "\n  claudebench review allow t-2" in (await backlog.review()).out

    assert "line 1 of tls.pem has a private key" in (await backlog.review("allow", "t-2", "--yes")).out
    await backlog.work(check=check)

    assert git(host, "show", f"{LANDED}:tls.pem") == make_key(1).strip()
    assert backlog.runs.count("t-2") == 2
    assert "allowed in review: line 1 of tls.pem" in (await backlog.review()).out
    stored = msgspec.convert(await backlog.client.call("change.get", id="t-2", diff=True), ChangeRecord)
    assert "the commit still has that text" in read_item(None, stored).mask_note


async def test_unfinished_work_with_a_secret_is_not_stored(backlog: Backlog) -> None:
    """The diff of an agent that fails is stored only if screening would let it pass."""
    (backlog.home / "token").write_text(make_token())
    await backlog.add("cp ~/token token; echo unrecognised > other; exit 1", maxAttempts=1)
    await backlog.add("echo harmless > other; exit 1", maxAttempts=1)

    await backlog.work()

    assert "unrecognised" not in str(await backlog.client.call("change.get", id="t-1", diff=True))
    assert "harmless" in str(await backlog.client.call("change.get", id="t-2", diff=True))


async def test_allowing_findings_does_not_decide_about_a_dropped_dependency(backlog: Backlog) -> None:
    """The task keeps that part of its question."""
    (backlog.home / "token").write_text(make_token())
    await backlog.add("")
    await backlog.add("cp ~/token token", dependsOn=["t-1"])
    await backlog.work()
    await backlog.decide("change.drop", "t-1")

    assert (await backlog.review("allow", "t-2", "--yes")).code == 0

    question = (await backlog.get("t-2"))["question"]["text"]
    assert "whose change was dropped" in question
    assert "review allow" not in question


async def test_a_report_cannot_carry_a_secret(backlog: Backlog) -> None:
    """A revision that changes no file cannot bring a secret into the landed message or the note."""
    (backlog.home / "token").write_text(make_token())
    secret_message = 'report completed --commit-message "Use $(cat ~/token)"'
    reword = f'{secret_message} || report completed --commit-message "Add a draft for us" --note "$(cat ~/token)"'
    await backlog.add(f"if rejected; then {reword}; else touch draft; fi")
    await backlog.work()
    await backlog.reject("t-1")

    await backlog.work()

    assert git(backlog.shop, "log", "-1", "--format=%s", LANDED).startswith("Add a draft for")
    assert make_token() not in git(backlog.shop, "log", LANDED) + str(await backlog.change("t-1"))


async def test_allowing_a_finding_does_not_land_partial_work(backlog: Backlog) -> None:
    """The agent has worked on since the change was stopped, so it must still report that it is done."""
    (backlog.home / "token").write_text(make_token())
    await backlog.add("if [ -e ~/go ]; then touch half; report partial Half is left; else cp ~/token key; fi")
    await backlog.work()
    backlog.release()
    await backlog.decide("task.answer", "t-1", text="Rewrite it")
    await backlog.work()

    await backlog.review("allow", "t-1")
    await backlog.work()

    assert ((await backlog.get("t-1"))["question"]["kind"], backlog.landed) == ("partial", [])
