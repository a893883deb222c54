repos:
  - repo: local
    hooks:
      - id: check
        name: format, lint, layers, sizes and the nearest tests
        entry: scripts/check
        language: system
        pass_filenames: false
        always_run: true
        verbose: true # shows what the check left out
