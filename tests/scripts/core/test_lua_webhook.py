"""Tests of the webhook scripts: each change with its event and its consumer group, limits, and secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import SECOND

from claudebench.core.delivery.dead_letters import DeadLetter, DeadLetters
from claudebench.core.domains.webhooks.model import StoredWebhook, WebhookSpec
from claudebench.core.domains.webhooks.webhooks import WebhookStore
from claudebench.core.log.cursors import Cursors, PartitionLease
from claudebench.core.log.event import Event
from claudebench.core.store.keys import KEYS
from claudebench.errors import LimitReached, NotFound, Stale

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.scripts.script_ledger import Ledger

WEBHOOKS_MAX = 16
GROUPS_MAX = 32
LEASE_MS = 10 * SECOND


class WorkspaceWebhooks:
    """The webhooks of a test's workspace, on the clock of its ledger."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.workspace = ledger.workspace
        self.store = WebhookStore(ledger.connection)
        self.cursors = Cursors(ledger.connection, lambda: str(ledger.now_ms))
        self.dead_letters = DeadLetters(ledger.connection, lambda: str(ledger.now_ms))

    async def add(self, secret: str = "whsec_one") -> str:
        """Add a webhook and return its id."""
        doc = WebhookSpec('https://a.example/"p', ["task.*"], "", 8, "nonce")
        change = await self.store.add(self.ledger.origin(), doc, secret, "https://a.example")
        return change.result[0]

    async def stored(self, id_: str) -> StoredWebhook:
        """Return a stored webhook."""
        return (await self.store.list(self.workspace))[id_]

    async def version(self) -> str:
        """Return the version of the list."""
        listed = await self.store.list_if_changed(self.workspace, "-")
        assert listed
        return listed.version

    async def webhook_events(self) -> Sequence[tuple[str, str, object]]:
        """Return position, type and payload of the webhook events."""
        events = (await self.ledger.read()).events
        return [(each.position, each.type, each.payload) for each in events if each.type.startswith("webhook.")]

    async def dead_letter(self, id_: str) -> None:
        """Dead-letter an event for a webhook."""
        event = Event(id="1-0", type="task.created", subject="t-1", payload=b"{}", time="now")  # type: ignore[arg-type]
        await self.dead_letters.write(
            self.workspace, f"webhook.{id_}", None, DeadLetter(event=event, error="no", tries=1), 3
        )


@pytest.fixture
async def hooks(ledger: Ledger) -> WorkspaceWebhooks:
    """A workspace without webhooks."""
    return WorkspaceWebhooks(ledger)


async def test_a_webhook_is_added_with_its_consumer_group(hooks: WorkspaceWebhooks) -> None:
    """Adding a webhook writes an event without its path or secret, and its consumer group starts after that event."""
    id_ = await hooks.add()
    ((position, type_, payload),) = await hooks.webhook_events()

    assert (id_, type_) == ("wh-1", "webhook.added")
    assert payload == {"id": "wh-1", "origin": "https://a.example", "events": ["task.*"]}
    lags = await hooks.cursors.lag(hooks.workspace, "webhook.wh-1")
    assert [(each.position, each.fence) for each in lags] == [(position, 0)] * 16
    kept = await hooks.stored(id_)
    assert (kept.created_ms, kept.secret, kept.former, kept.is_enabled) == (hooks.ledger.now_ms, "whsec_one", "", True)
    assert kept.doc.url == 'https://a.example/"p'


async def test_the_list_is_returned_only_when_it_changed(hooks: WorkspaceWebhooks) -> None:
    """The list is returned only for an outdated version; the version is the position of the last change."""
    assert await hooks.store.list_if_changed(hooks.workspace, "") is None
    seen = [await hooks.version()]
    id_ = await hooks.add()
    seen.append(await hooks.version())
    await hooks.store.rotate(hooks.ledger.origin(), id_, "whsec_two", 0)
    seen.append(await hooks.version())
    await hooks.store.disable(hooks.ledger.origin(), id_, "gone")
    seen.append(await hooks.version())
    await hooks.store.remove(hooks.ledger.origin(), id_)
    seen.append(await hooks.version())

    assert seen == ["", *(position for position, _, _ in await hooks.webhook_events())]
    assert len(set(seen)) == 5
    assert await hooks.store.list_if_changed(hooks.workspace, seen[-1]) is None
    stale = await hooks.store.list_if_changed(hooks.workspace, seen[1])
    assert stale
    assert stale.webhooks == {}


async def test_a_rotation_keeps_the_former_secret_for_a_while(hooks: WorkspaceWebhooks) -> None:
    """After a rotation the former secret stays valid until the returned time, and only the last one is kept."""
    id_ = await hooks.add("whsec_one")
    until = (await hooks.store.rotate(hooks.ledger.origin(), id_, "whsec_two", 60 * SECOND)).result
    kept = await hooks.stored(id_)
    assert (kept.secret, kept.former, kept.former_ms, until) == (
        "whsec_two",
        "whsec_one",
        until,
        hooks.ledger.now_ms + 60_000,
    )
    await hooks.store.rotate(hooks.ledger.origin(), id_, "whsec_three", 0)
    assert [(await hooks.stored(id_)).secret, (await hooks.stored(id_)).former] == ["whsec_three", "whsec_two"]
    assert [payload for _, type_, payload in await hooks.webhook_events() if type_ == "webhook.rotated"] == [
        {"id": id_, "formerSecretUntilMs": until},
        {"id": id_, "formerSecretUntilMs": hooks.ledger.now_ms},
    ]
    assert "whsec_" not in str(await hooks.webhook_events())


