"""Three voters decide on a release by majority, and each of them receives the same decision.

Try it:         python examples/vote.py
On your server: call `vote(Client(), "ada", "yes")` in each voter's program, with that voter's name and choice.
"""

from claudebench import Client

VOTERS = ["ada", "bob", "eve"]


def vote(client: Client, voter: str, choice: str) -> str:
    result = client.system.quorum_vote(voter, "release-1.5", choice, electorate=VOTERS, timeout_ms=10_000)
    return f"{voter} voted {choice}; the vote is {result.state}: {result.final_decision}"


if __name__ == "__main__":  # a demonstration on a temporary server
    import asyncio
    from pathlib import Path
    from tempfile import TemporaryDirectory

    from claudebench.testing import serve

    async def demonstrate(data_dir: Path) -> None:
        choices = {"ada": "yes", "bob": "no", "eve": "yes"}
        async with serve(data_dir) as server:
            with Client(server.url, workspace="example", token="") as client:
                # Each call waits for the decision, so the voters need a thread each.
                voters = [asyncio.to_thread(vote, client, voter, choice) for voter, choice in choices.items()]
                for line in await asyncio.gather(*voters):
                    print(line)

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data")))
