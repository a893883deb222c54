"""`member.*`: the operator adds and removes the people who share the server, and replaces their tokens."""

from __future__ import annotations

from secrets import token_hex
from typing import Annotated

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from claudebench.base.identity import OWNER, Role
from claudebench.base.machine.member_token import NAME_PATTERN, create_token
from claudebench.base.machine.workspace import EXACT
from claudebench.core.cluster.halts import HaltEvent
from claudebench.core.cluster.members import MemberRole, Members, StoredMember
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import Conflict, InvalidParams, LimitReached, NotFound

RESERVED_NAMES = frozenset({OWNER, "operator", "server", "claudebench", "all"})
WorkspaceName = Annotated[str, Meta(pattern=r"^[a-z0-9-]{1,40}\.?$(?!\n)", extra={"form": "the name of a workspace"})]


class MemberRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """The parameters of `member.remove` and `member.rotate`."""

    name: Annotated[
        str,
        Meta(
            pattern=rf"^{NAME_PATTERN}$(?!\n)",
            description="Name of the member",
            extra={"form": "up to 24 lowercase letters, digits and hyphens, beginning with a letter"},
        ),
    ]


class AddMember(MemberRequest):
    """The parameters of `member.add`."""

    role: Annotated[
        MemberRole,
        Meta(description="A viewer reads. A member also runs agents and tasks of their own. An operator can do all"),
    ] = "member"
    workspaces: Annotated[
        list[WorkspaceName],
        Meta(max_length=50, description="The only workspaces; default: all. With a final dot, one need not exist yet"),
    ] = []
    url: Annotated[
        str,
        Meta(
            pattern=r"^(https?://[a-zA-Z0-9.-]{1,253}(:\d{1,5})?)?$(?!\n)",
            description="Where the member reaches the server; default: the URL of other members, else the server's own",
            extra={"form": "a URL without a path, such as https://bench.example.com"},
        ),
    ] = ""


class MemberInfo(EventPayload):
    """A member. `workspaces` is empty for all."""

    name: str
    role: MemberRole
    workspaces: list[str]


class MemberList(msgspec.Struct):
    members: list[MemberInfo]


class ChangedMember(msgspec.Struct):
    """A member after a change. `token` is shown only once, and is '' after a removal.

    `unconfirmed` lists the servers that did not reply in time. They are down or cannot reach the store. A server
    applies the change as soon as it reaches the store.
    """

    member: MemberInfo
    token: str
    url: str
    unconfirmed: list[str]


class OwnIdentity(msgspec.Struct):
    """The caller's identity. `member` is '' for the server's owner. `workspaces` is empty for all."""

    member: str
    role: Role
    machine: str
    workspaces: list[str]


class MemberChanged(EventPayload):
    """A change of a member. If the member `isLimited` to some workspaces, the event is in the log of each."""

    name: str
    role: MemberRole
    is_limited: bool


EVENTS = (
    EventType("member.added", "the operator added a member", MemberChanged),
    EventType("member.rotated", "the operator replaced the token of a member", MemberChanged),
    EventType("member.removed", "the operator removed a member", MemberChanged),
)


@handler("member.add", right="operator")
async def add(request: AddMember, context: Context, members: Members, workspaces: Workspaces) -> ChangedMember:
    """Add a member, and return their token. The store keeps only its hash."""
    if request.name in RESERVED_NAMES:
        raise InvalidParams(f"the name {request.name} is reserved; use the member's name")
    if request.role == "operator" and request.workspaces:
        raise InvalidParams("an operator can add members, and so cannot be limited to workspaces; use the role member")
    names = []
    for workspace in request.workspaces:
        if workspace.endswith(EXACT):  # a final dot: use the name as it is, even if no such workspace exists yet
            names.append(workspace.removesuffix(EXACT))
        else:
            names.append(await workspaces.find(workspace, context.identity, ", so nobody was added"))
    token = create_token(request.name)
    url = request.url or members.public_url or members.servers.url
    member = StoredMember(
        request.name, request.role, (*dict.fromkeys(names),), token.hash, token.for_agents().hash, url
    )
    unconfirmed = await members.change("add", member, _describe_change("member.added", member, context))
    return ChangedMember(_describe(member), str(token), url, unconfirmed)


