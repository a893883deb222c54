"""A hook that denies an agent's `git push` while the repository has a file named FREEZE.

Try it:         python examples/hook.py
On your server: claudebench stop; claudebench up --detach --app examples/hook.py
"""

from pathlib import Path

from claudebench import Decision, ToolCall, hook


@hook("pre_tool")
def respect_freeze(call: ToolCall) -> Decision | None:
    is_push = any("git push" in text for text in call.texts)
    if is_push and call.root and Path(call.root, "FREEZE").exists():
        return Decision("deny", "A release is being prepared. Commit your work, but do not push it.")
    return None  # the guard and other hooks still decide


if __name__ == "__main__":  # a demonstration on a temporary server
    import asyncio
    from tempfile import TemporaryDirectory

    from claudebench.testing import serve

    async def demonstrate(data_dir: Path, repository: Path) -> None:
        (repository / ".git").mkdir(parents=True)
        push = {"tool": "Bash", "params": {"command": "git push origin new-footer"}, "cwd": str(repository)}
        async with serve(data_dir, "--app", __file__) as server, server.client() as client:
            reply = await client.call("hook.pre_tool", **push)  # as an agent does before each tool call
            print(f"git push: {reply['decision']}")

            (repository / "FREEZE").touch()
            reply = await client.call("hook.pre_tool", **push)
            print(f"git push with FREEZE: {reply['decision']}: {reply['reason']}")

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data"), Path(folder, "shop")))
