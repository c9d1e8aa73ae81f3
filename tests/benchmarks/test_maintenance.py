"""The benchmark of maintenance hides no delay and no failure."""

import asyncio

import pytest

from bench.common import writer
from bench.common.connection import BenchmarkError
from bench.maintenance import command
from bench.maintenance.figures import HEAD, Row, back_note
from bench.maintenance.session import Plan
from tests.benchmarks.running import cells

SMALL = Plan(2_000, command.chosen(""), None, None, seconds=3, away_s=2, log_retained_mib=1, wait_s=120)


async def test_overdue_puts_are_sent_together_and_count_from_their_scheduled_times(monkeypatch):
    times_s = iter([0.0])
    monkeypatch.setattr(writer, "perf_counter", lambda: next(times_s, 0.0025))
    stopped, all_sent, writes = asyncio.Event(), asyncio.Barrier(3), writer.Writes()

    async def put():
        if await all_sent.wait() == 0:
            raise ConnectionError("lost")

    stopped.set()
    await writer.write_steadily(put, 1_000, stopped, writes)
    assert sorted(writes.latencies_s) == pytest.approx([0.0005, 0.0015, 0.0025])
    assert (writes.refused, writes.first_refusal) == (1, "ConnectionError('lost')")


def test_a_failed_put_counts_in_the_percentiles_and_ends_no_pause():
    quiet, row = Row("quiet"), Row("load", node_memory_bytes=300_000_000, failure="no\nleader")
    quiet.writes.acknowledge(0, 0.5)
    row.writes.acknowledge(0, 1)
    row.writes.fail(1, 3, "timed out")
    row.writes.fail(2, 6, "timed out")
    assert cells([row.line(quiet)]) == [
        ["load", "FAILED: no leader", "6", "3", "2", "2,000", "4,000", "8", "5", "300", "0"]
    ]


def test_a_phase_that_measured_nothing_has_a_row():
    head, line = cells([HEAD, Row("load").line(Row("quiet"))])
    assert len(head) == len(line)


def test_a_return_is_compared_only_with_a_measured_reference():
    assert back_note(6, 2, "a restart") == "back after 6.0 s, 3.0 times a restart"
    assert back_note(6, None, "a restart") == "back after 6.0 s; a restart was not measured"


def test_a_row_brings_the_rows_that_its_ratios_need():
    assert command.chosen("expiry,snapshot") == ("quiet", "member", "snapshot", "expiry")
    with pytest.raises(BenchmarkError, match="no part 'lod'"):
        command.chosen("lod")


@pytest.mark.slow
async def test_a_small_run_has_all_rows_and_a_later_run_outlives_a_failed_phase(tmp_path, monkeypatch):
    async def stop_a_node(session, cluster, row):
        await cluster.stop(cluster.nodes[0])

    lines = []
    await command.run(SMALL, tmp_path, lines.append)
    assert [each[0] for each in cells(lines)[1:]] == list(command.PHASES)

    lines.clear()
    monkeypatch.setitem(command.PHASES, "backup", stop_a_node)
    plan = SMALL._replace(phases=command.chosen("backup,erasure"), rate_per_s=20)
    with pytest.raises(BenchmarkError, match=r"have failed: backup$"):
        await command.run(plan, tmp_path, lines.append)
    assert ["FAILED" in each[1] for each in cells(lines)[1:]] == [False, True, False]
    assert not any(each.startswith("filling") for each in lines)
