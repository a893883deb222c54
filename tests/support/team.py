"""Members of a test server, with clients for each user and for their agents."""

from __future__ import annotations

from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple
from uuid import uuid4

from claudebench.base.machine.member_token import parse_token

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing.client import RawClient
    from claudebench.testing.server import Server


class TeamMember(NamedTuple):
    """`person` sends the member's own token, `agents` that of their agents and workers."""

    name: str
    person: RawClient
    agents: RawClient


class Team:
    """The people of one new workspace. `operator` and `agents` are the clients of the server's owner."""

    def __init__(self, server: Server, closing: AsyncExitStack) -> None:
        self.server = server
        self.workspace = uuid4().hex
        self._closing = closing
        self.operator, self.agents = self.client(server.operator_token), self.client("")

    def client(self, token: str, workspace: str | None = None) -> RawClient:
        """Return a client that is closed with the team."""
        client = self.server.client(token=token, workspace=self.workspace if workspace is None else workspace)
        self._closing.callback(client.abort)
        return client

    async def add(self, name: str, role: str = "member", *, is_limited: bool = False) -> TeamMember:
        """Add a member whose name begins with `name`, on the machine `laptop`."""
        if is_limited:  # the workspace must exist
            await self.agents.call("event.emit", type="x.begun", subject="team")
        name = f"{name}-{uuid4().hex[:6]}"
        workspaces = [self.workspace] if is_limited else []
        added = await self.operator.call("member.add", name=name, role=role, workspaces=workspaces)
        token = parse_token(f"{added['token']}.laptop")
        assert token
        return TeamMember(name, self.client(str(token)), self.client(str(token.for_agents())))


@asynccontextmanager
async def open_team(server: Server) -> AsyncIterator[Team]:
    """Return a team without members."""
    async with AsyncExitStack() as closing:
        yield Team(server, closing)
