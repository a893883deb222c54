"""Checks of webhook URLs: spellings of forbidden addresses, changing DNS records and `webhook_allowed_hosts`."""

from __future__ import annotations

import asyncio
import socket
import threading
from ipaddress import ip_address

import httptools
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.support.tables import for_each_row

from claudebench.core.domains.webhooks import allowed_hosts
from claudebench.core.domains.webhooks.allowed_hosts import (
    AllowedHosts,
    Resolver,
    TargetNotAllowed,
    WebhookTarget,
    denial_reason,
    parse_url,
    resolve_target,
)
from claudebench.errors import SettingsError

PUBLIC = "93.184.215.14"
PUBLIC_V6 = "2606:2800:21f:cb07:6820:80da:af6b:8b2c"
NONE_ALLOWED = AllowedHosts()


class FakeResolver:
    """Returns the given replies in order, and then repeats the last one."""

    def __init__(self, *replies: list[str]) -> None:
        self.replies = list(replies)
        self.hosts: list[str] = []

    async def __call__(self, host: str) -> list[str]:
        """Return the next reply."""
        self.hosts.append(host)
        return self.replies.pop(0) if len(self.replies) > 1 else self.replies[0]


async def resolve(url: str, allowed: AllowedHosts = NONE_ALLOWED, resolver: FakeResolver | None = None) -> list[str]:
    return await resolve_target(parse_url(url), allowed, resolver or FakeResolver([PUBLIC]))


@pytest.mark.parametrize(
    ("url", "target"),
    [
        ("https://example.com", WebhookTarget("https", "example.com", 443, "/")),
        ("HTTPS://Example.COM/A?b=c", WebhookTarget("https", "example.com", 443, "/A?b=c")),
        ("https://example.com.:8443/", WebhookTarget("https", "example.com", 8443, "/")),
        (
            "https://example.com?x=https://127.0.0.1/",
            WebhookTarget("https", "example.com", 443, "/?x=https://127.0.0.1/"),
        ),
        ("https://xn--bcher-kva.example/%20", WebhookTarget("https", "xn--bcher-kva.example", 443, "/%20")),
        (f"https://[{PUBLIC_V6}]:444/", WebhookTarget("https", PUBLIC_V6, 444, "/")),
        (f"http://{PUBLIC}/", WebhookTarget("http", PUBLIC, 80, "/")),
        ("https://a_b.example/@x", WebhookTarget("https", "a_b.example", 443, "/@x")),
    ],
)
def test_urls_are_parsed(url: str, target: WebhookTarget) -> None:
    """Scheme and host are converted to lower case without a final dot; path and query are unchanged."""
    assert parse_url(url) == target


@for_each_row(
    "url",
    [
        "",
        "example.com",
        "//example.com/",
        "https:example.com",
        "https:/example.com",
        "https:///example.com",
        "https://",
        "ftp://example.com/",
        "file:///etc/passwd",
        "gopher://example.com/",
        "javascript://example.com/",
        "https://user@example.com/",
        "https://user:pass@example.com/",
        "https://@example.com/",
        "https://example.com@127.0.0.1/",
        "https://127.0.0.1#@example.com/",
        "https://example.com/#fragment",
        "https://example.com#",
        "https://example.com\\@127.0.0.1/",
        "https://127.0.0.1\\.example.com/",
        "https://exa mple.com/",
        " https://example.com/",
        "https://example.com/\r\nX-Evil: 1",
        "https://example.com/\x00",
        "https://example.com/\t",
        "https://example.com/ä",
        "https://exämple.com/",
        "https://ⓛocalhost/",
        "https://127。0。0。1/",
        "https://example.com/<script>",
        'https://example.com/"',
        "https://example.com:/",
        "https://example.com:0/",
        "https://example.com:65536/",
        "https://example.com:443443/",
        "https://example.com:-1/",
        "https://example.com:80:80/",
        "https://example.com:https/",
        "https://-example.com/",
        "https://example-.com/",
        "https://exa..mple.com/",
        "https://.example.com/",
        "https://./",
        "https://%31%32%37.0.0.1/",
        "https://example.com%00.evil.example/",
        "https://exa,mple.com/",
        "https://2130706433/",
        "https://0x7f000001/",
        "https://0x7f.0.0.1/",
        "https://0x7f.1/",
        "https://017700000001/",
        "https://0177.0.0.1/",
        "https://127.1/",
        "https://127.0.1/",
        "https://0/",
        "https://0x/",
        "https://127.0.0.01/",
        "https://127.0.0.256/",
        "https://1.2.3.4.5/",
        "https://example.123/",
        "https://[127.0.0.1]/",
        "https://[::1/",
        "https://::1/",
        "https://[::1]x/",
        "https://[fe80::1%25eth0]/",
        "https://[fe80::1%eth0]/",
        "https://[v1.x]/",
        "https://[::g]/",
        "https://[]/",
    ],
)
def test_invalid_urls_are_rejected(url: str) -> None:
    """Other schemes, credentials, unusual spellings of hosts and ports, and line breaks are rejected."""
    with pytest.raises(TargetNotAllowed):
        parse_url(url)


