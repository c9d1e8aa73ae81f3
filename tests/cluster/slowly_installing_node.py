"""`steled` that continues the installation of a snapshot only after SIGUSR1."""

import signal
import threading

from node.cli.main import main
from storage.snapshot.received.receiver import ReceivedSnapshot

_complete, _released = ReceivedSnapshot.complete, threading.Event()


def _complete_later(self, store, own, progress):
    progress("rows of a secret ledger", 1_234, 5_000)
    _released.wait()
    _complete(self, store, own, progress=progress)


if __name__ == "__main__":
    ReceivedSnapshot.complete = _complete_later
    signal.signal(signal.SIGUSR1, lambda *_: _released.set())
    main()