@handler("member.rotate", right="operator")
async def rotate(request: MemberRequest, context: Context, members: Members) -> ChangedMember:
    """Replace a member's token. Their old token, their agents' token and their browser sessions stop working."""
    token = create_token(request.name)
    member = replace(await members.find(request.name), token_hash=token.hash, agent_hash=token.for_agents().hash)
    unconfirmed = await members.change("replace", member, _describe_change("member.rotated", member, context))
    return ChangedMember(_describe(member), str(token), member.url, unconfirmed)


@handler("member.remove", right="operator")
async def remove(request: MemberRequest, context: Context, members: Members) -> ChangedMember:
    """Remove a member. Their tokens and browser sessions stop working, and their tasks stay."""
    member = await members.find(request.name)
    unconfirmed = await members.change("remove", member, _describe_change("member.removed", member, context))
    return ChangedMember(_describe(member), token="", url=member.url, unconfirmed=unconfirmed)


@handler("member.list", changes=False, right="read")
async def list_members(request: EmptyRequest, context: Context, members: Members) -> MemberList:  # noqa: ARG001
    """List the members by name. A caller that is limited to workspaces gets those who share one of them."""
    await members.refresh()
    visible = []
    for name, member in sorted(members.by_name.items()):
        shared = list(filter(context.identity.may_use, member.workspaces))
        if shared or not member.workspaces:  # a member without a list may use all workspaces
            visible.append(MemberInfo(name, member.role, shared))
    return MemberList(visible)


@handler("member.get_own", changes=False, right="read")
async def get_own(request: EmptyRequest, context: Context) -> OwnIdentity:  # noqa: ARG001 - no parameters
    """Return who the caller is for this server."""
    caller = context.identity
    return OwnIdentity(caller.member, caller.role, caller.machine, list(caller.workspaces))


COMMANDS = (add, rotate, remove, list_members, get_own)


def _describe(member: StoredMember) -> MemberInfo:
    return MemberInfo(member.name, member.role, list(member.workspaces))


def _describe_change(type_: str, member: StoredMember, context: Context) -> HaltEvent:
    """Build the event about a member, for the log of each of their workspaces, or else the caller's.

    The payload omits the workspaces, because a reader may not be allowed to see them all. `HaltEvent` is the type of
    any event that goes to several logs.
    """
    origin = context.origin()
    names = list(member.workspaces or [context.workspace])  # if the member may use all, only the caller's log
    payload = msgspec.json.encode(MemberChanged(member.name, member.role, bool(member.workspaces))).decode()
    return HaltEvent(token_hex(8), type_, member.name, payload, names, origin.actor, origin.meta.decode())


def _example(description: str, name: str, *, has_token: bool, is_new: bool = False) -> Example:
    """Build a documentation example. Unless the member `is_new`, it begins by adding the member."""
    token = f"cbm_{name}_{'0' * 48}" if has_token else ""
    url = "https://bench.example.com"
    added = {"name": name, "url": url}
    result = {
        "member": {"name": name, "role": "member", "workspaces": []},
        "token": token,
        "url": url,
        "unconfirmed": [],
    }
    return Example(
        description, added if is_new else {"name": name}, result, given=() if is_new else (("member.add", added),)
    )


EXAMPLES = {
    "member.add": CommandDocs(
        (_example("add a colleague", "ada", has_token=True, is_new=True),), errors=(NotFound, Conflict, LimitReached)
    ),
    "member.rotate": CommandDocs((_example("a laptop was lost", "bob", has_token=True),), errors=(NotFound, Conflict)),
    "member.remove": CommandDocs((_example("a colleague leaves", "eve", has_token=False),), errors=(NotFound,)),
    "member.list": CommandDocs((Example("a server that is not shared", {}, {"members": []}),)),
    "member.get_own": CommandDocs(
        (Example("an agent of the owner", {}, {"member": "", "role": "agent", "machine": "", "workspaces": []}),)
    ),
}
