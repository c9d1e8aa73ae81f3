"""A node whose syncs take as many seconds as the file NODE.delay beside its settings says.

The file NODE.thread moves the syncs of the log to the thread, and NODE.loop to the event loop.
"""

from __future__ import annotations

import runpy
import sys
import time
from pathlib import Path

from consensus.driver import Driver
from storage.database.engine import RaftRows


def slow_down(settings: Path) -> None:
    sync, syncs_at_once = RaftRows.sync, Driver._syncs_at_once

    def delayed(rows: RaftRows) -> None:
        began_s = time.monotonic()
        while time.monotonic() - began_s < float(settings.with_suffix(".delay").read_text() or 0):
            time.sleep(0.02)
        sync(rows)

    def chosen(driver: Driver, size_bytes: int) -> bool:
        if settings.with_suffix(".thread").exists():
            return False
        return settings.with_suffix(".loop").exists() or syncs_at_once(driver, size_bytes)

    settings.with_suffix(".delay").touch()
    RaftRows.sync, Driver._syncs_at_once = delayed, chosen


if __name__ == "__main__":
    slow_down(Path(sys.argv[-1]))
    runpy.run_module("node.cli.main", run_name="__main__")
