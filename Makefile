# Stele. `make run` starts a three-node cluster, `make test` runs the tests; both set up what they need.
# They need Python 3.11 to 3.14, make and a package index; docs/reference/platforms.md says where also a compiler.

# A Python linked to a shared libpython handles a tenth fewer writes, so a statically linked one is preferred.
# 3.14 is last, because it must compile a package. `make PYTHON=...` chooses another.
PYTHONS := python3 /usr/bin/python3 python3.13 python3.12 python3.11 python3.14
PYTHON ?= $(shell for linking in static any; do for each in $(PYTHONS); do \
	$$each .ci/check-python $$linking 2>/dev/null && echo $$each && exit; done; done; echo python3)
VENV   := .venv
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.setup-stamp
DEMO_STAMP := $(VENV)/.demo-stamp

# Where `make run` keeps its data and which ports it takes (node i serves on PORT + i).
DATA ?= var/demo
PORT ?= 7400
# The port for psql and other clients of PostgreSQL; 0 chooses a free one.
POSTGRES_PORT ?= 0
CORES := $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
# Processes that run tests side by side: one more than there are cores, because many tests wait for a node.
WORKERS ?= $(shell expr $(CORES) + 1)
# What `make test-slow` passes on to pytest, for example SLOW=tests/cluster or SLOW=--stepwise.
SLOW ?=
# `make test-repeat` repeats the tests that differ from BASE. It passes on REPEAT, as in REPEAT="--rounds 3 -n 2".
BASE ?= main
REPEAT ?=
# The names that `make programs` builds, for example PROGRAMS=etcd; by default all.
PROGRAMS ?=
# Seeds that `make simulate` plays, first..last.
SEEDS ?= 0..9999
# What `make chaos` passes on, for example CHAOS="--minutes 60 --seed 7" or CHAOS="--scenario zone-lost".
CHAOS ?= --minutes 3
# What `make bench` passes on, for example BENCH="--quick".
BENCH ?=
# What `make soak` passes on, for example SOAK="--documents 5000 --minutes 3".
SOAK ?=
# What `make mutants` passes on, for example MUTANTS="--area raft --seed 1 --count 25".
MUTANTS ?=

# Tests and runs start hundreds of Python processes. Without stored bytecode, each would compile all modules again.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
CHECKS := check-lint check-types check-types-macos check-types-windows check-imports check-typescript-if-possible
.PHONY: help setup run test-quick test test-system test-faults test-extended test-slow test-repeat
.PHONY: programs mutants simulate chaos soak
.PHONY: check $(CHECKS) check-typescript docs format bench lock clean

help:  ## show this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 15

setup: $(STAMP)  ## make .venv with everything in it

# The locks are complete, so pip installs exactly what they name (--no-deps) and checks every hash.
INSTALL := $(BIN)/python -m pip install -qq --disable-pip-version-check --no-deps

# From scratch, because another Python's leftovers break it.
$(DEMO_STAMP): demo.lock requirements.lock pyproject.toml sdk/pyproject.toml
	@$(PYTHON) .ci/check-python
	@echo "Setting up $(VENV) with $(PYTHON) (only the first time)"
	@$(PYTHON) -m venv --clear $(VENV)
	@$(INSTALL) --require-hashes -r demo.lock
	@$(INSTALL) --no-build-isolation -e ./sdk -e .
	@$(BIN)/python -m compileall -q -j0 sdk/stele node storage consensus
	@touch $@

# Tests import few of these packages' modules, so Python compiles those on first use.
$(STAMP): $(DEMO_STAMP)
	@echo "Adding the tools for tests and checks to $(VENV) (a minute or two)"
	@$(INSTALL) --require-hashes --no-compile -r requirements.lock
	@touch $@

run: $(DEMO_STAMP)  ## start three nodes in three zones with a sample ledger
	@exec $(BIN)/steled demo --nodes 3 --data $(DATA) --port $(PORT) --postgres-port $(POSTGRES_PORT)

PYTEST := $(BIN)/python -m pytest -q --durations=10
# A module runs on one worker, in its order: its tests may share a node.
PARALLEL := -n $(WORKERS) --maxprocesses 8 --dist loadfile --no-loadscope-reorder

# These tests keep their files in memory if 4 GiB are free there: syncs to a disk would double their time.
IN_MEMORY = $(shell df -Pm /dev/shm 2>/dev/null | awk 'NR == 2 && $$4 >= 4096 { print $$6 }')
# System tests also run programs and build an image there.
IN_MEMORY_FOR_PROGRAMS = $(if $(shell grep -sE '^\S+ /dev/shm .*(noexec|nodev)' /proc/mounts),,$(IN_MEMORY))

test-quick: $(STAMP)  ## run a few tests of every package, in about a minute
	@PYTEST_DEBUG_TEMPROOT=$(IN_MEMORY) $(PYTEST) $(PARALLEL) -m "not (system or extended or slow)" \
		$$(grep -o '^tests/[^ ]*' tests/quick.txt)

test: $(STAMP)  ## run the fast tests of every package, in a few minutes; they need nothing but Python
	PYTEST_DEBUG_TEMPROOT=$(IN_MEMORY) $(PYTEST) $(PARALLEL) --suite fast

test-system: $(STAMP)  ## test clusters, upgrades, integrations, the console and the docs' commands
	PYTEST_DEBUG_TEMPROOT=$(IN_MEMORY_FOR_PROGRAMS) $(PYTEST) $(PARALLEL) --suite system

