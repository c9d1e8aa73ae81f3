# Builds the packages of a tag, and keeps them as an artifact of the run. It publishes to no index or registry.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Tests run the code of earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - name: Install micromamba, with which .ci/run installs programs
        run: |
          "$CONDA/bin/conda" create -y -q -p "$RUNNER_TEMP/tools" --override-channels -c conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/tools/bin/micromamba" /usr/local/bin/
      - run: make setup PYTHON=python3.11
      # Network namespaces and the image's tests need root.
      - name: Run all tests
        run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo env "PATH=$PATH" TEST_STRICT=1 .ci/run all

  build:
    needs: test
    runs-on: ubuntu-24.04 # It includes helm and buildah.
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: .ci/check-tag "$GITHUB_REF_NAME"
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v5
        with:
          node-version: "22"
      - run: mkdir dist
      # First, because the image is built from the whole checkout, in which the other steps leave files.
      - name: Build the image
        run: |
          version=${GITHUB_REF_NAME#v}
          buildah build -f deploy/container/Containerfile -t "stele:$version" .
          buildah push "stele:$version" "docker-archive:dist/stele-image-$version.tar:stele:$version"
      - name: Build the wheels with the locked tools
        run: |
          python -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install -q --no-compile --no-deps --require-hashes -r deploy/container/requirements.lock
          "$RUNNER_TEMP/venv/bin/pip" wheel -q --no-deps --no-build-isolation -w dist ./sdk .
      - name: Start a node from the wheels
        run: |
          "$RUNNER_TEMP/venv/bin/pip" install -q --no-deps dist/*.whl
          .ci/smoke "$RUNNER_TEMP/venv"
      - name: Build the npm package
        working-directory: sdk/typescript
        run: |
          npm ci --ignore-scripts --no-audit --no-fund
          npm pack --pack-destination ../../dist
      - name: Build the chart
        run: helm package deploy/helm/stele --destination dist
      - name: Write checksums
        working-directory: dist
        run: sha256sum stele* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: stele-${{ github.ref_name }}
          path: dist
          if-no-files-found: error
