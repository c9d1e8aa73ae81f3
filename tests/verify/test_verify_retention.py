"""Verifiers check erasures against the retention, even if the server shows or withholds the contents."""

from __future__ import annotations

import copy
import sqlite3
from collections.abc import Callable
from contextlib import nullcontext

import pytest

from stele.format.times import format_time
from stele.journal.spilled_store import spilled_store
from stele.report.findings import Period, examine
from stele.verify.chain import Chain
from stele.verify.ended_retentions import EndedRetentions
from stele.verify.errors import BrokenChain, Unapproved
from stele.verify.export import verify_export
from stele.verify.history import CATALOGUE
from stele.verify.limits import SAVED_ROWS_PER_FRAME_MAX
from stele.verify.merkle import leaf_hash
from stele.verify.replaced_puts import ReplacedPuts
from stele.verify.saved_chain import restored
from stele.verify.store import Store
from stele.verify.withheld import LateErasure
from tests.cli.test_reports import ALWAYS
from tests.storage.apply.signing import signers
from tests.verify.journal import LEDGER, START_US, VERIFIER, Journal, Write, to_line
from tests.verify.test_saved_chain import replayed

DAY_US = 86_400 * 1_000_000
KEPT = {"name": "t", "indexes": [], "state": "active", "created_seq": 1, "retention": {"keep_days": 9}}
RETAINED = [1, 3]
ERASABLE = [0, 2]


def kept() -> Journal:
    """Versions of ada: an old put, a new put, a deletion, a new put. The retention is set after them."""
    journal = Journal(start_us=START_US - 10 * DAY_US)
    table = journal.create_table("t")
    journal.append([Write(table, "ada", {"n": 0})])
    journal.start_us = START_US
    for data in ({"n": 1}, None, {"n": 3}):
        journal.append([Write(table, "ada", data)])
    journal.append([Write(CATALOGUE, "t", KEPT)])
    journal.seal()
    return journal


def erased(version: int, shown: str) -> Journal:
    journal = kept()
    before = copy.deepcopy(journal.blocks)
    journal.erase("t@1", "ada", version)
    if shown == "content":
        journal.blocks[:-1] = before
    elif shown == "withheld":
        del journal.blocks[2 + version]["revisions"][0]["erased"]
    return journal


@pytest.mark.parametrize("shown", ["erased", "withheld", "content"])
def test_only_puts_inside_the_retention_are_kept(shown: str) -> None:
    for version in ERASABLE:
        verify_export(erased(version, shown).export(), VERIFIER)
    for version in RETAINED:
        with pytest.raises(Unapproved, match="kept for 9 days"):
            verify_export(erased(version, shown).export(), VERIFIER)


@pytest.mark.parametrize("version", range(4))
def test_an_audit_that_goes_on_knows_the_times(version: int) -> None:
    journal = kept()
    chain, _ = restored(replayed(journal)[1], LEDGER.hex(), journal.name, ReplacedPuts(spilled_store()))
    chain.append(to_line(journal.blocks[-1]))
    journal.erase("t@1", "ada", version)
    if version in ERASABLE:
        chain.append(to_line(journal.blocks[-1]))
    else:
        with pytest.raises(Unapproved, match="kept for 9 days"):
            chain.append(to_line(journal.blocks[-1]))


def test_only_a_later_correction_into_the_retention_makes_an_erasure_early() -> None:
    ended = EndedRetentions()
    for seq, ended_at_us in ((3, START_US), (4, START_US + 1), (6, START_US + 1)):
        ended.add(seq, ended_at_us)
    assert ended.early(((5, format_time(START_US)),)) == (4,)


def test_a_report_names_the_fault() -> None:
    found = examine("registry", erased(1, "withheld").export(), VERIFIER, ALWAYS)
    assert "kept for 9 days" in repr(found)


