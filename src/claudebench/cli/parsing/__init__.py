"""How a command line is read: groups of commands, their options, and completion in shells."""
