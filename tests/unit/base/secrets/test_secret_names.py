"""Masking of secrets in URLs."""

from __future__ import annotations

from tests.support.tables import for_each_row

from claudebench.base.secrets.secret_names import mask_url


@for_each_row(
    ("url", "shown"),
    [
        ("redis://127.0.0.1:6379/0", "redis://127.0.0.1:6379/0"),
        ("unix:///run/valkey.sock", "unix:///run/valkey.sock"),
        ("redis://:hunter2@h/0", "redis://:***@h/0"),
        ("postgresql://u:hunter2@h:5432/db?sslmode=require", "postgresql://u:***@h:5432/db?sslmode=require"),
        ("postgresql://u@h/db?password=hunter2", "postgresql://u@h/db?password=***"),
        ("postgresql://u@h/db?a=1&pass%77ord=hunt@er2&b=2", "postgresql://u@h/db?a=1&pass%77ord=***&b=2"),
        ("postgresql:///db?host=/run&user=u&sslpassword=hunter2", "postgresql:///db?host=/run&user=u&sslpassword=***"),
        ("postgresql:///db?user=u&password=hunt@er2", "postgresql:///db?user=u&password=***"),
        ("redis://u:hun?ter2@h/0", "redis://u:***@h/0"),
        ("rediss+cluster://u:hunter2@a,b?ssl_keyfile=/k.pem", "rediss+cluster://u:***@a,b?ssl_keyfile=***"),
        ("redis+sentinel://a:1,b:2/m?sentinel_password=hunt@er2", "redis+sentinel://a:1,b:2/m?sentinel_password=***"),
        ("none", "none"),
    ],
)
def test_secrets_of_a_url_are_masked(url: str, shown: str) -> None:
    """Passwords in the login and in the query are masked; everything else is unchanged."""
    assert mask_url(url) == shown
