# Decision records are history, so the search of the site leaves them out.
search:
  exclude: true
