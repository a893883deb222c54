"""`task.create_token`: a worker gives its program a token for one attempt of one task, instead of its own.

The token is a signed identity, so nothing is stored. It has a subset of the rights of the caller who requested it.
`core/rpc/task_scope.py` confines its calls.
"""

from __future__ import annotations

import hmac
from base64 import urlsafe_b64decode, urlsafe_b64encode
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.base.identity import Identity
from claudebench.core.domains.tasks.model import Id
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context

if TYPE_CHECKING:
    from collections.abc import Callable

TASK_PREFIX = "cbt_"


class CreateTaskToken(msgspec.Struct, forbid_unknown_fields=True):
    id: Id
    epoch: Annotated[int, Meta(ge=1, le=2**53, description="Epoch of the attempt, from the claim")]
    worktree: Annotated[str, Meta(max_length=1024, description="The directory of a sandboxed program")] = ""
    checkout: Annotated[str, Meta(max_length=1024, description="The user's checkout, whose guard rules apply")] = ""


class TaskToken(msgspec.Struct):
    token: str


@dataclass(frozen=True, slots=True)
class TaskTokens:
    """Issues and verifies task tokens.

    `signing_key_of` returns a member's signing key, which changes with the member's token and the server's token.
    """

    signing_key_of: Callable[[str], bytes]

    def issue(self, identity: Identity) -> str:
        """Return the token `cbt_MEMBER_CONTENT_SIGNATURE`, whose content is the identity as Base64 JSON."""
        content = urlsafe_b64encode(msgspec.json.encode(identity)).decode().rstrip("=")
        return f"{TASK_PREFIX}{identity.member}_{content}_{self._sign(identity.member, content)}"

    def read(self, token: str) -> Identity | None:
        """Return the identity in a token, or None if it is not valid."""
        member, _, rest = token.removeprefix(TASK_PREFIX).partition("_")
        content, _, signature = rest.rpartition("_")
        if not hmac.compare_digest(signature.encode(), self._sign(member, content).encode()):
            return None
        return msgspec.json.decode(urlsafe_b64decode(content + "=="), type=Identity)

    def _sign(self, member: str, content: str) -> str:
        return hmac.digest(self.signing_key_of(member), f"task {content}".encode(), "sha256").hex()


@handler("task.create_token", right="work", changes=False)
async def create_token(request: CreateTaskToken, context: Context, tokens: TaskTokens) -> TaskToken:
    """Return a token that serves only one task and its agent, as long as this attempt lasts."""
    caller = context.identity
    limited = Identity(
        "agent",
        caller.member,
        caller.machine,
        address="",
        workspaces=(context.workspace,),
        task=request.id,
        epoch=request.epoch,
        worktree=request.worktree,
        checkout=request.checkout,
    )
    return TaskToken(tokens.issue(limited))


COMMANDS = (create_token,)
EXAMPLES = {
    "task.create_token": CommandDocs(
        (Example("for the program of a worker", {"id": "t-1", "epoch": 1}, {"token": "cbt__eyJ0YXNrIjoidC0xIn0_5f1c"}),)
    )
}
