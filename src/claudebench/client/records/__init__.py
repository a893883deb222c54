"""Records that the server and its clients share. The generated methods use them instead of generated copies."""
