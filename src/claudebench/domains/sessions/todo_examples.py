"""Examples of the todo commands."""

from __future__ import annotations

from claudebench.core.rpc.command_docs import CommandDocs, Example

TODO = {"content": "Read the changes", "status": "in_progress"}

EXAMPLES = {
    "hook.todo_write": CommandDocs((Example("a list with one item", {"todos": [TODO]}, {"processed": True}),)),
    "hook.todo_change": CommandDocs(
        (Example("a todo that is done", {"todos": [{"id": "1", "status": "completed"}]}, {"processed": True}),)
    ),
    "todo.list": CommandDocs(
        (
            Example(
                "the list of one session",
                {},
                {"todoLists": [{"instanceId": "claude-1", "todos": [TODO]}]},
                given=(
                    ("system.register", {"instanceId": "claude-1", "roles": []}),
                    ("hook.todo_write", {"instanceId": "claude-1", "todos": [TODO]}),
                ),
            ),
        )
    ),
}
