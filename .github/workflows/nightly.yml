name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: .ci/run ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        target: [all, test-slow, simulate, chaos, soak]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Tests run the code of earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - name: Install micromamba, with which .ci/run installs programs
        run: |
          "$CONDA/bin/conda" create -y -q -p "$RUNNER_TEMP/tools" --override-channels -c conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/tools/bin/micromamba" /usr/local/bin/
      - run: make setup PYTHON=python3.14
      # Network namespaces and disk images need root.
      - name: Run
        env:
          TARGET: ${{ matrix.target }}
        run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo env "PATH=$PATH" TEST_STRICT=1 CHAOS="--minutes 30" .ci/run "$TARGET"
      - name: Let the runner read the soak's files
        if: always() && matrix.target == 'soak'
        run: sudo chown -R "$USER" var
      - name: Keep the soak's page, and its logs after a failure
        if: always() && matrix.target == 'soak'
        uses: actions/upload-artifact@v4
        with:
          name: soak
          path: |
            var/soak/
            var/soak-*/*/*/node.log

  audit:
    name: Audit the lock files for Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.14"] # Some pins depend on the version of Python.
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - run: python -m pip install 'pip-audit>=2.10,<3'
      - run: .ci/audit

  newest-aiohttp:
    name: Test the newest allowed aiohttp
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Tests run the code of earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make setup PYTHON=python3.14
      - run: .ci/other-aiohttp
