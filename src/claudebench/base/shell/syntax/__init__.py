"""The parser of bash: `nodes` is the syntax tree, and `statement_parser.parse_bash` builds it."""