async def test_removing_a_webhook_deletes_its_data(hooks: WorkspaceWebhooks) -> None:
    """Removing a webhook deletes its cursors, dead letters and retries, and its id is not reused."""
    keys_before = await keys(hooks)
    id_ = await hooks.add()
    await hooks.dead_letter(id_)
    await hooks.dead_letters.retry(hooks.ledger.origin(), f"webhook.{id_}", "1-0")
    await hooks.dead_letter(id_)
    taken = await hooks.cursors.take(hooks.workspace, f"webhook.{id_}", "a", LEASE_MS)
    await hooks.store.remove(hooks.ledger.origin(), id_)

    left = {each.split(":")[-1] for each in await keys(hooks) - keys_before}
    assert left <= {"ev", KEYS["fence"].tail, "webhooks_meta"}
    lease = PartitionLease(f"webhook.{id_}", 0, "a", taken.cursors[0].fence, "9-0")
    with pytest.raises(Stale):
        await hooks.cursors.commit(hooks.workspace, lease, LEASE_MS)
    with pytest.raises(NotFound):
        await hooks.cursors.take(hooks.workspace, f"webhook.{id_}", "a", LEASE_MS)
    assert await hooks.add() == "wh-2"


async def keys(hooks: WorkspaceWebhooks) -> set[str]:
    found = await hooks.ledger.connection.command("KEYS", f"cb:{{{hooks.workspace}}}:*")
    return {each.decode() for each in found}


async def test_disabling_a_webhook_writes_one_event(hooks: WorkspaceWebhooks) -> None:
    """Disabling a webhook drops its consumer group and keeps the reason; repeating it changes nothing."""
    id_ = await hooks.add()
    origin = hooks.ledger.origin()
    assert await hooks.store.disable(origin, id_, 'gone "for ever"')
    assert not await hooks.store.disable(origin, id_, "again")
    assert not await hooks.store.disable(origin, "wh-9", "never there")

    kept = await hooks.stored(id_)
    assert (kept.is_enabled, kept.disabled_reason, kept.disabled_ms) == (False, 'gone "for ever"', hooks.ledger.now_ms)
    assert await hooks.cursors.groups(hooks.workspace) == {}
    (_, (_, type_, payload)) = await hooks.webhook_events()
    assert (type_, payload) == ("webhook.disabled", {"id": id_, "reason": 'gone "for ever"'})


@pytest.mark.parametrize("step", ["remove", "rotate"])
async def test_an_unknown_webhook_is_not_found(hooks: WorkspaceWebhooks, step: str) -> None:
    """Removing or rotating an unknown webhook is an error, and writes nothing."""
    await hooks.add()
    more = ("whsec_x", 0) if step == "rotate" else ()
    with pytest.raises(NotFound):
        await getattr(hooks.store, step)(hooks.ledger.origin(), "wh-2", *more)
    assert len(await hooks.webhook_events()) == 1


async def test_the_number_of_webhooks_is_limited(hooks: WorkspaceWebhooks) -> None:
    """The 17th webhook is refused, and so is one without a free consumer group."""
    for _ in range(WEBHOOKS_MAX):
        await hooks.add()
    with pytest.raises(LimitReached) as many:
        await hooks.add()
    assert (many.value.data["reason"], many.value.data["limit"]) == ("webhooks", WEBHOOKS_MAX)

    await hooks.store.remove(hooks.ledger.origin(), "wh-1")
    for n in range(GROUPS_MAX - WEBHOOKS_MAX + 1):
        await hooks.cursors.register(hooks.workspace, f"g{n}", 1)
    before = await keys(hooks)
    with pytest.raises(LimitReached) as full:
        await hooks.add()
    assert full.value.data["reason"] == "groups"
    assert await keys(hooks) == before
    assert len(await hooks.webhook_events()) == WEBHOOKS_MAX + 1


async def test_a_removed_webhook_has_no_gaps(hooks: WorkspaceWebhooks) -> None:
    """A gap that is reported for a removed webhook is ignored."""
    id_ = await hooks.add()
    await hooks.store.remove(hooks.ledger.origin(), id_)
    await hooks.cursors.record_gap(hooks.workspace, f"webhook.{id_}", 3, "1-0", "2-0")
    assert [type_ for _, type_, _ in await hooks.webhook_events()] == ["webhook.added", "webhook.removed"]


async def test_a_need_is_in_one_notice(ledger: Ledger) -> None:
    """A need is due after 20 s and only once, and those within 30 s after a notice share the next one."""
    hooks = WorkspaceWebhooks(ledger)
    id_ = await hooks.add()
    first_ms = ledger.now_ms
    times_ms = [first_ms, first_ms + SECOND, first_ms + 2 * SECOND]

    counts = []
    for passed_ms in (19_999, 20_000, 20_000, 49_999, 50_000, 100_000):
        ledger.now_ms = first_ms + passed_ms
        await hooks.store.create_notice(ledger.origin(), id_, times_ms)
        counts.append(len(await hooks.webhook_events()) - 1)

    assert counts == [0, 1, 1, 1, 2, 2]
    assert [payload for _, _, payload in await hooks.webhook_events()][1:] == [
        {"afterMs": 0, "untilMs": first_ms},
        {"afterMs": first_ms, "untilMs": times_ms[-1]},
    ]
