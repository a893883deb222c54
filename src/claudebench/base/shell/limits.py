"""Limits on the work for one line. Exceeding one makes the result uncertain, and most make it partial."""

LINE_BYTES_MAX = 16 * 1024
SOURCE_BYTES_MAX = 48 * 1024  # the line and all scripts nested in it

PARSER_WORK_MAX = 16 * 1024  # steps of the parser in all texts of a line, about three for a word
CHARS_PER_WORK = 4  # of a text that the parser reads again

COMMANDS_MAX = 512
DEPTH_MAX = 64  # nested statements
NESTED_MAX = 8  # nested shells
WRAPPERS_MAX = 16  # around one command
RECURSION_MAX = 3  # active calls of one function
STEPS_MAX = 6144  # statements, words and parts of words
WORDS_MAX = 64  # from one brace expansion
BRACES_MAX = 16  # in one word
ELEMENTS_MAX = 64  # of one array
WORD_CHARS_MAX = LINE_BYTES_MAX  # of one word after expansion
EXPANDED_CHARS_MAX = 96 * 1024  # of all words after expansion
WRITTEN_FILES_MAX = 256  # of one line
WRITTEN_TEXTS_MAX = 8  # that one file may have
VALUE_SOURCES_MAX = 32  # substitutions behind the variables of one command
LOOP_VALUES_MAX = 32  # iterations of a `while` loop
ALTERNATIVES_MAX = 7  # combinations of earlier values of variables
TRAP_RUNS_MAX = 16  # with different values
READS_MAX = 16  # lines consumed by `read`

SCRIPTS_FACTOR = 4  # multiplies the limits of a line that is parsed together with script files

TOKENS_MAX = 2048  # in one text of fish
SUBSTITUTIONS_MAX = 16  # inside each other in such a text

# code in other languages
CODE_BYTES_MAX = LINE_BYTES_MAX
CODE_NODES_MAX = 8192
CODE_DEPTH_MAX = 32  # of one expression
CODE_VALUES_MAX = 32  # of one name
CODE_STEPS_MAX = 2048  # to evaluate expressions
CODE_MARKS_MAX = 6144  # punctuation characters, which make Python parse slowly
CODE_BRACES_MAX = 256  # Python parses each replacement field of an f-string separately
CODE_CALLS_MAX = 64  # dangerous calls
