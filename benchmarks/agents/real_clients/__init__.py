"""What ClaudeBench adds to the sessions of real agents: time, CPU and tokens.

    python -m benchmarks.agents.real_clients [--only codex] [--before COMMIT] [--rounds 5] [--save FILE]

Each client works in a copy of a real checkout, offline, with a scripted model that answers at once. The arms take
turns: without ClaudeBench, with one hook that answers at once (the limit), with an earlier commit, and with the working
tree. It needs Linux, and the clients that `scripts/test -m clients` installs.
"""
