"""Signals that stop workers."""

import subprocess
import sys

PROGRAM = """
import asyncio, os, signal, types
from claudebench.client.worker.stop_signals import stopped_by_signals

def worker(name):
    def stop(within_s):
        loop.is_stopping = True
        print(name, "stops", flush=True)
    loop = types.SimpleNamespace(is_stopping=False, stop=stop)
    return loop

async def main():
    with stopped_by_signals(worker("first"), 1), stopped_by_signals(worker("second"), 1):
        reader, writer = os.pipe()
        pid = os.fork()
        if not pid:
            os.write(writer, b"begun")
            signal.pause()
        os.read(reader, 5)
        os.kill(pid, signal.SIGTERM)
        print("child ended with", os.WTERMSIG(os.waitpid(pid, 0)[1]), flush=True)
        await asyncio.sleep(0.01)
        os.kill(os.getpid(), signal.SIGTERM)
        await asyncio.sleep(0.01)
    signal.signal(signal.SIGTERM, lambda *_: print("program stops"))
    with stopped_by_signals(worker("third"), 1):
        os.kill(os.getpid(), signal.SIGTERM)

asyncio.run(main())
"""


def test_a_signal_stops_the_workers_of_its_own_process() -> None:
    """SIGTERM stops all workers of an event loop, but not those of the parent or of a program that handles it."""
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True, timeout=20)

    assert done.stdout.splitlines() == ["child ended with 15", "first stops", "second stops", "program stops"]
