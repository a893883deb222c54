"""Rules on tool calls. A library: it needs no server.

`engine.Guard.decide(call)` returns a `model.Decision`. The strictest rule that matches wins:

    deny       the call does not run
    ask        the user decides
    rewrite    the call runs with changed parameters, for example without `sudo`
    warn       the call runs, and the agent receives a warning

Rules come in layers (`rules/`): built-in, the user's file, then `.claudebench/rules.toml` of each folder from the
outermost to the call's own. A repository's file can only tighten rules, unless the operator has signed it.

The guard fails closed. After an internal error it denies the call. If a rules file cannot be loaded, a command line is
unclear, or the check takes too many steps, the user decides. The `fail_mode` of a rule applies to an allowed call that
cannot be recorded.
"""
