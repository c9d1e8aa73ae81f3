"""A rotation that is killed, overtaken or run twice at once loses nothing."""

from __future__ import annotations

import gzip
import itertools
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress

import pytest

from stele.client import Conflict, NotFound
from stele.period.deletion import Archive
from stele.period.names import is_open, periods_among
from stele.period.rotation import rotate
from tests.node.served import ServedNode
from tests.period.conftest import ANY_TIME, Calendar, Log, connect

pytestmark = pytest.mark.system


class Killed(Exception):
    pass


def interrupted(log, archive, moment, interruption, *, reads):
    """Rotate, and call `interruption` before or after one request. Returns whether that moment came."""
    moments, came = itertools.count(), []
    with connect(log.node) as client:
        transport = client._inner._transport
        call = transport.call

        def tick(request):
            if (reads or request.method != "GET") and next(moments) == moment:
                came.append(moment)
                interruption()

        async def observed(request):
            tick(request)
            answer = await call(request)
            tick(request)
            return answer

        transport.call = observed
        with suppress(Killed):
            rotate(client, log.name, unit="day", keep_days=1, archive=archive)
    return bool(came)


class Writer:
    """Writes as the receiver does. It keeps its period until that refuses."""

    def __init__(self, log):
        self.log, self.ledger, self.acknowledged = log, None, []

    def write(self):
        key = f"e{len(self.acknowledged)}"
        periods = periods_among(self.log.name, self.log.client.ledgers())
        for name in [
            *filter(None, [self.ledger]),
            *(info.name for info in reversed(periods) if is_open(info)),
        ]:
            with suppress(Conflict, NotFound):
                self.log.client.ledger(name).put("events", key, {}, idempotency_key=key)
                self.ledger = name
                self.acknowledged.append(name)
                return True
        return False


def check_repaired(log, archive, writer):
    """After one more run, exactly the list's ledgers exist, and every write is in a period before its end."""
    newest = log.rotate(keep_days=1, archive=archive)
    assert writer.write()
    assert writer.ledger == newest
    periods = log.listed().series.periods.values()
    assert log.ledgers() == [period.name for period in periods if period.state != "deleted"]
    assert [info.name for info in periods_among(log.name, log.client.ledgers()) if is_open(info)] == [newest]
    assert {period.state for period in periods if period.name != newest} <= {"ended", "deleted"}


def check_nothing_lost(log, archive, writer):
    findings = log.findings(archive.folder)
    assert {finding.result for finding in findings} == {"verified"}
    assert not any(finding.late_writes for finding in findings)
    periods = log.listed().series.periods
    exports = [period.deletion.export for period in periods.values() if period.deletion]
    assert sorted(file.name for file in archive.folder.glob("*")) == exports
    for number, name in enumerate(writer.acknowledged):
        if (deletion := periods[name].deletion) is None:
            log.client.ledger(name).get("events", f"e{number}")
        else:
            assert f'"key":"e{number}"'.encode() in gzip.decompress(
                (archive.folder / deletion.export).read_bytes()
            )


EVERY = [
    pytest.param(False, 9, id="some writes"),
    pytest.param(False, 1, id="each write", marks=pytest.mark.slow),
    pytest.param(True, 1, id="each request", marks=pytest.mark.slow),
]


def kill():
    raise Killed


@pytest.mark.parametrize(("reads", "stride"), EVERY)
def test_killed_while_it_begins_ends_and_deletes(log, tmp_path, reads, stride):
    archive, writer = Archive(tmp_path), Writer(log)
    for _ in range(2):
        log.rotate(1, keep_days=1, archive=archive)
    for moment in itertools.count(0, stride):
        assert writer.write()
        log.calendar.skip()
        if not interrupted(log, archive, moment, kill, reads=reads):
            break
        assert writer.write(), moment
        check_repaired(log, archive, writer)
    assert moment >= 16
    check_nothing_lost(log, archive, writer)


@pytest.mark.parametrize(("reads", "stride"), EVERY)
def test_killed_in_its_first_run(log, tmp_path, reads, stride):
    series = log.name
    for moment in itertools.count(0, stride):
        log.name = f"{series}x{moment}"
        if not interrupted(log, Archive(tmp_path), moment, kill, reads=reads):
            break
        check_repaired(log, Archive(tmp_path), Writer(log))
    assert moment >= 16


@pytest.mark.parametrize(
    ("days", "moment"),
    [
        pytest.param(0, 0, id="closes the open period"),
        pytest.param(2, 0, id="creates a deleted period"),
        pytest.param(1, 10, id="opens an ended period"),
    ],
)
def test_a_slow_run_wakes_after_other_runs(log, tmp_path, days, moment):
    assert overtaken(log, Archive(tmp_path / "exports"), moment, days, reads=False)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(3))
@pytest.mark.parametrize("days", [0, 1, 3])
def test_a_slow_run_wakes_at_each_request(tmp_path, days, first):
    """Each moment needs a series, so three nodes share the moments to stay within the limit of ledgers."""
    with ServedNode(tmp_path, ANY_TIME) as node, connect(node) as client:
        calendar = Calendar(node)
        for moment in range(first, 1_000, 3):
            log = Log(node, calendar, client)
            if not overtaken(log, Archive(tmp_path / log.name), moment, days, reads=True):
                break
    assert 16 <= moment < 990


def overtaken(log, archive, moment, days, *, reads):
    writer = Writer(log)
    archive.folder.mkdir()
    for _ in range(3 if reads else 1):
        log.rotate(1, keep_days=1, archive=archive)

    def others():
        for day in range(days + 1):
            log.rotate(min(day, 1), archive=archive)
            assert writer.write()

    log.calendar.skip()
    with ThreadPoolExecutor(1) as pool:  # The slow run's loop stands still meanwhile.
        has_come = interrupted(log, archive, moment, lambda: pool.submit(others).result(), reads=reads)
    assert writer.write(), moment
    check_repaired(log, archive, writer)
    check_nothing_lost(log, archive, writer)
    return has_come


@pytest.mark.parametrize("rounds", [2, pytest.param(40, marks=pytest.mark.slow)])
def test_two_runs_at_once_beside_a_writer(log, tmp_path, rounds):
    archive, writer = Archive(tmp_path), Writer(log)

    def run():
        with connect(log.node) as client:
            return rotate(client, log.name, unit="day", keep_days=1, archive=archive)

    with ThreadPoolExecutor(2) as pool:
        for _ in range(rounds):
            log.calendar.skip()
            runs = [pool.submit(run), pool.submit(run)]
            while wait(runs, timeout=0.02).not_done:
                writer.write()
            assert runs[0].result() == runs[1].result()
            check_repaired(log, archive, writer)
    check_nothing_lost(log, archive, writer)
