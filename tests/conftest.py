"""Settings all tests share."""

import asyncio
import gc
import logging
import os
import random
import signal
from contextlib import ExitStack
from importlib import import_module

import pytest
import structlog
from cyclopts.argument import _argument as cyclopts_argument
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from consensus import limits as consensus_limits
from pytest_stele import _running_cluster
from stele.journal.spilled_store import BUDGET_VARIABLE, spilled_store
from stele.verify import chain
from tests.clock import VirtualLoop
from tests.suites import SUITES

# Every run has the same examples. No time counts, because the machine is shared.
settings.register_profile(
    "default",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    print_blob=True,
    max_examples=50,
    derandomize=True,
)
# Many random examples: HYPOTHESIS_PROFILE=thorough .venv/bin/pytest --timeout=0 FILE
settings.register_profile("thorough", settings.get_profile("default"), max_examples=5000, derandomize=False)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "default"))
if settings().derandomize:
    # Hypothesis would parse each imported module for constants. That takes every worker ten seconds, and a
    # test's examples would depend on the tests that ran before it.
    providers.is_local_module_file = lambda _: False

# A shell that starts tests in the background has them ignore Ctrl-C, and so every process that they start.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# All nodes in this process share its turns on a busy machine. Handshakes that they give up begin anew, and
# take as long again.
consensus_limits.CONNECT_TIMEOUT_S = consensus_limits.HANDSHAKE_TIMEOUT_S = 60.0

# Many tests start a bare majority. Earlier releases ignore the variable, but would refuse the setting.
os.environ["STELED_START_WAIT_S"] = "0.2"

# With a budget of 0, replays that were given no store spill too. See tests/verify/test_spilled.py.
if os.environ.get(BUDGET_VARIABLE) == "0":
    chain.Store = spilled_store

# No test speaks to the internet: spare each process that imports aiohttp from reading all public authorities.
os.environ["SSL_CERT_FILE"] = os.environ["SSL_CERT_DIR"] = os.devnull

# If pydantic 2 is imported, cyclopts validates each argument with it. Tests import it, and `stele` does not.
# So commands in this process would take longer, and would not be checked as the commands of users are.
cyclopts_argument.parse_version = lambda _: (1,)

# Nodes in this process log to pytest's log capture: stdout and stderr belong to the commands under test.
structlog.configure(logger_factory=structlog.stdlib.LoggerFactory())
logging.getLogger().addHandler(logging.NullHandler())
for _package in ("node", "consensus", "storage"):
    logging.getLogger(_package).setLevel(logging.INFO)


def pytest_addoption(parser):
    parser.addoption("--suite", choices=SUITES, help="run one suite, and report its processor time")


def pytest_configure(config):
    """Unlike the hooks of this file, those of plugins also apply to the tests of the examples."""
    for name in ("tests.suites", "tests.processor_times", "tests.forks.plugin"):
        config.pluginmanager.register(import_module(name))


@pytest.fixture(scope="session", autouse=True)
def own_state_directory(tmp_path_factory):
    """The user's directory would remember the local ledgers of an earlier run, whose paths pytest reuses."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture(scope="module")
def start_for_module(tmp_path_factory):
    """As `stele_start`, but the nodes end with the module: idle nodes would slow all later tests."""
    with ExitStack() as stack:

        def start(nodes=1, **options):
            return stack.enter_context(_running_cluster(tmp_path_factory.mktemp("cluster"), nodes, options))

        yield start


def pytest_collection_finish():
    """Spare the garbage collector the objects of all modules and tests, and most of its runs."""
    gc.freeze()
    gc.set_threshold(20_000)


def pytest_asyncio_loop_factories(item):
    return {"loop": VirtualLoop if item.get_closest_marker("virtual_time") else asyncio.new_event_loop}


def pytest_runtest_setup(item):
    """Seed `random` for each test, whichever tests ran before it."""
    random.seed(item.nodeid + os.environ.get("TEST_SEED", ""))


def pytest_terminal_summary(terminalreporter, config):
    """Append the module and reason of each skipped test to a file, which .ci/run lists at its end."""
    path = os.environ.get("TEST_SKIPS_FILE")
    if path and not hasattr(config, "workerinput"):
        with open(path, "a", encoding="utf-8") as file:
            for report in terminalreporter.stats.get("skipped", ()):
                reason = " ".join(report.longrepr[2].removeprefix("Skipped: ").split())
                file.write(f"{report.nodeid.partition('::')[0]}: {reason}\n")


@pytest.fixture
def few_rows(monkeypatch):
    """Limit open transactions and statements to 1,000 rows, for nodes in this process."""
    for module in ("node.ledger.transaction", "node.service.statements"):
        monkeypatch.setattr(f"{module}.OPERATIONS_PER_TRANSACTION_MAX", 1_000)


@pytest.fixture
def client_log(caplog):
    """A function that lists the client's log messages. `caplog` also has those of nodes in this process."""
    return lambda: [each.getMessage() for each in caplog.records if each.name == "stele"]
