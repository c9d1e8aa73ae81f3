"""`steled serve` that kills itself, as kill -9 does, before the step of an installation that DIE_AT names."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from pathlib import Path

from node.cli.main import main
from storage.check.findings import Progress as CheckProgress
from storage.conversion.format_upgrade import Progress
from storage.database.engine import RaftRows
from storage.snapshot.received.receiver import ReceivedSnapshot
from storage.store import Store

_complete = ReceivedSnapshot.complete
_open = Store.open


def _step(name: str) -> None:
    if name == os.environ["DIE_AT"]:
        os.kill(os.getpid(), signal.SIGKILL)


def _dying_complete(
    self: ReceivedSnapshot, store: Store, own: Callable[[RaftRows, RaftRows], None], progress: CheckProgress
) -> None:
    _complete(self, store, own, _step, progress)


def _dying_open(path: Path, *, progress: Progress, **options) -> Store:
    return _open(path, _step, progress, **options)


if __name__ == "__main__":
    ReceivedSnapshot.complete = _dying_complete  # type: ignore[assignment,method-assign]
    Store.open = _dying_open  # type: ignore[assignment,method-assign]
    main()
