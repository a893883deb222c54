"""The netlink requests that configure a sandbox's network (rtnetlink(7), linux/netfilter/nf_tables.h).

They do the same as these commands, whose programs many machines lack. A number in a dict of attributes is
its position in the header's enum, such as `nft_rule_attributes`.

    ip address add ADDRESS/32 dev lo
    ip route add default dev lo src ADDRESS
    nft add chain ip gate output '{ type nat hook output priority 0; }'
    nft add rule ip gate output udp dport 53 dnat to ADDRESS:53
    nft add rule ip gate output ip daddr != 127.0.0.0/8 ip daddr != ADDRESS meta l4proto tcp dnat to ADDRESS:PORT
    nft add rule ip gate output ip daddr != 127.0.0.0/8 ip daddr != ADDRESS drop
"""

from __future__ import annotations

import os
import socket
import struct

NETLINK_ROUTE = 0
NETLINK_NETFILTER = 12
HEADER = struct.Struct("=IHHII")  # struct nlmsghdr: length, type, flags, sequence number, sender
REQUEST = 0x1
CREATE = REQUEST | 0x4 | 0x400 | 0x800  # NLM_F_ACK, NLM_F_CREATE and NLM_F_APPEND
NESTED = 0x8000
REPLY_BYTES_MAX = 8_192

RTM_NEWADDR = 20
RTM_NEWROUTE = 24
LOOPBACK_INDEX = 1
IFA_LOCAL = 2
RTA_OIF = 4
RTA_PREFSRC = 7
RT_TABLE_MAIN = 254
RTPROT_STATIC = 4
RT_SCOPE_LINK = 253
RTN_UNICAST = 1

NFNL_SUBSYS_NFTABLES = 10
NFNL_MSG_BATCH_BEGIN = 16
NFNL_MSG_BATCH_END = 17
NFT_MSG_NEWTABLE = 0
NFT_MSG_NEWCHAIN = 3
NFT_MSG_NEWRULE = 6
NF_INET_LOCAL_OUT = 3
NFT_META_L4PROTO = 16
NFT_PAYLOAD_NETWORK_HEADER = 1
NFT_PAYLOAD_TRANSPORT_HEADER = 2
NFT_CMP_EQ = 0
NFT_CMP_NEQ = 1
NFT_NAT_DNAT = 1
DESTINATION_OFFSET = 16  # in an IPv4 header
PORT_OFFSET = 2  # of the destination, in a UDP header
DNS_PORT = 53
NF_DROP = 0
VERDICT_REGISTER = 0
FIRST_REGISTER = 1
SECOND_REGISTER = 2

AttributeValue = bytes | str | int | dict[int, "AttributeValue"]
"""An integer has 32 bits in network order, and a dict holds nested attributes by their numbers."""


def route_everything_to_loopback(channel: socket.socket, address: str) -> None:
    """Give the network an address and a default route. `channel` is a NETLINK_ROUTE socket. Raises `OSError`."""
    packed = socket.inet_aton(address)
    interface = struct.pack("=BBBBI", socket.AF_INET, 32, 0, 0, LOOPBACK_INDEX)  # struct ifaddrmsg
    _send(channel, _message(RTM_NEWADDR, CREATE, interface + _attributes({IFA_LOCAL: packed})))
    route = struct.pack("=B3xBBBB4x", socket.AF_INET, RT_TABLE_MAIN, RTPROT_STATIC, RT_SCOPE_LINK, RTN_UNICAST)  # rtmsg
    details = _attributes({RTA_OIF: struct.pack("=I", LOOPBACK_INDEX), RTA_PREFSRC: packed})
    _send(channel, _message(RTM_NEWROUTE, CREATE, route + details))


