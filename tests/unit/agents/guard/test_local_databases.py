"""Commands that erase a local database or its volumes, which undo cannot restore."""

from __future__ import annotations

from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules

GUARD = Guard(builtin_rules())


@for_each_row(
    ("erasing", "harmless"),
    [
        ("docker compose down -v", "docker compose -f compose.e2e.yaml down -v"),
        ("docker-compose down --volumes", "docker-compose down --volumes --dry-run"),
        ("docker compose rm -fsv", "docker compose -p shop-test rm -fsv"),
        ("./vendor/bin/sail down -v", "./vendor/bin/sail down"),
        ("docker volume rm shop_db shop_test", "docker volume rm -f e2e_db shop_test"),
        ("docker volume rm shop_latest", "docker volume rm shop_testdb"),
        ("docker volume rm template_pgdata", "docker volume rm temp_pgdata"),
        ("make db-reset", "make -n db-reset"),
        ("npx supabase db reset", "npx supabase db reset --help"),
        ("supabase stop --no-backup", "supabase stop"),
        ("ddev delete -Oy", "ddev stop"),
        ("lando destroy -y", "lando stop"),
        ("npm run db:reset", "NODE_ENV=test npm run db:reset"),
        ("make reset-db", "make reset-test-db"),
        ("DB=shop_dev prisma db push --force-reset", "DB=shop_test prisma db push --force-reset"),
        ("dropdb shop_dev", "mysqladmin -u root drop shop_test"),
    ],
)
def test_erasing_a_local_database_needs_approval(erasing: str, harmless: str) -> None:
    """A command asks if it erases data, unless the data is evidently for tests."""
    assert GUARD.decide(ToolCall("Bash", {"command": erasing}, cwd="/srv/shop")).decision == "ask"
    assert GUARD.decide(ToolCall("Bash", {"command": harmless}, cwd="/srv/shop")).decision == "allow"
