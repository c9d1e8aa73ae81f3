"""Interrupt a conversion after each of its writes: `interrupted.py ACTION FAULT DATA_DIR FOLDER`.

Each attempt has a process of its own, and a copy of the data directory in the folder. The action
`downgrade` needs the code of 0.8.0.
"""

import os
import resource
import shutil
import signal
import sys
from importlib import import_module
from pathlib import Path

from storage.database.engine import Engine
from storage.errors import StorageFailed
from storage.store import Store

STEPS = ("__init__", "write", "_add_to_map", "flush", "compact", "drop_map_family")
STEPS_MAX = 100
FINISHED, INTERRUPTED = 0, 74


def kill():
    os.kill(os.getpid(), signal.SIGKILL)


def fill_disk():
    """Make each further write to a file fail, also within RocksDB."""
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))


def upgrade(path):
    import_module("storage.conversion.map_conversion").BATCH_ROWS = 400
    Store.open(path)


def downgrade(path):
    import_module("storage.versions.map_conversion")._PART_LEVEL = 1
    import_module("storage.versions.downgrade").downgrade(path, lambda *_: None)


ACTIONS = {"upgrade": upgrade, "downgrade": downgrade}
FAULTS = {"kill": kill, "full-disk": fill_disk}


def attempt(action, fault, path, last_step):
    """Returns the exit status."""
    done = []

    def counted(method):
        def call(*arguments, **options):
            method(*arguments, **options)
            done.append(method)
            if len(done) == last_step:
                fault()

        return call

    for name in STEPS:
        setattr(Engine, name, counted(getattr(Engine, name)))
    try:
        action(path)
    except (StorageFailed, OSError):
        if len(done) < last_step:
            raise
    return FINISHED if len(done) < last_step else INTERRUPTED


def main(action, fault, source, folder):
    for step in range(1, STEPS_MAX):
        path = shutil.copytree(source, Path(folder, str(step)))
        if os.fork() == 0:
            os._exit(attempt(ACTIONS[action], FAULTS[fault], path, step))
        status = os.waitstatus_to_exitcode(os.wait()[1])
        if status == FINISHED:
            return
        assert status == (-signal.SIGKILL if fault == "kill" else INTERRUPTED), f"step {step}: {status}"
    raise AssertionError("the conversion does not end")


if __name__ == "__main__":
    main(*sys.argv[1:])
