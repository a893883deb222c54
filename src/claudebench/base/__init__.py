"""What every part uses: settings, facts about the machine, the shell parser and secret masking. It needs no server."""