def redirect_to_gate(channel: socket.socket, address: str, port: int) -> None:
    """Send DNS to an address, and TCP for other machines to its `port`. `channel` is a NETLINK_NETFILTER socket.

    Raises:
        OSError: the kernel lacks a part of nftables.
    """
    packed = socket.inet_aton(address)
    # The kernel removes the mount of our `resolv.conf` when the machine's file is replaced, as by a VPN client.
    for_name_server = _require_protocol(socket.IPPROTO_UDP) + _require_port(DNS_PORT)
    for_other_machine = _require_other_destination(prefix=bytes([127])) + _require_other_destination(prefix=packed)
    # Sending then fails at once. A datagram would otherwise vanish, and its program would wait for a reply.
    drop = _expression("immediate", {1: VERDICT_REGISTER, 2: {2: {1: NF_DROP}}})
    rules = (
        for_name_server + _redirect(packed, DNS_PORT),
        for_other_machine + _require_protocol(socket.IPPROTO_TCP) + _redirect(packed, port),
        for_other_machine + drop,
    )
    changes = (
        _change(NFT_MSG_NEWTABLE, {1: "gate"}),
        _change(NFT_MSG_NEWCHAIN, {1: "gate", 3: "output", 4: {1: NF_INET_LOCAL_OUT, 2: 0}, 7: "nat"}),
        *(_change(NFT_MSG_NEWRULE, {1: "gate", 2: "output", 4 | NESTED: rule}) for rule in rules),
    )
    subsystem = struct.pack("!2xH", NFNL_SUBSYS_NFTABLES)
    begin = _message(NFNL_MSG_BATCH_BEGIN, REQUEST, subsystem)
    end = _message(NFNL_MSG_BATCH_END, REQUEST, subsystem)
    _send(channel, b"".join((begin, *changes, end)), replies=len(changes))


def _require_protocol(protocol: int) -> bytes:
    return _expression("meta", {1: FIRST_REGISTER, 2: NFT_META_L4PROTO}) + _compare(NFT_CMP_EQ, bytes([protocol]))


def _require_port(port: int) -> bytes:
    packed = struct.pack("!H", port)
    return _load(NFT_PAYLOAD_TRANSPORT_HEADER, PORT_OFFSET, len(packed)) + _compare(NFT_CMP_EQ, packed)


def _require_other_destination(prefix: bytes) -> bytes:
    return _load(NFT_PAYLOAD_NETWORK_HEADER, DESTINATION_OFFSET, len(prefix)) + _compare(NFT_CMP_NEQ, prefix)


def _redirect(address: bytes, port: int) -> bytes:
    target = _store(FIRST_REGISTER, address) + _store(SECOND_REGISTER, struct.pack("!H", port))
    return target + _expression("nat", {1: NFT_NAT_DNAT, 2: socket.AF_INET, 3: FIRST_REGISTER, 5: SECOND_REGISTER})


def _load(header: int, offset: int, size: int) -> bytes:
    return _expression("payload", {1: FIRST_REGISTER, 2: header, 3: offset, 4: size})


def _compare(operator: int, value: bytes) -> bytes:
    return _expression("cmp", {1: FIRST_REGISTER, 2: operator, 3: {1: value}})


def _store(register: int, value: bytes) -> bytes:
    return _expression("immediate", {1: register, 2: {1: value}})


def _expression(name: str, parameters: dict[int, AttributeValue]) -> bytes:
    return _attributes({1: {1: name, 2: parameters}})


def _change(kind: int, attributes: dict[int, AttributeValue]) -> bytes:
    family = struct.pack("B3x", socket.AF_INET)  # struct nfgenmsg
    return _message(NFNL_SUBSYS_NFTABLES << 8 | kind, CREATE, family + _attributes(attributes))


def _attributes(values: dict[int, AttributeValue]) -> bytes:
    encoded = b""
    for number, value in values.items():
        content = _encode(value)
        kind = number | NESTED if isinstance(value, dict) else number
        padding = bytes(-len(content) % 4)
        encoded += struct.pack("=HH", 4 + len(content), kind) + content + padding
    return encoded


def _encode(value: AttributeValue) -> bytes:
    if isinstance(value, dict):
        return _attributes(value)
    if isinstance(value, str):
        return value.encode() + b"\0"
    if isinstance(value, int):
        return struct.pack("!I", value)
    return value


def _message(kind: int, flags: int, body: bytes) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, flags, 0, 0) + body


def _send(channel: socket.socket, messages: bytes, replies: int = 1) -> None:
    """Send requests, and raise the first error. The kernel has replied when `send` returns."""
    channel.send(messages)
    for _ in range(replies):
        (error,) = struct.unpack_from("=i", channel.recv(REPLY_BYTES_MAX), HEADER.size)
        if error:
            raise OSError(-error, os.strerror(-error))
