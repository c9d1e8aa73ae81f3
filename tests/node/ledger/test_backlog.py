"""A store's backlog follows its flushes as well as its compactions."""

from types import SimpleNamespace

import pytest

from consensus.state_machine import Backlog
from node.ledger import pacing
from storage import limits


@pytest.mark.parametrize(
    ("files", "is_full", "expected"),
    [
        (limits.LEVEL_ZERO_FILES, False, Backlog.NONE),
        (pacing.LEVEL_ZERO_FILES_RAISED, False, Backlog.RAISED),
        (pacing.LEVEL_ZERO_FILES_HIGH, False, Backlog.HIGH),
        (limits.LEVEL_ZERO_FILES_SLOW - limits.WRITE_BUFFERS_MAX, False, Backlog.STALLING),
        (0, True, Backlog.STALLING),
    ],
)
def test_a_node_stops_applying_before_rocksdb_would_block(files, is_full, expected):
    engine = SimpleNamespace(level_zero_files=files, are_memtables_full=is_full)
    assert pacing.backlog_of(engine) is expected
