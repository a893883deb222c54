"""What the server checks about itself, for `/health`, `/metrics` and the dashboard."""
