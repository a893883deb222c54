"""Which arguments of a program are data, and which may be a command that it runs.

The guard judges the arguments of an unknown program as a command: `firejail rm -rf ~`. `echo rm -rf ~` and
`brew install rm` name a command without running it. The tables list such programs, subcommands and options.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from collections.abc import Sequence


def words_of(*lines: str) -> frozenset[str]:
    """Return all words of some lines."""
    return frozenset(" ".join(lines).split())


VERB_WORDS_MAX = 2  # operands that are compared with NAME_VERBS: `gh issue create`
# All arguments are data: text, patterns, queries, paths, prompts for an agent, or names of tests.
DATA_PROGRAMS = words_of(
    "echo printf say espeak notify-send logger wall figlet cowsay banner",
    "grep egrep fgrep zgrep rg ag ack jq yq gron fx which whereis type help man info apropos whatis tldr",
    "test [ [[ expr true false exit return set unset export cd pushd seq sleep date cal",
    "basename dirname realpath readlink ls eza exa tree stat file wc du df diff cmp locate mdfind open xdg-open",
    "PlistBuddy cat bat head tail less more nl tac tee uniq cut tr comm join paste column fold",
    "cp mv rm ln mkdir rmdir touch chmod chown chgrp install truncate shred unlink rimraf",
    "ps pgrep pkill kill killall pidof lsof fuser ss netstat ping dig host nslookup getent id dmesg journalctl adb",
    "git gh glab hub jira linear bd aider llm ollama goose amp",
    *(agent.program for agent in KNOWN_AGENTS.values()),
    "curl wget http https xh aria2c grpcurl websocat apt-cache dpkg dpkg-query rpm",
    "psql pgcli mysql mariadb mycli sqlite3 sqlite litecli sqlcmd duckdb clickhouse-client mongosh mongo redis-cli",
    "bq cockroach cqlsh snow snowsql trino presto usql sqlplus spark-sql beeline hive turso wrangler",
    "valkey-cli pytest jest vitest mocha ava tap playwright cypress rspec phpunit ctest karma",
    "tsc eslint prettier ruff black mypy isort flake8 pylint stylelint biome rubocop shellcheck shfmt hadolint",
    "code cursor vim vi nvim nano emacs pandoc pdflatex ffmpeg convert magick identify exiftool",
)
# Operands are names, such as targets, packages and services. Text in one argument can still be a command.
NAME_PROGRAMS = words_of(
    "make gmake ninja meson just task rake invoke inv fab doit nox tox mage act earthly ant mvn mvnw gradle gradlew",
    "sbt bazel buck2 pants zig stack cabal dune swift go javac rustc gcc g++ clang clang++ cc ld ar",
    "tsup esbuild rollup webpack vite tar zip unzip 7z sort systemctl service rc-service supervisorctl launchctl",
    "apt apt-get aptitude dnf yum zypper apk pacman yay paru brew port snap choco winget scoop",
    "pip pip3 gem cpan luarocks turbo nx pre-commit prisma sqlx sea-orm-cli atlas docker docker-compose podman",
)
# Subcommands of any program that are followed by names or text: `cargo install`, `issue create "reboot the server"`.
NAME_VERBS = words_of(
    "install i add remove uninstall reinstall update upgrade outdated depends uses pull tag",
    "search info show view describe inspect explain help list ls logs status why which doc docs man get",
    "create new init set config rename label alias comment note title edit translate completion completions",
    "ask prompt chat message send say pkg",
)
# Options of any program whose value is text or a name.
DATA_OPTIONS = words_of(
    "-m -message --message --message-body -title --title --subject --summary --body --text --prompt --reason",
    "--description --desc --comment --notes --note --data --payload --vars --name --label --tag",
    "--filter --include --exclude --ignore --grep --pattern --query --search --match --format",
    "--author --user --host --header --env-file --input --output --file --config --package --with --image --service",
)


def has_name_verb(words: Sequence[str]) -> bool:
    """Whether one of the first operands is in `NAME_VERBS`, as in `issue create "reboot the server"`."""
    return any(word in NAME_VERBS for word in islice((word for word in words[1:] if word[:1] != "-"), VERB_WORDS_MAX))


def takes_names(words: Sequence[str]) -> bool:
    """Whether the operands of a command are names or text."""
    return words[0].rpartition("/")[2] in NAME_PROGRAMS or has_name_verb(words)
