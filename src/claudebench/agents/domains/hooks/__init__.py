"""Hooks: decide whether an agent may run a tool call, and record what agents do.

A tool call passes through the hook chain in the order of priority. The guard (`agents/guard/`) is the first link.

    call -> guard -> hook -> hook ... -> decision

The strictest decision wins: deny > ask > rewrite > allow. Every decision can carry warnings.

Invariants:
- The guard parses command lines. It asks for confirmation of what it cannot parse.
- It checks every nested command: in a substitution, after `sudo`, in `bash -c`, in a heredoc for a shell.
- It checks the rewrites of later links.
- An error inside the guard denies the call. A link that fails or times out decides by its fail mode.
"""
