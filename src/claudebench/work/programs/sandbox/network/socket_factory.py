"""Creates sockets in a sandbox's network, and sends them to the worker.

    python -I -S socket_factory.py NETWORK CHANNEL FAMILY,TYPE,PROTOCOL...

NETWORK is a descriptor of the network namespace, and CHANNEL of a Unix socket. Each socket gets one message, which has
no descriptor if the kernel lacks its family.

The worker cannot do this itself: a process with threads cannot join a user namespace, and none can leave one.
"""

import ctypes
import errno
import fcntl
import os
import socket
import sys

NS_GET_USERNS = 0xB701  # ioctl_ns(2)


def main(network: int, channel: socket.socket, kinds: list[str]) -> None:
    """Join the network and the user namespace that owns it, and create the sockets."""
    library = ctypes.CDLL(None, use_errno=True)
    for namespace in (fcntl.ioctl(network, NS_GET_USERNS), network):
        if library.setns(namespace, 0):
            sys.exit(f"setns: {os.strerror(ctypes.get_errno())}")
    for kind in kinds:
        try:
            with socket.socket(*map(int, kind.split(","))) as created:
                socket.send_fds(channel, [b"+"], [created.fileno()])
        except OSError as error:
            if error.errno != errno.EAFNOSUPPORT:
                sys.exit(f"socket: {error.strerror}")
            channel.send(b"-")


if __name__ == "__main__":
    main(int(sys.argv[1]), socket.socket(fileno=int(sys.argv[2])), sys.argv[3:])
