"""Reports, periods and imports of a ledger in which many documents have expired."""

import tracemalloc
from unittest.mock import Mock

import pytest

from node.ledger.own_ledgers import WRITTEN_BY
from stele.cli.proofs.reports import _uncleared
from stele.format.erasure import erasure_information_bytes
from stele.journal.importing import _resumable
from stele.period.journals import Tally
from stele.report.findings import Report, examine, now
from stele.report.page import page
from tests.cli.test_reports import ALWAYS
from tests.verify.journal import VERIFIER, Journal, Write


def erased_journal(monkeypatch, authors):
    """A journal with one document for each author, followed by that author's erasure of it."""
    journal, left = Journal(), iter(authors)
    monkeypatch.setattr(
        "tests.verify.journal.erasure_information_bytes",
        lambda _, erasure: erasure_information_bytes(next(left), erasure),
    )
    table = journal.create_table("t")
    for number in range(len(authors)):
        journal.append([Write(table, f"k{number}", {})])
    for number in range(len(authors)):
        journal.erase(table, f"k{number}", 0)
    return journal


def test_expiries_hide_no_requested_erasure_in_a_report(monkeypatch):
    monkeypatch.setattr("stele.report.findings.LISTED_MAX", 2)
    journal = erased_journal(monkeypatch, [*[WRITTEN_BY] * 5, "ada"])
    found = examine(journal.name, journal.export(), VERIFIER, ALWAYS)
    assert [each.by for each in found.erasures.events] == [WRITTEN_BY, WRITTEN_BY, "ada"]
    report = Report(cluster="c", made_at=now(), made_by="a", period=ALWAYS, trust="policy", journal=found)
    assert "Of these, 3 are expiries" in page(report, "")


def test_a_report_asks_whether_its_last_erasure_is_cleared_although_it_is_not_listed(monkeypatch):
    monkeypatch.setattr("stele.report.findings.LISTED_MAX", 2)
    journal, client = erased_journal(monkeypatch, ["ada"] * 3), Mock()
    client.ledger().erasure = lambda seq, verify: Mock(
        replicas=[Mock(id="n0", complete=seq < journal.size - 1)]
    )
    assert _uncleared(client, examine(journal.name, journal.export(), VERIFIER, ALWAYS)) == ["n0"]


def test_a_period_s_tally_keeps_awaited_erasures_out_of_memory(monkeypatch):
    monkeypatch.setenv("STELE_VERIFY_MEMORY_MB", "0")
    lines, tally, held = erased_journal(monkeypatch, ["ada"] * 600).export()[1:], Tally(0), []
    only_tally = [tracemalloc.Filter(True, each) for each in ("*/period/journals.py", "*/verify/store.py")]
    tracemalloc.start()
    try:
        for part in (lines[:200], lines[200:600]):
            for line in part:
                tally.read(line)
            held.append(
                sum(each.size for each in tracemalloc.take_snapshot().filter_traces(only_tally).traces)
            )
    finally:
        tracemalloc.stop()
    assert held[1] - held[0] < 400 * 20
    for line in lines[600:]:
        tally.read(line)
    assert [written < erased for written, erased in tally.erased] == [True] * 600


@pytest.mark.parametrize("count", [10, 40])
def test_a_resumed_import_compares_many_erased_blocks_in_one_request(monkeypatch, count):
    journal, ledger = erased_journal(monkeypatch, [WRITTEN_BY] * count), Mock()
    ledger.block.side_effect = lambda seq, verify: journal.blocks[seq]
    ledger.blocks.side_effect = lambda seq, limit, verify: journal.blocks[seq : seq + limit]
    lines = journal.export()[1:]
    assert list(_resumable(ledger, iter(lines), journal.size - count)) == lines
    assert len(ledger.method_calls) == 1