@for_each_row(
    ("host", "reason"),
    [
        ("127.0.0.1", "loopback"),
        ("127.255.255.254", "loopback"),
        ("0.0.0.0", "local host"),
        ("0.1.2.3", "local host"),
        ("10.0.0.1", "private"),
        ("172.16.0.1", "private"),
        ("172.31.255.255", "private"),
        ("192.168.1.1", "private"),
        ("100.64.0.1", "NAT"),
        ("100.100.100.200", "NAT"),
        ("169.254.169.254", "link-local"),
        ("168.63.129.16", "metadata"),
        ("192.0.0.192", "reserved"),
        ("192.0.2.1", "documentation"),
        ("192.88.99.1", "relay"),
        ("198.18.0.1", "benchmarking"),
        ("198.51.100.1", "documentation"),
        ("203.0.113.1", "documentation"),
        ("224.0.0.1", "multicast"),
        ("239.255.255.250", "multicast"),
        ("240.0.0.1", "reserved"),
        ("255.255.255.255", "reserved"),
        ("[::]", "local host"),
        ("[::1]", "loopback"),
        ("[0:0:0:0:0:0:0:1]", "loopback"),
        ("[::ffff:127.0.0.1]", "loopback"),
        ("[::ffff:7f00:1]", "loopback"),
        ("[0:0:0:0:0:ffff:a9fe:a9fe]", "link-local"),
        ("[::ffff:10.0.0.1]", "private"),
        ("[::127.0.0.1]", "reserved"),
        ("[64:ff9b::127.0.0.1]", "loopback"),
        ("[64:ff9b::a9fe:a9fe]", "link-local"),
        ("[64:ff9b:1::1]", "reserved"),
        ("[2002:7f00:1::]", "loopback"),
        ("[2002:a00:1::1]", "private"),
        ("[2001:0:4136:e378::1]", "reserved"),
        ("[2606:2800:21f::5efe:127.0.0.1]", "loopback"),
        ("[2606:2800:21f::200:5efe:10.0.0.1]", "private"),
        ("[fe80::5efe:93.184.215.14]", "link-local"),
        ("[fe80::1]", "link-local"),
        ("[fec0::1]", "reserved"),
        ("[fc00::1]", "private"),
        ("[fd00:ec2::254]", "private"),
        ("[ff02::1]", "multicast"),
        ("[2001:db8::1]", "documentation"),
        ("[3fff::1]", "documentation"),
        ("[100::1]", "reserved"),
        ("[5f00::1]", "reserved"),
        ("[4000::1]", "reserved"),
    ],
)
async def test_private_addresses_are_rejected(host: str, reason: str) -> None:
    """They are rejected in the URL, as the address of a host, and together with a public address."""
    address = host.strip("[]")
    for scheme in ("https", "http"):
        with pytest.raises(TargetNotAllowed, match=reason):
            await resolve(f"{scheme}://{host}/")
    for reply in ([address], [PUBLIC, address], [address, PUBLIC]):
        with pytest.raises(TargetNotAllowed, match=r"example\.com .*" + reason):
            await resolve("https://example.com/", resolver=FakeResolver(reply))


