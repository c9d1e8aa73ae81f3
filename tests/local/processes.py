"""The processes of the folders that a test has made."""

import contextlib
import os
import signal
from pathlib import Path

from tests.waiting import eventually


def processes_in(folder, module=b""):
    """The ids of the nodes and their workers in `folder` or below, also if that was deleted."""
    found = []
    for each in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            place = Path(os.readlink(each / "cwd").removesuffix(" (deleted)"))
            if place.is_relative_to(folder) and b"-P\0-m\0" + module in (each / "cmdline").read_bytes():
                found.append(int(each.name))
    return found


def nodes_in(folder):
    return processes_in(folder, b"stele.local.launcher")


def kill_node(folder):
    for each in nodes_in(folder):
        with contextlib.suppress(ProcessLookupError):
            os.kill(each, signal.SIGKILL)


def wait_for_end(folder):
    eventually(lambda: not processes_in(folder), "the folder's processes end")


def end_node(folder):
    kill_node(folder)
    wait_for_end(folder)