@pytest.mark.parametrize("fault", ["", "hash of block", "blocks up to the last erasure", "future"])
def test_a_late_erasure_counts_only_if_the_chain_reaches_it(fault: str) -> None:
    journal = kept()
    before = journal.start()
    if fault == "future":
        journal.start_us += 100 * 365 * DAY_US
    seq = journal.erase("t@1", "ada", 0)
    del journal.blocks[2]["revisions"][0]["erased"]
    proved = leaf_hash(journal.headers[0 if fault == "hash of block" else seq]).hex()
    found = examine(
        "registry",
        map(to_line, [before, *journal.blocks[:seq]]),
        VERIFIER,
        ALWAYS,
        check_withheld=lambda _places, _size: [LateErasure(2, seq, proved)],
        export=lambda first, end: journal.export(first, end - fault.startswith("blocks")),
    )
    assert found.withheld == bool(fault)
    if fault in ("", "future"):
        assert (found.verdict, found.erasures.count) == ("verified", 1)
    else:
        assert fault in found.fault


def test_a_report_lists_later_erasures_of_its_contents() -> None:
    period = Period(ALWAYS.begin, format_time(START_US - DAY_US))
    for version, count in ((0, 1), (2, 0)):
        found = examine("registry", erased(version, "erased").export(), VERIFIER, period)
        assert (found.erasures.count, found.later_erasures.count) == (0, count)


def test_without_history_the_marks_are_checked() -> None:
    chain = Chain(LEDGER.hex(), kept().name, history=False)
    *lines, erasure = map(to_line, erased(1, "erased").blocks)
    for line in lines:
        chain.append(line)
    with pytest.raises(Unapproved, match="kept for 9 days"):
        chain.append(erasure)


@pytest.mark.parametrize(("key", "version"), [("ada", 4), ("bob", 0)])
def test_an_erasure_names_versions_that_were_written(key: str, version: int) -> None:
    journal = kept()
    journal.erase("t@1", key, version)
    with pytest.raises(BrokenChain, match="written by no block"):
        verify_export(journal.export(), VERIFIER)


def test_an_export_may_begin_after_the_erased_version() -> None:
    journal = erased(0, "erased")
    for first in range(journal.size):
        verify_export(journal.export(first), None)


@pytest.mark.system
@pytest.mark.parametrize("store", [Store, spilled_store])
def test_the_latest_time_counts_also_if_it_was_corrected(store: Callable[[], Store]) -> None:
    puts = ReplacedPuts(store())
    count = SAVED_ROWS_PER_FRAME_MAX + 2
    for version in range(count):
        puts.add(("t@1", "ada", version, -version))
    assert puts.latest_at_us("t@1", "ada", 5, count) == -5
    assert puts.latest_at_us("t@1", "bob", 0, count) is None
    assert len(list(puts)) == count


def test_a_full_disk_is_no_fault_of_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object, **__: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    monkeypatch.setenv("STELE_VERIFY_MEMORY_MB", "0")
    monkeypatch.setattr(sqlite3, "connect", full)
    with pytest.raises(OSError, match="TMPDIR"):
        verify_export(erased(0, "erased").export(), VERIFIER, replaced=ReplacedPuts(spilled_store()))


@pytest.mark.parametrize(("erase_after_days", "has_expired"), [(None, False), (30, False), (9, True)])
def test_an_erasure_without_approvals_needs_an_expiry(
    erase_after_days: int | None, has_expired: bool
) -> None:
    journal = Journal(start_us=START_US - 10 * DAY_US)
    table = journal.create_table("t")
    journal.append([Write(table, "ada", {"n": 0})])
    entry = {**KEPT, "retention": {"keep_days": 0, "erase_after_days": erase_after_days}}
    journal.append([Write(CATALOGUE, "t", entry)])
    rule = {"operation": "erase", "required": 1, "approvers": [signers("ada")[0].verifier_key()]}
    journal.append([Write(CATALOGUE, "t", {**entry, "approvals": {"since": journal.size, "rules": [rule]}})])
    journal.start_us = START_US
    journal.erase(table, "ada", 0)
    with nullcontext() if has_expired else pytest.raises(Unapproved, match="the erasure of 'ada'"):
        verify_export(journal.export(), VERIFIER)
