"""The entries of `sandbox_hosts`, private addresses, and the addresses in the user's settings."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING

import pytest

from claudebench.work.programs.sandbox.embedded_secrets import copy_without_proxy_login

if TYPE_CHECKING:
    from pathlib import Path

from claudebench.work.programs.sandbox.configured_hosts import find_configured_access
from claudebench.work.programs.sandbox.network.destinations import Destination, entry_of_url, is_private, parse_entry
from claudebench.work.programs.sandbox.network.proxy import find_proxy, parse_proxy_request


@pytest.fixture(autouse=True)
def no_system_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ignore the registries of the machine that runs the tests."""
    monkeypatch.setattr("claudebench.work.programs.sandbox.configured_hosts.SYSTEM_FILES", ())


@pytest.mark.parametrize(
    ("text", "saved"),
    [
        ("Example.COM.", "example.com"),
        ("*.example.com:8443", "*.example.com:8443"),
        ("127.0.0.1:5432", "localhost:5432"),
        ("[::1]:80", "localhost:80"),
        ("[::ffff:10.0.0.5]:6379", "10.0.0.5:6379"),
        ("[fd00::5]:22", "[fd00::5]:22"),
    ],
)
def test_an_entry_has_one_spelling(text: str, saved: str) -> None:
    """An entry is saved in the spelling that rules compare."""
    assert str(parse_entry(text)) == saved


@pytest.mark.parametrize(
    "text",
    [
        "",
        "*",
        "*.com",
        "5432",
        "localhost",
        "https://example.com",
        "a.com:0",
        "a.com:70000",
        "a b",
        "a.*.com",
        "a.com\n",
    ],
)
def test_an_invalid_entry_is_refused(text: str) -> None:
    """A text that names no host, or no port of this machine, is refused."""
    with pytest.raises(ValueError, match=r"host|port"):
        parse_entry(text)


def test_a_wildcard_covers_only_its_domain() -> None:
    """A wildcard without a port opens the web ports of the names below its domain."""
    entry = parse_entry("*.example.com")
    assert entry.covers(Destination("a.b.example.com", 443))
    assert not entry.covers(Destination("a.example.com", 22))
    assert not entry.covers(Destination("badexample.com", 443))


@pytest.mark.parametrize(
    ("url", "entry"),
    [
        ("postgresql+psycopg://app:pw@localhost/test", "localhost:5432"),
        ("jdbc:mysql://db.example.com/shop", "db.example.com:3306"),
        ("sparse+https://crates.example.com/index/", "crates.example.com"),
        ("http://[::1]:4873", "localhost:4873"),
        ("sqlite:///shop.db", ""),
        ("http://localhost:${PORT}", ""),
    ],
)
def test_the_entry_of_a_url(url: str, entry: str) -> None:
    """A URL without a port gets the usual one of its protocol."""
    assert entry_of_url(url) == entry


def test_private_addresses() -> None:
    """Local networks and a cloud's metadata service are private, also behind NAT64."""
    private = (
        "169.254.169.254",
        "100.100.1.1",
        "172.31.0.1",
        "0.0.0.1",
        "fd00:ec2::254",
        "64:ff9b::a00:1",
        "224.0.0.1",
    )
    assert all(is_private(ip_address(address)) for address in private)
    assert not any(is_private(ip_address(address)) for address in ("1.1.1.1", "2606:4700::1111", "64:ff9b::101:101"))


def test_registries_are_open_and_proxies_are_not() -> None:
    """Settings open their registries. A proxy is used, and is no entry; a comment or a schema opens nothing."""
    texts = (
        "registry=https://npm.example.com\nnoproxy=a:1\nhttps-proxy=http://ada:p%40ss@proxy:3128\nproxy=http://other:80",
        '<settings xmlns="http://maven.apache.org/S"\n x="http://www.w3.org/x"><url>http://nexus:8081/m</url></settings>',
        "# index-url = https://old.example.com",
    )
    variables = {"GOPROXY": "https://go.example.com,direct", "API_URL": "https://api.example.com"}
    access = find_configured_access(variables, texts)
    assert access.hosts[:3] == ["go.example.com", "npm.example.com", "nexus:8081"]
    assert not {"api.example.com", "old.example.com", "other", "proxy:3128", "www.w3.org"} & set(access.hosts)
    assert access.proxy
    assert (access.proxy.address, access.proxy.login) == (("proxy", 3128), "ada:p@ss")
    assert "p@ss" not in repr(access)


@pytest.mark.parametrize(
    ("text", "hosts", "proxy_port"),
    [
        ("proxy_servers:\n  https: http://localhost:3128\nchannels:\n- https://a.example", ["a.example"], 3128),
        ("[global]\nproxy = ada:pw@proxy:8080\nextra-index-url =\n  https://a.example/simple", ["a.example"], 8080),
        ('[[index]]\nname = "own"\nurl = "https://a.example/simple"', ["a.example"], None),
        ("registry=https://proxy.example/\nGOPROXY=https://a.example", ["proxy.example", "a.example"], None),
        (
            'init-author-url=https://a.example\nsonar.host.url=https://a.example\nAPI_URL = "http://localhost:1"',
            [],
            None,
        ),
    ],
)
def test_only_the_setting_of_a_registry_opens_its_host(text: str, hosts: list[str], proxy_port: int | None) -> None:
    """The key of a URL decides whether it is a registry, a proxy, or neither."""
    access = find_configured_access({}, [text])
    assert access.hosts == hosts
    assert (access.proxy and access.proxy.address.port) == proxy_port


def test_npm_run_passes_on_no_registry() -> None:
    """Under `npm run`, npm's variables can come from the repository, and open nothing."""
    assert not find_configured_access({"npm_execpath": "npm", "npm_config_registry": "http://localhost:1"}, ()).hosts


def test_the_system_keeps_the_proxy_password(tmp_path: Path) -> None:
    """The sandbox gets copies of the system's proxy settings without the login."""
    (tmp_path / "apt").mkdir()
    (tmp_path / "apt/apt.conf").write_text('Acquire::http::Proxy "http://ada:p@ss@proxy:3128";')
    (tmp_path / "apt/apt.conf").chmod(0o644)
    (copy,) = copy_without_proxy_login(tmp_path)
    assert copy.text == 'Acquire::http::Proxy "http://proxy:3128";'


def test_no_proxy() -> None:
    """NO_PROXY names domains, and a SOCKS proxy is not used."""
    proxy = find_proxy({"https_proxy": "proxy:3128", "NO_PROXY": "*.corp.example, localhost"})
    assert proxy
    assert proxy.is_bypassed(Destination("git.corp.example", 443))
    assert not proxy.is_bypassed(Destination("example.com", 443))
    assert not find_proxy({"ALL_PROXY": "socks5://localhost:1080"})


def test_a_plain_request_to_the_proxy() -> None:
    """A plain HTTP request goes to its server as the last one of its connection, without the proxy's headers."""
    head = b"GET http://example.com/a?b HTTP/1.1\r\nHost: example.com\r\nProxy-Connection: keep-alive\r\n\r\n"
    request = parse_proxy_request(head)
    assert request.destination == ("example.com", 80)
    assert request.head == b"GET /a?b HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\n\r\n"