@pytest.mark.parametrize(
    "host", [PUBLIC, "8.8.8.8", "172.32.0.1", "192.0.1.1", "[2606:4700::1111]", "[2002:808:808::]"]
)
async def test_public_addresses_are_allowed(host: str) -> None:
    """They are allowed with https on ports 80 and 443 and on unprivileged ports."""
    for port in ("", ":443", ":80", ":1024", ":8443", ":65535"):
        assert await resolve(f"https://{host}{port}/") == [host.strip("[]")]


@for_each_row("port", [1, 22, 25, 53, 110, 143, 445, 587, 1023])
async def test_ports_of_other_protocols_are_rejected(port: int) -> None:
    """Other privileged ports are rejected unless the host is in webhook_allowed_hosts."""
    with pytest.raises(TargetNotAllowed, match="is not allowed"):
        await resolve(f"https://example.com:{port}/")
    assert await resolve(f"https://example.com:{port}/", AllowedHosts.parse("example.com"))


async def test_http_needs_an_allowed_host() -> None:
    """Without TLS, the host or its network must be in webhook_allowed_hosts."""
    with pytest.raises(TargetNotAllowed, match="needs https"):
        await resolve("http://example.com/")
    assert await resolve("http://example.com/", AllowedHosts.parse("example.com")) == [PUBLIC]
    assert await resolve("http://example.com/", AllowedHosts.parse(f"{PUBLIC}/24")) == [PUBLIC]


@pytest.mark.parametrize("name", ["localhost", "localhost.", "LOCALHOST", "localhost.localdomain", "127.0.0.1.nip.io"])
async def test_names_of_loopback_are_rejected(name: str) -> None:
    """The addresses of a host decide, whatever its name is."""
    resolver = FakeResolver(["127.0.0.1", "::1"])
    with pytest.raises(TargetNotAllowed, match="loopback"):
        await resolve(f"https://{name}/", resolver=resolver)
    assert resolver.hosts == [name.lower().removesuffix(".")]


async def test_each_connection_checks_the_address() -> None:
    """A host is rejected as soon as it resolves to a private address. It is resolved once per connection."""
    resolver = FakeResolver([PUBLIC], ["10.0.0.1"])
    assert await resolve("https://rebind.example/", resolver=resolver) == [PUBLIC]
    with pytest.raises(TargetNotAllowed, match="private"):
        await resolve("https://rebind.example/", resolver=resolver)
    assert len(resolver.hosts) == 2


@for_each_row(
    ("setting", "url", "addresses"),
    [
        ("127.0.0.1", "http://127.0.0.1:99/", None),
        ("127.0.0.1", "http://[::ffff:127.0.0.1]/", None),
        ("10.0.0.0/8", "http://10.2.3.4/", None),
        ("10.1.2.3/8", "http://10.2.3.4/", None),
        ("::1", "http://[::1]/", None),
        ("[::1]", "http://[::1]/", None),
        ("fd00::/8", "https://[fd00::1]/", None),
        ("hooks.corp.example", "http://Hooks.Corp.example/", ["10.9.9.9"]),
        (" 192.168.0.0/16 , hooks.corp.example. ", "https://hooks.corp.example/", ["127.0.0.1"]),
        ("10.0.0.0/8", "https://inside.example/", ["10.0.0.7", PUBLIC]),
    ],
)
async def test_allowed_hosts_are_reached(setting: str, url: str, addresses: list[str] | None) -> None:
    """Entries are host names, addresses or networks, in any spelling."""
    assert await resolve(url, AllowedHosts.parse(setting), FakeResolver(addresses or []))


@pytest.mark.parametrize(
    ("setting", "url"),
    [
        ("127.0.0.1", "http://127.0.0.2/"),
        ("corp.example", "http://hooks.corp.example/"),
        ("hooks.corp.example", "http://corp.example/"),
        ("10.0.0.0/8", "http://11.0.0.1/"),
        ("", "http://127.0.0.1/"),
    ],
)
async def test_related_hosts_are_not_allowed(setting: str, url: str) -> None:
    """An entry does not allow its parent domain, its subdomains or neighbouring addresses."""
    with pytest.raises(TargetNotAllowed):
        await resolve(url, AllowedHosts.parse(setting), FakeResolver(["10.0.0.1"]))


