"""Reports the processor time of each module of a suite, with that of the processes that its tests start.

A process counts while it descends from pytest, and once its parent has waited for it. So daemons such as
PostgreSQL and the nodes of local ledgers do not count. A shared node counts for the module that is running.

Each suite writes the times of all its modules to `var/processor-times`. The baseline,
`tests/processor_times.tsv`, also decides which modules start first.
"""

import csv
import os
from collections import Counter

import pytest

from tests.house.tree import ROOT
from tests.procfs import processor_time_s

BASELINE = ROOT / "tests" / "processor_times.tsv"
"""Suite, module and seconds, for all suites of `.ci/run all`."""
RESULTS = ROOT / "var" / "processor-times"
COLLECTION = "(collection)"
SHOWN_MODULES = 10
LONG_S = 15.0
"""Modules that took longer in the baseline run first, so that none of them runs alone at the end."""


def baseline_of(suite):
    with BASELINE.open(encoding="utf-8") as file:
        return {module: float(s) for of, module, s in csv.reader(file, delimiter="\t") if of == suite}


class ProcessorTimes:
    """Each worker of xdist measures its modules, and the controller adds them up."""

    def __init__(self, config, suite):
        self._config, self._suite, self._baseline = config, suite, baseline_of(suite)
        self._times_s, self._counted_s = Counter(), 0.0

    def _count(self, module):
        now_s = processor_time_s(os.getpid())
        self._times_s[module] += max(0.0, now_s - self._counted_s)  # A child may have become a daemon.
        self._counted_s = now_s

    def pytest_collection_modifyitems(self, items):
        # The others keep their order, in which the modules of a package share its node.
        items.sort(key=lambda item: -max(LONG_S, self._baseline.get(_module_of(item), 0.0)))
        # The clusters of the examples run until the session ends, and an idle node takes 2 % of a core.
        items.sort(key=lambda item: item.path.is_relative_to(ROOT / "examples"))

    def pytest_collection_finish(self):
        self._count(COLLECTION)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item, nextitem):
        try:
            return (yield)
        finally:
            if nextitem is None or nextitem.path != item.path:
                self._count(_module_of(item))

    def pytest_sessionfinish(self):
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput["processor_times_s"] = dict(self._times_s)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self._times_s.update(getattr(node, "workeroutput", {}).get("processor_times_s", {}))

    def pytest_terminal_summary(self, terminalreporter):
        if hasattr(self._config, "workeroutput"):
            return
        result = RESULTS / f"{self._suite}.tsv"
        RESULTS.mkdir(parents=True, exist_ok=True)
        rows = [f"{self._suite}\t{module}\t{s:.1f}\n" for module, s in sorted(self._times_s.items())]
        result.write_text("".join(rows), encoding="utf-8")
        terminalreporter.section("processor seconds, and those of the baseline")
        for module, s in self._times_s.most_common(SHOWN_MODULES):
            terminalreporter.line(f"{s:8.1f} {self._baseline.get(module, 0.0):8.1f}  {module}")
        total_s, baseline_s = self._times_s.total(), sum(self._baseline.values())
        terminalreporter.line(f"{total_s:8.1f} {baseline_s:8.1f}  all modules: {result.relative_to(ROOT)}")


def _module_of(item):
    return item.nodeid.partition("::")[0]


def pytest_configure(config):
    if suite := config.getoption("suite"):
        config.pluginmanager.register(ProcessorTimes(config, suite))
