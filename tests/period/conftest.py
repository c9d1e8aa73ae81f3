"""A node in this process whose wall clock the tests set."""

from __future__ import annotations

import itertools
import time
from datetime import UTC, datetime

import pytest

from stele.client import BlockingClient, TrustPolicy
from stele.period.listing import SeriesList
from stele.period.rotation import rotate
from stele.period.verifying import proved_series, verify_periods
from tests.cli.conftest import alone
from tests.node.served import ServedNode

__all__ = ["alone"]

DAY_NS = 86_400 * 10**9
ANY_TIME = {"accept_erasures_until": "2100-01-01T00:00:00Z"}
"""A replica checks deletions against the real clock, too."""
_numbers = itertools.count()


class Calendar:
    """The wall clock of a node. It starts at the next noon, so that no test meets a midnight."""

    def __init__(self, node: ServedNode) -> None:
        self._ahead_ns = (DAY_NS // 2 - time.time_ns()) % DAY_NS
        node.node.services.clocks._wall_ns = node.node.services.stamps._clock_ns = self._now_ns

    def _now_ns(self) -> int:
        return time.time_ns() + self._ahead_ns

    def now(self) -> datetime:
        return datetime.fromtimestamp(self._now_ns() / 1e9, UTC)

    def skip(self, days: int = 1) -> None:
        self._ahead_ns += days * DAY_NS


def connect(node: ServedNode, **options) -> BlockingClient:
    return BlockingClient(node.url, trust=TrustPolicy.on_first_use(), timeout_s=20, **options)


class Log:
    """A series by day, and what the tests do with it."""

    def __init__(self, node: ServedNode, calendar: Calendar, client: BlockingClient) -> None:
        self.node, self.calendar, self.client = node, calendar, client
        self.name = f"log{next(_numbers)}"
        self.steps = []

    def rotate(self, days: int = 0, **options) -> str:
        self.calendar.skip(days)
        self.steps = []
        return rotate(self.client, self.name, unit="day", on_step=self.steps.append, **options)

    def actions(self) -> dict[str, str]:
        return {step.ledger: step.action for step in self.steps}

    def ledgers(self) -> list[str]:
        names = [info.name for info in self.client.ledgers()]
        return [name for name in names if name.startswith(f"{self.name}-2")]

    def listed(self) -> SeriesList:
        listed = SeriesList(self.client, self.name)
        listed.read()
        return listed

    def findings(self, exports=None, identities=None) -> list:
        series = proved_series(self.client.ledger(f"{self.name}-periods"))
        assert series.faults == []
        return list(verify_periods(series, self.client, exports, identities))

    def results(self, exports=None) -> list[str]:
        return [finding.result for finding in self.findings(exports)]


def serve_dated(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("periods"), ANY_TIME) as node:
        yield node, Calendar(node)


# Other packages make their own fixture. If they imported this one, its node would outlive their tests.
dated = pytest.fixture(serve_dated, scope="package")


@pytest.fixture
def log(dated):
    with connect(dated[0]) as client:
        yield Log(*dated, client)


@pytest.fixture
def stele(alone, dated, monkeypatch):
    monkeypatch.setenv("STELE_ENDPOINTS", dated[0].url)
    return alone
