"""`pytest --suite NAME` runs one suite, and imports only the modules that have tests in it.

The marks of a test decide its suite. A module is not imported to learn its marks: they are read from its
text. Each collection checks that reading against the real marks, so no test can fall between the suites.
"""

import re
from functools import cache

import pytest

from tests.house.tree import ROOT

SUITES = ("fast", "system", "faults", "extended", "extended-faults", "slow")
SYSTEM_FOLDERS = [ROOT / "tests" / name for name in ("cluster", "deploy", "outside")]
"""All tests in these folders have the mark `system`."""
SLOW_TIMEOUT_S = 1_200
"""The least limit in the slow suite, whose cases often share a function with shorter ones."""

_MARK = re.compile(r"\bmark\.(system|faults|extended|slow)\b")
_MODULE_MARKS = re.compile(r"^pytestmark = (?:\[\n.*?^\]|[^\n]*)", re.MULTILINE | re.DOTALL)
_ADJACENT_MARKS = re.compile(r"(?:^@.*\n)+|^.*\n", re.MULTILINE)
"""A run of decorators, or any other line, such as one with a `pytest.param`."""


def suite_of(marks):
    if "faults" in marks:
        return "extended-faults" if "extended" in marks else "faults"
    return next((each for each in ("slow", "extended", "system") if each in marks), "fast")


def _suite_of_item(item):
    return suite_of({each.name for each in item.iter_markers()})


def suites_in(text, *, is_system=False):
    """The suites in which the module with this source may have tests."""
    of_module = {mark for each in _MODULE_MARKS.findall(text) for mark in _MARK.findall(each)}
    of_module |= {"system"} if is_system else set()
    of_tests = [_MARK.findall(each) for each in _ADJACENT_MARKS.findall(text) if "mark." in each]
    of_cases = [[each] for each in _MARK.findall(text)]
    return {suite_of(of_module.union(each)) for each in [(), *of_tests, *of_cases]}


@cache
def suites_of_module(path):
    return suites_in(path.read_text(encoding="utf-8"), is_system=path.parent in SYSTEM_FOLDERS)


def pytest_ignore_collect(collection_path, config):
    suite = config.getoption("suite")
    if suite and collection_path.match("test_*.py") and suite not in suites_of_module(collection_path):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let each worker of xdist begin with another folder.

    Half of a first collection is the rewriting of assertions, whose result the workers then share.
    """
    report = yield
    worker = getattr(collector.config, "workerinput", None)
    if worker and collector.path == ROOT / "tests":
        first = len(report.result) * int(worker["workerid"].removeprefix("gw")) // worker["workercount"]
        report.result[:] = report.result[first:] + report.result[:first]
    return report


def pytest_itemcollected(item):
    if item.path.parent in SYSTEM_FOLDERS:
        item.add_marker("system")
    if _suite_of_item(item) == "slow":
        stated_s = [each.args[0] for each in item.iter_markers("timeout")]
        item.add_marker(pytest.mark.timeout(max([SLOW_TIMEOUT_S, *stated_s])), append=False)


def pytest_configure(config):
    if config.getoption("suite") and config.option.markexpr == "not slow":  # The default of pyproject.toml.
        config.option.markexpr = ""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: item.path)  # All workers need the same order.
    wanted = config.getoption("suite")
    if wanted is None:
        return
    suites = {item: _suite_of_item(item) for item in items}
    for item, suite in suites.items():
        if suite not in suites_of_module(item.path):
            raise pytest.UsageError(
                f"{item.nodeid} is in the suite {suite}, which would not collect its module: "
                "write its marks in that module, as `pytest.mark.NAME` on adjacent lines"
            )
    config.hook.pytest_deselected(items=[item for item in items if suites[item] != wanted])
    items[:] = [item for item in items if suites[item] == wanted]
