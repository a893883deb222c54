"""Gives each sandbox a network of its own. The gate, which runs in the worker, is its only connection to the outside.

| Module | Subject |
|---|---|
| `namespace`, `netlink`, `socket_factory` | The network, which sends each outgoing TCP connection to the gate |
| `gate`, `name_server`, `port_watch` | What listens there |
| `outbound`, `proxy`, `streams` | The connections that the gate opens in the sandbox's place |
| `destinations`, `rules` | What a sandbox may reach |
| `refusals` | What it did not reach |
"""
