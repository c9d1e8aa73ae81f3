name: Test

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: ${{ matrix.part }}, Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.14"]
        part: [checks, test, test-system, test-faults]
    env:
      PYTHON: python${{ matrix.python }}
      TEST_STRICT: "1"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Tests run the code of earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - name: Install micromamba, with which .ci/run installs programs
        run: |
          "$CONDA/bin/conda" create -y -q -p "$RUNNER_TEMP/tools" --override-channels -c conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/tools/bin/micromamba" /usr/local/bin/
      - run: .ci/run ${{ matrix.part }}

  other-systems:
    name: ${{ matrix.system }}
    runs-on: ${{ matrix.system }}
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    steps:
      - run: git config --global core.autocrlf false # Signed test files must keep their bytes.
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: python -m pip install "./sdk[gateway]" . pytest pytest-asyncio pytest-timeout "psycopg[binary]"
      - run: python -m pytest --noconftest -m system tests/test_other_systems.py
