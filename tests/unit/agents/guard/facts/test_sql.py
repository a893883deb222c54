"""What the SQL in a command does."""

from __future__ import annotations

from tests.support.tables import for_each_row

from claudebench.agents.guard.facts.sql import sql_effects
from claudebench.base.shell import parse

CONNECT = "import psycopg2; c = psycopg2.connect('dbname=shop').cursor(); "


@for_each_row(
    ("line", "effect"),
    [
        ("psql shop -c 'DROP TABLE users'", "drop"),
        ("psql -c 'truncate orders' shop", "drop"),
        ("mysql -e'drop database shop'", "drop"),
        ("psql shop <<< 'select 1; drop schema public cascade'", "drop"),
        ("psql shop -c \"do $$ begin execute 'drop table x'; end $$\"", "drop"),
        ("psql -c 'drop database shop_test' -c 'drop database shop'", "drop"),
        ("mysql shop -e 'delete from users;'", "all-rows"),
        ("mysql shop -e 'update users set admin = 1;'", "all-rows"),
        ("psql shop -c 'delete from orders where created < now()'", "many-rows"),
        ("psql shop -c 'alter table users add a int, drop column email'", "structure"),
        ("psql shop -c 'grant all on orders to public'", "rights"),
        ("psql shop -c 'insert into orders values (1)'", "write"),
        (f'''python3 -c "{CONNECT}c.execute('delete from users')"''', "all-rows"),
    ],
)
def test_statements_have_effects(line: str, effect: str) -> None:
    """A statement counts wherever the client gets it from: an option, an operand, its input or code."""
    assert effect in sql_effects(parse(line).commands[-1])


@for_each_row(
    "line",
    [
        "psql shop -c \"select 'drop table users' from log where action = 'delete from'\"",
        "psql shop -c 'select 1 -- drop table users'",
        "psql shop -c 'explain delete from users'",
        "psql shop -c 'begin; delete from users; rollback'",
        "psql shop_test -c 'drop table users'",
        "psql -c 'drop database if exists shop_test'",
        "psql shop -c 'create temp table t as select 1; drop table t'",
        "sqlite3 :memory: 'drop table users'",
        "bq query --dry_run 'delete from users where true'",
        """python3 -c "p.write_text('connect(); c.execute(\\"drop table users\\")')\"""",
    ],
)
def test_text_and_test_databases_have_no_effect(line: str) -> None:
    """Strings, comments, plans, rolled back statements, scratch tables and test databases do no harm."""
    assert sql_effects(parse(line).commands[-1]) == frozenset()
