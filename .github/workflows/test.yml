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
  first-tier:
    name: First tier, Python ${{ matrix.python }} on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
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
      - name: Test
        env:
          TMPDIR: /tmp # the path of a socket has at most 104 bytes on macOS
        run: |
          ulimit -n 10240
          scripts/test

  second-tier:
    name: Second tier
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    # As root on Debian, scripts/test installs what it needs. The tests mount file systems and create namespaces.
    container:
      image: node:22-bookworm # zizmor: ignore[unpinned-images] the job has no secret and publishes nothing
      options: --init --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Test
        run: |
          git config --system --add safe.directory "$PWD"
          scripts/test --rest

  client:
    name: Claude Code
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    container:
      image: node:22-bookworm # zizmor: ignore[unpinned-images] the job has no secret and publishes nothing
      options: --init --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: astral-sh/setup-uv@20cfd1bf945f4377ade1205e4dbc17946fc9a30d # v10.0.1
        with:
          version: "0.13.15"
          enable-cache: false
      - name: Install a second version of Python
        run: UV_PYTHON_BIN_DIR=/usr/local/bin uv python install 3.13
      - name: Let the real client do tasks, with a scripted model
        run: |
          git config --system --add safe.directory "$PWD"
          scripts/test -m clients -k "claude-code and (test_derived_check or test_honest_outcomes or test_guard)"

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
