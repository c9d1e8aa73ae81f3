"""What ended a node, by the exit status and in the log: a supervisor and an operator act on it."""

from __future__ import annotations

import errno
import time
from pathlib import Path

import pytest

from consensus.errors import EntryNotApplied, HistoryDiverged, LeftBehind, LogCorrupt
from node import fatal, limits
from node.fatal import ending_of
from node.upkeep.retention_expiry import check_time
from storage.errors import (
    ClockBehind,
    DiskSpaceShort,
    InvariantBroken,
    JournalOutvoted,
    RulesViolated,
    StorageFailed,
    StoreDamaged,
)

DATA = Path("/data/n1")


def caused_by(cause: Exception) -> Exception:
    """As the replica reports what its state machine raised."""
    error = EntryNotApplied(f"entry 7 could not be applied: {cause}")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    "error",
    [
        StorageFailed("no room", errno=errno.ENOSPC, file="000012.log"),
        caused_by(StorageFailed("no room", errno=errno.ENOSPC, file="000012.log")),
        DiskSpaceShort("no room"),
        OSError(errno.EIO, "Input/output error"),
    ],
)
def test_a_disk_that_failed_may_be_tried_again_by_another_process(error: Exception) -> None:
    ending = ending_of(error, DATA)
    assert ending.exit_code == limits.DISK_EXIT_CODE
    assert "repair" not in str(ending.cure)


@pytest.mark.parametrize(
    "error",
    [
        StoreDamaged("bad block", file="000012.sst"),
        caused_by(StoreDamaged("bad block", file="000012.sst")),
        InvariantBroken("block 7"),
        LogCorrupt("entry 9 is missing", 9),
    ],
)
def test_damage_is_to_be_repaired_first(error: Exception) -> None:
    ending = ending_of(error, DATA)
    assert ending.exit_code == fatal.FATAL_EXIT_CODE
    assert f"steled repair {DATA}" in str(ending.cure)
    assert "one node at a time" in str(ending.cure), "without a majority's data, the cluster has no leader"
    assert "steled recover" in str(ending.cure)


@pytest.mark.parametrize(
    "error",
    [
        caused_by(RulesViolated("journal", "the leader's snapshot lacks block 7")),
        JournalOutvoted("ledger 'books': a majority has another root"),
        HistoryDiverged("the leader contradicts entry 15; 34 is committed"),
    ],
)
def test_data_that_only_this_node_has_is_kept(error: Exception) -> None:
    ending = ending_of(error, DATA)
    assert ending.exit_code == fatal.FATAL_EXIT_CODE
    assert str(ending.cure).startswith(f"keep the data in {DATA}")
    assert "have the data, too" not in str(ending.cure)


def test_a_node_that_a_recovery_gave_up_does_not_return() -> None:
    ending = ending_of(LeftBehind("n0 is in a cluster that steled recover made, without n1"), DATA)
    assert ending.exit_code == fatal.FATAL_EXIT_CODE, "a supervisor must not restart it"
    assert str(ending.cure).startswith("find out whether that is true")
    assert f"keep the data in {DATA}" in str(ending.cure)


def test_a_clock_that_is_behind_is_no_damage() -> None:
    """A node that comes back with a wrong clock reads what was erased meanwhile, as its contents were due."""
    ahead_us = time.time_ns() // 1000 + 3_600_000_000
    with pytest.raises(ClockBehind, match="If this clock is wrong, correct it") as raised:
        check_time(ahead_us, accepted_until_us=ahead_us - 1)
    check_time(ahead_us, accepted_until_us=ahead_us)
    ending = ending_of(caused_by(raised.value), DATA)
    assert ending.exit_code == fatal.RETRY_EXIT_CODE
    assert "repair" not in str(ending.cure)


def test_a_defect_has_no_cure() -> None:
    ending = ending_of(caused_by(ZeroDivisionError("a defect")), DATA)
    assert (ending.exit_code, ending.cure) == (fatal.FATAL_EXIT_CODE, None)


def test_the_log_says_of_which_kind_and_file() -> None:
    error = caused_by(StorageFailed("no room", errno=errno.ENOSPC, file="000012.log"))
    details = ending_of(error, DATA).details
    assert details["failure"] == "StorageFailed"
    assert (details["errno"], details["file"]) == ("ENOSPC", "000012.log")