# One at a time: each keeps two cores busy, and some measure how long writes pause.
test-faults: $(STAMP)  ## test serializability, bad disks, restarts, and a minute of chaos
	$(PYTEST) --suite faults

programs: $(STAMP)  ## build the outside programs of the extended suite, and etcd; needs Go 1.26, Java 17 and Maven
	$(BIN)/python -m tests.outside.programs $(PROGRAMS)

test-extended: $(STAMP)  ## test the image, outside programs, all proxies and drivers, old releases, further faults
	PYTEST_DEBUG_TEMPROOT=$(IN_MEMORY_FOR_PROGRAMS) $(PYTEST) $(PARALLEL) --suite extended
	$(PYTEST) --suite extended-faults

test-slow: $(STAMP)  ## run the slow tests, in several hours: crashes, fuzzing, real data
	$(PYTEST) --suite slow $(SLOW)

test-repeat: $(STAMP)  ## run the tests that your change has touched ten times, beside busy processors
	PYTEST_DEBUG_TEMPROOT=$(IN_MEMORY_FOR_PROGRAMS) $(BIN)/python -m tests.repeat --base $(BASE) $(REPEAT)

# In a folder of its own, because nothing else needs these packages.
$(VENV)/mutants: tests/mutants.lock $(STAMP)
	@rm -rf $@
	@$(INSTALL) --require-hashes --target $@ -r tests/mutants.lock

mutants: $(VENV)/mutants  ## plant 375 seeded faults in a copy of the code, and print those that the tests miss
	TMPDIR=$(IN_MEMORY_FOR_PROGRAMS) PYTHONPATH=$(abspath $<) $(BIN)/python -m tests.mutants $(MUTANTS)

simulate: $(STAMP)  ## play whole clusters under faults, a seed a history
	$(BIN)/python -m chaos simulate --seeds $(SEEDS) --jobs $(CORES)

chaos: $(STAMP)  ## break real nodes in simulated zones for three minutes
	$(BIN)/python -m chaos run $(CHAOS)

soak: $(STAMP)  ## keep three full nodes under load for an hour, through upgrades and failovers
	$(BIN)/python -m bench soak $(SOAK)

TYPESCRIPT := sdk/typescript

$(TYPESCRIPT)/node_modules/.package-lock.json: $(TYPESCRIPT)/package-lock.json
	cd $(TYPESCRIPT) && npm ci --ignore-scripts --no-audit --no-fund

check-typescript: $(TYPESCRIPT)/node_modules/.package-lock.json
	cd $(TYPESCRIPT) && npm run --silent check

# Code for one system is unreachable on another.
MYPY_FOR = $(BIN)/mypy --platform $(1) --cache-dir .mypy_cache/$(1) --no-warn-unreachable
UNIX_ONLY := ^sdk/stele/(backup/|gateway/|local/|cli/drill/demo_client)

check: $(STAMP)  ## formatting, lint, types and import rules; for TypeScript, it needs Node.js 20
	@$(MAKE) --no-print-directory --jobs $(WORKERS) --output-sync $(CHECKS)

check-lint: $(STAMP)
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .

check-types: $(STAMP)
	$(BIN)/mypy

check-types-macos: $(STAMP)
	$(call MYPY_FOR,darwin)

check-types-windows: $(STAMP)
	$(call MYPY_FOR,win32) --follow-imports silent --exclude '$(UNIX_ONLY)' sdk/stele pytest_stele.py

check-imports: $(STAMP)
	$(BIN)/lint-imports

check-typescript-if-possible:
	@if .ci/has-node; then $(MAKE) --no-print-directory check-typescript; \
	else .ci/lacking "make check of $(TYPESCRIPT): needs Node.js 20.3 with npm"; fi

docs: $(STAMP)  ## build the manual in build/site
	$(BIN)/python -m docs.generate
	$(BIN)/zensical build --clean --strict
	@echo "To read and search it at http://127.0.0.1:8000: $(BIN)/zensical serve"

format: $(STAMP)  ## format the code and apply safe fixes
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

bench: $(STAMP)  ## measure Stele, and etcd beside it when it is installed
	$(BIN)/python -m bench $(BENCH)

# Versions and hashes for every supported Python; no index address gets into it.
COMPILE := $(BIN)/uv pip compile pyproject.toml --quiet --universal --python-version 3.11 --generate-hashes \
	--no-header --no-emit-index-url --no-emit-find-links --no-emit-package stele-ledger

lock: $(STAMP)  ## write the lock files anew from the two pyproject.toml files
	$(COMPILE) --upgrade --group dev -o requirements.lock
	$(COMPILE) --constraint requirements.lock --group demo -o demo.lock
	$(COMPILE) --constraint requirements.lock --group image -o deploy/container/requirements.lock
	$(COMPILE) --constraint requirements.lock --group sinks -o deploy/container/sinks.lock
	$(subst pyproject.toml,tests/local/hosts.in,$(COMPILE)) --constraint requirements.lock -o tests/local/hosts.lock
	$(subst pyproject.toml,tests/mutants.in,$(COMPILE)) --no-deps -o tests/mutants.lock

clean:  ## remove what make and the tools made, data included
	rm -rf $(VENV) var build dist sdk/build sdk/dist *.egg-info sdk/*.egg-info
	rm -rf $(TYPESCRIPT)/node_modules $(TYPESCRIPT)/dist
	rm -rf .cache .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
