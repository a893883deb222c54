"""One module for each page of the dashboard. `routes` lists them by path."""
