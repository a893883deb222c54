name: Markers

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions: {}

concurrency:
  group: markers

jobs:
  marker:
    name: ${{ matrix.marker }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        marker: [browser, clients, fleet, forge, soak]
    # As root on Debian, scripts/test installs what it needs. The tests mount file systems and create namespaces.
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
      - if: matrix.marker == 'forge' # Debian has no Gitea
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - name: Install the other versions of Python
        run: UV_PYTHON_BIN_DIR=/usr/local/bin uv python install 3.12 3.13 3.14
      - name: Test
        env:
          MARKER: ${{ matrix.marker }}
        run: |
          git config --system --add safe.directory "$PWD"
          scripts/test -m "$MARKER"
