"""The tables of a rule: `[[rule.command]]`, `[[rule.file]]` and `[[rule.call]]`."""

from __future__ import annotations

from typing import Literal

import msgspec

from claudebench.agents.guard.facts.action_words import KNOWN_PROGRAMS
from claudebench.agents.guard.facts.sql import SqlEffect
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.agents.guard.paths.path_classes import PathClass

Words = tuple[str, ...]
Classes = tuple[PathClass, ...]


class CommandMatch(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Conditions on one simple command of a command line. In the descriptions, "it" is this command."""

    # What the command is
    program: Words = ()  # the name of the program, globs allowed
    except_program: Words = ()  # the program is none of these, globs allowed
    verb: Words = ()  # its first operands, globs allowed: "push" for git, "* delete" for gh
    except_verb: Words = ()  # its first operand is none of these, and it has one
    words: Words = ()  # it is exactly such a command; `*` stands for a name: "npm publish", "kubectl delete pod *"
    flags: Words = ()  # options that must all be present; an entry lists alternatives: "-r -R --recursive"
    without: Words = ()  # options that must all be absent
    operands: str | None = None  # a regular expression that matches one whole operand
    operands_max: int | None = None  # the maximum number of operands after the verb
    text: str | None = None  # a regular expression found in its words or its standard input
    except_text: str | None = None  # a regular expression not found in its variables and words: "APP_ENV=test x y"

    # What its words mean, for programs that no rule knows
    acts: Words = ()  # its name or first operands contain such a verb: "delete" for `apps:delete` and `./delete-all.sh`
    about: Words = ()  # any word or variable contains such a word: "prod" for `shop-prod.yml`, or "production-system"
    except_about: Words = ()  # no word contains such a word: "dev" (which excuses nothing beside "prod"), "test-system"
    imports: Words = ()  # its code imports a module whose name contains such a word: "boto" for `import boto3`
    calls: Words = ()  # its code calls a function whose name contains such a word: "delete" for `delete_bucket(...)`
    sql: tuple[SqlEffect, ...] = ()  # its SQL deletes tables ("drop"), changes all rows, ..., or anything ("write")

    # Files, hosts and variables
    paths: Classes = ()  # an operand, or the value of one of `variables`, is a path of such a class
    except_paths: Classes = ()  # an operand, taken as a path in its directory, is of none of these classes
    option: Words = ()  # for `paths`, use only the values of these options: "-C" or "--directory" for tar
    mentions: Classes = ()  # a word, a redirection or a string in its code names a path of such a class
    writes: Classes = ()  # it writes to a path of such a class: redirections, and the destination of `cp` or `dd`
    overwrites: Literal["existing", "unknown"] | None = None  # it replaces the file of `writes`, which exists or may
    walks_secrets: bool = False  # it reads a directory above the server's secrets; with `wrapped`, its `find` does
    hosts: Words = ()  # a word, or the code on its standard input, names such a host, globs allowed
    except_hosts: Words = ()  # it names a host that is not listed here, or no host; globs allowed
    variables: Words = ()  # it sets such a variable ("HISTSIZE=0"), or uses one that the line does not set ("*_TOKEN")

    # Its place in the line
    input_from: Words = ()  # it receives the output of such a command, globs allowed: "gh auth token*", "cat *.sql"
    except_input_from: Words = ()  # no such command feeds it: "grep gone"; with `input_paths`, these are ignored
    input_paths: Classes = ()  # a command whose output it receives names a path of such a class
    input_unfiltered: bool = False  # its input comes only from `find` without a filter such as `-name`
    answered: bool = False  # its questions are answered with yes: `yes | x`, `x <<< y`
    output: Literal["file", "screen"] | None = None  # where its output goes; "screen": to no file and no other command
    after: Words = ()  # an earlier command of the line is such a command, globs allowed: "sops -d*"
    except_before: Words = ()  # no later command of the line is such a command, globs allowed: "idf.py * flash*"
    runs_output_of: Words = ()  # it runs the output of one of these programs as code
    runs_file_of: Words = ()  # it runs a file that one of these programs wrote earlier in the line
    wrapped: Words = ()  # one of these programs runs it: "sudo", "xargs"; "container" for docker, kubectl and others
    except_wrapped: Words = ()  # none of these programs runs it
    within: Classes = ()  # the line changes its working directory to one of such a class
    directories: Words = ()  # it runs in one of these directories or below, as absolute paths
    recursive: bool = False  # it is a function that calls itself in a pipeline or in the background
    server: Literal["named"] | None = None  # it names the port or a process of the server
    names_other: Literal["workspace", "instance"] | None = None  # it gives the server another one than the session's

    def fits_program(self, program: str) -> bool:
        """Whether `program` and `except_program` permit a program. `acts` alone does not apply to `KNOWN_PROGRAMS`."""
        if not self.program and self.acts and program in KNOWN_PROGRAMS:
            return False
        if globs_of(self.except_program).match(program):
            return False
        programs = globs_of(self.program)
        return not programs.has_globs or programs.match(program)


class FileMatch(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Conditions on a file that a tool would write."""

    paths: Classes = ()  # its path is of such a class
    like: Words = ()  # its absolute path matches one of these globs
    unlike: Words = ()  # its absolute path matches none of these globs
    text: str | None = None  # a regular expression found in the new text


class CallMatch(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Conditions on the parameters of any other tool."""

    paths: Classes = ()  # one of their strings is a path of such a class
    walks_secrets: bool = False  # they make a search tool show lines from the secrets of the server
    hosts: Words = ()  # a URL in them names such a host, globs allowed
    text: str | None = None  # a regular expression found in one of their strings
    server: Literal["named"] | None = None  # one of their strings has a URL with the port of the server
