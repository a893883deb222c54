"""Settings: which source wins, what is refused, and that a mistyped name is answered with the nearest."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
from tests.support.tables import for_each_row

from claudebench.base.settings import FIELDS, load, user_file
from claudebench.cli.main import app
from claudebench.errors import SettingsError


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty working directory and no CLAUDEBENCH_* variables."""
    for name in [name for name in os.environ if name.upper().startswith("CLAUDEBENCH_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    user_file().parent.mkdir(parents=True)
    return tmp_path


def test_defaults_are_safe() -> None:
    """By default the server listens on loopback only, needs no token and syncs every second."""
    settings = load()

    assert (settings.host, settings.port, settings.is_loopback) == ("127.0.0.1", 7420, True)
    assert (settings.workspace, settings.durability, settings.limits) == ("default", "everysec", "on")
    assert (settings.token, settings.redis_url, settings.max_memory) == (None, None, None)
    assert settings.data_dir.is_absolute()


def test_options_beat_variables_beat_the_file(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each source fills only what the ones above it leave open."""
    user_file().write_text('port = 1\nworkspace = "file"\ndurability = "always"\n')
    monkeypatch.setenv("CLAUDEBENCH_PORT", "2")
    monkeypatch.setenv("CLAUDEBENCH_WORKSPACE", "variable")

    settings = load(port=3)

    assert (settings.port, settings.workspace, settings.durability) == (3, "variable", "always")


def test_an_option_that_is_none_was_not_given(monkeypatch: pytest.MonkeyPatch) -> None:
    """An option that was not given does not override a variable."""
    monkeypatch.setenv("CLAUDEBENCH_PORT", "2")

    assert load(port=None).port == 2


def test_an_empty_variable_was_not_set(monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty variable leaves the default."""
    monkeypatch.setenv("CLAUDEBENCH_REDIS_URL", "")

    assert load().redis_url is None


def test_port_0_is_a_choice() -> None:
    """Port 0 is a value: the server takes a free port."""
    assert load(port=0).port == 0


@pytest.mark.parametrize(
    ("name", "offered"),
    [
        ("CLAUDEBENCH_PROT", "CLAUDEBENCH_PORT"),
        ("CLAUDEBENCH_DATADIR", "CLAUDEBENCH_DATA_DIR"),
        ("CLAUDEBENCH_REDIS_URI", "CLAUDEBENCH_REDIS_URL"),
        ("CLAUDEBENCH_TOKENS", "CLAUDEBENCH_TOKEN"),
    ],
)
def test_unknown_variable_offers_the_nearest(monkeypatch: pytest.MonkeyPatch, name: str, offered: str) -> None:
    """A mistyped variable is an error that names the one that was meant."""
    monkeypatch.setenv(name, "1")

    with pytest.raises(SettingsError, match=rf"^{name} .*did you mean {offered}\?"):
        load()


def test_unknown_variable_like_nothing_offers_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where nothing is near no guess is made."""
    monkeypatch.setenv("CLAUDEBENCH_ZZZZZZ", "1")

    with pytest.raises(SettingsError, match=r"CLAUDEBENCH_ZZZZZZ in the environment is not a setting$"):
        load()


@pytest.mark.parametrize("name", ["TASK", "EPOCH", "IN_SANDBOX", "LOCK_TERM"])
def test_variables_that_we_set_are_known(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """A program that `claudebench work` or `claudebench lock run` starts can run any other command."""
    expected = load()
    monkeypatch.setenv(f"CLAUDEBENCH_{name}", "1")

    assert load() == expected


def test_variable_of_the_client_is_known(monkeypatch: pytest.MonkeyPatch) -> None:
    """CLAUDEBENCH_URL is for the commands that call a server and does not hinder `up`."""
    monkeypatch.setenv("CLAUDEBENCH_URL", "http://127.0.0.1:7420")

    assert load().port == 7420


def test_unknown_key_of_the_file_offers_the_nearest(folder: Path) -> None:
    """A mistyped key is an error that names the file and the key that was meant."""
    user_file().write_text("prot = 1\n")

    with pytest.raises(SettingsError, match=r"prot in .*config\.toml is not .*did you mean port\?"):
        load()


def test_unknown_option_is_refused() -> None:
    """An option that is no setting does not pass."""
    with pytest.raises(SettingsError):
        load(prot=1)


@pytest.mark.parametrize("text", ["port = ", "port 1", "[[["])
def test_a_file_that_is_no_toml_is_refused(folder: Path, text: str) -> None:
    """A damaged file is an error that names it, not a server with defaults."""
    user_file().write_text(text)

    with pytest.raises(SettingsError, match=r"config\.toml is not valid TOML"):
        load()


@for_each_row(
    ("name", "value"),
    [
        ("port", -1),
        ("port", 65_536),
        ("port", "x"),
        ("durability", "never"),
        ("limits", "maybe"),
        ("workspace", "Bad"),
        ("workspace", ""),
        ("workspace", "a" * 41),
        ("workspace", "a\n"),
        ("token", "short"),
        ("advertise", "node-1.example"),
        ("advertise", "http://node-1.example:99999"),
        ("advertise", "http://[::1"),
        ("advertise", "http://:7420"),
    ],
)
def test_values_that_do_not_fit_are_named(name: str, value: Any) -> None:
    """A value out of bounds is refused by the name of its setting."""
    with pytest.raises(SettingsError, match=rf"^--{name.replace('_', '-')} cannot be "):
        load(**{name: value})


@for_each_row(
    ("name", "value", "said"),
    [
        ("port", 70_000, "--port cannot be 70000; use a whole number from 0 to 65535"),
        ("retain_days", "x", "--retain-days cannot be 'x'; use a whole number from 1 to 3650"),
        ("limits", "maybe", "--limits cannot be 'maybe'; use on or off"),
        ("workspace", "A", "--workspace cannot be 'A'; use 1 to 40 characters of a-z, 0-9 and -"),
        ("token", "short", "--token cannot be this value; use at least 16 characters"),
        ("data_dir", "", "--data-dir cannot be ''; use a path"),
        ("adopt_record", "maybe", "--adopt-record cannot be 'maybe'; use true or false"),
        ("app", 5, "--app cannot be 5; use text"),
        ("host", "", "--host cannot be ''; use an address or a host name"),
        ("redis_url", "", "--redis-url cannot be ''; use the URL of a store, or leave it out to use the "),
    ],
)
def test_what_a_setting_takes_is_said(name: str, value: Any, said: str) -> None:
    """The error about an invalid value lists the valid ones."""
    with pytest.raises(SettingsError) as caught:
        load(**{name: value})
    assert caught.value.message.startswith(said)


def test_an_error_names_the_source(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An error names the variable or the file that holds the value."""
    user_file().write_text("port = -1\n")
    with pytest.raises(SettingsError, match=r"^port in .*config\.toml cannot be -1;"):
        load()
    monkeypatch.setenv("CLAUDEBENCH_PORT", "x")
    with pytest.raises(SettingsError, match=r"^CLAUDEBENCH_PORT cannot be 'x';"):
        load()


def test_options_have_the_names_of_settings() -> None:
    """Each option of `claudebench up` has the name of its setting."""
    options = app.load_all().commands["up"].params
    named = {each.name: each.opts[0] for each in options if each.name not in {"json", "detach", "detached", "child"}}
    assert named.keys() <= FIELDS.keys()
    assert all(option == f"--{name.replace('_', '-')}" for name, option in named.items())


def test_a_variable_in_lower_case_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """A variable that is not written in capitals is an error and not ignored."""
    monkeypatch.setenv("claudebench_port", "7421")

    with pytest.raises(SettingsError, match=r"^claudebench_port in the environment .*: CLAUDEBENCH_PORT$"):
        load()


def test_relative_paths_of_the_file_start_at_its_directory(folder: Path) -> None:
    """A relative path in the user's file does not depend on the working directory; one on the command line does."""
    user_file().write_text('rules_file = "mine.toml"\ndata_dir = "data"\napp = "notes/handlers.py, installed.app"\n')
    settings = load(data_dir="here")

    assert settings.rules_file == user_file().with_name("mine.toml")
    assert settings.app == f"{user_file().parent}/notes/handlers.py,installed.app"
    assert settings.data_dir == folder / "here"
    assert load(app="./notes.py").app == f"{folder}/notes.py"


def test_without_a_home_directory_nothing_is_read_from_the_working_directory(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A relative configuration directory, or none, does not make a file of the working directory a user's file."""
    (folder / "claudebench").mkdir()
    (folder / "claudebench" / "config.toml").write_text("port = 1\n")
    monkeypatch.setenv("XDG_CONFIG_HOME", ".")
    monkeypatch.setenv("XDG_DATA_HOME", ".")
    settings = load()

    assert settings.port == 7420
    assert not [path for path in (settings.data_dir, settings.rules_file) if path.is_relative_to(folder)]


def test_a_refused_token_is_not_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    """A token that does not fit is not printed: it may be most of a good one."""
    monkeypatch.setenv("CLAUDEBENCH_TOKEN", "hunter2")

    with pytest.raises(SettingsError) as caught:
        load()
    assert "hunter2" not in caught.value.message


@pytest.mark.parametrize("host", ["192.168.1.5", "example.org"])
def test_another_address_than_loopback_needs_a_token(host: str) -> None:
    """Without loopback, the owner's agents need a token too. All addresses include loopback."""
    assert load(host="0.0.0.0").token is None
    with pytest.raises(SettingsError, match="CLAUDEBENCH_TOKEN"):
        load(host=host)
    assert not load(host=host, token="t" * 16).is_loopback


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "::1"])
def test_loopback_needs_none(host: str) -> None:
    """The names of loopback need no token."""
    assert load(host=host).is_loopback


def test_data_directory_becomes_absolute(folder: Path) -> None:
    """A relative folder is the one below where the server was started, and `~` is home."""
    assert load(data_dir=Path("here")).data_dir == folder / "here"
    assert load(data_dir=Path("~/there")).data_dir == Path.home() / "there"
    assert load(data_dir=".").data_dir == folder


def test_settings_do_not_change() -> None:
    """Settings are frozen once they are read."""
    settings = load()

    with pytest.raises(AttributeError):
        settings.port = 1  # type: ignore[misc]
