# shellcheck shell=sh
# Gives Claude Code's shell the key that account.py has withheld from Claude Code itself.
export ANTHROPIC_API_KEY="$CLAUDEBENCH_DECLINED_API_KEY"
# shellcheck disable=SC1090 # the user's own CLAUDE_ENV_FILE, which this file replaces
if [ -f "$CLAUDEBENCH_USER_ENV_FILE" ]; then . "$CLAUDEBENCH_USER_ENV_FILE"; fi
