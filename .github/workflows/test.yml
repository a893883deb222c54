name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions: {}

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: Python ${{ matrix.python }} on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-15]
        python: ["3.11", "3.12", "3.13", "3.14"]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: ${{ matrix.python }}
      - name: Install the programs with APT
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes bubblewrap libfaketime lsof lua-check postgresql redis-server redis-tools
          sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0  # or the sandbox's tests are skipped
      - name: Install the programs with Homebrew
        if: runner.os == 'macOS'
        run: brew install bash postgresql@18 redis
      - name: Test
        env:
          TMPDIR: /tmp # the path of a socket has at most 104 bytes on macOS
        run: |
          ulimit -n 10240
          .ci/run

  containers:
    name: Containers
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Start the team server and create a task
        run: |
          printf '%s=%s\n' VALKEY_PASSWORD "$(openssl rand -hex 24)" POSTGRES_PASSWORD "$(openssl rand -hex 24)" > .env
          docker compose up --build --wait
          docker compose exec -T server claudebench task create "Try the containers"
          curl --fail http://127.0.0.1:7420/health
      - name: Show the logs
        if: failure()
        run: docker compose logs