@pytest.mark.parametrize(
    "setting", ["*", "*.example", "http://a.example", "10.0.0.0/33", "a b", "127.1", "a.example:80"]
)
def test_invalid_settings_are_rejected(setting: str) -> None:
    """The error contains the invalid entry and valid examples."""
    with pytest.raises(SettingsError, match=r"--webhook-allowed-hosts contains .*10\.0\.0\.0/8"):
        AllowedHosts.parse(f"127.0.0.1,{setting}")
    with pytest.raises(SettingsError, match="maximum is 256"):
        AllowedHosts.parse(",".join(["127.0.0.1"] * 257))


def test_all_non_global_addresses_are_rejected() -> None:
    """Every address that `ipaddress` classifies as not global has a denial reason."""
    for text in (*(f"{first}.1.2.3" for first in range(256)), *(f"{first:x}::1" for first in range(0, 65536, 97))):
        address = ip_address(text)
        if not address.is_global or address.is_multicast or address.is_reserved:
            assert denial_reason(address), text


async def test_slow_lookups_block_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow lookup times out but keeps running, and later calls for the same host share it."""
    resume = threading.Event()
    hosts = list[str]()

    def getaddrinfo(host: str, *_: object, **__: object) -> list[tuple[int, int, int, str, tuple[str, int]]]:
        hosts.append(host)
        if host == "slow.example":
            resume.wait(30)
        if host == "none.example":
            raise socket.gaierror
        return [(2, 1, 6, "", (PUBLIC, 0)), (2, 1, 6, "", (PUBLIC, 0))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(allowed_hosts, "LOOKUP_TIMEOUT_S", 0.05)
    look_up = Resolver()
    for _ in range(3):
        with pytest.raises(TargetNotAllowed, match="not resolved within"):
            await look_up("slow.example")
    assert hosts == ["slow.example"]
    monkeypatch.setattr(allowed_hosts, "LOOKUP_TIMEOUT_S", 10.0)
    assert await look_up("fast.example") == [PUBLIC]
    with pytest.raises(TargetNotAllowed, match="has no address"):
        await look_up("none.example")
    waiting = asyncio.create_task(look_up("slow.example"))
    resume.set()
    assert await waiting == [PUBLIC]
    assert look_up.pending == {}


async def test_lookups_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lookup fails immediately if LOOKUPS_MAX others are running."""
    resume = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: resume.wait(30) and [])
    monkeypatch.setattr(allowed_hosts, "LOOKUPS_MAX", 2)
    look_up = Resolver()
    lookups = [asyncio.create_task(look_up(f"h{n}.example")) for n in range(2)]
    await asyncio.sleep(0)
    with pytest.raises(TargetNotAllowed, match="other lookups"):
        await look_up("one.example")
    resume.set()
    for lookup in lookups:
        with pytest.raises(TargetNotAllowed):
            await lookup


PIECES = (
    "https", "http", "HTTP", "ftp", ":", "//", "/", "\\", "@", "#", "?", "[", "]", ".", "..", "%2e", "%00", " ", "\t",
    "\r\n", "127.0.0.1", "0x7f", "0177", "1", "::1", "::ffff:", "localhost", "example", "com", "a-b", "-", "_", "user",
    "443", "99999", ";", ",", "ä", "。", "&", "=", "x",
)  # fmt: skip
URLS = st.lists(st.sampled_from(PIECES), max_size=12).map("".join)


@given(st.one_of(URLS, URLS.map("https://".__add__), st.text(max_size=40).map("https://".__add__)))
@example("https://example.com:443/x?y=@127.0.0.1")
@example("https://_")
def test_url_parsers_agree(url: str) -> None:
    """Another URL parser finds the same host and port in every accepted URL."""
    try:
        target = parse_url(url)
    except TargetNotAllowed:
        return
    try:
        other = httptools.parse_url(url.encode("ascii"))
    except httptools.HttpParserInvalidURLError:
        assert "_" in target.host, "the other parser rejects underscores"
        return
    assert other.host.decode().lower().removesuffix(".") == target.host or ip_address(
        other.host.decode()
    ) == ip_address(target.host)
    assert (other.port or {"https": 443, "http": 80}[target.scheme]) == target.port
    assert other.userinfo is None
    assert not set(target.authority) & set(" \t\r\n\\@#/?")
    assert not set(target.path) & set(" \t\r\n\\#")
    assert parse_url(target.origin + target.path) == target
