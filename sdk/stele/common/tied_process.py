"""Start a child that ends with its parent, even after kill -9.

On Linux, the kernel kills it (PR_SET_PDEATHSIG of prctl(2)). On macOS, this module runs the child's module
beside a thread that watches the parent. The child does not stop in order: its data must survive that anyway.
"""

from __future__ import annotations

import ctypes
import os
import runpy
import sys
import threading
import time
from collections.abc import Callable

from stele.common.child_process import module_command

_PR_SET_PDEATHSIG = 1
_SIGKILL = 9
_PARENT_POLL_S = 0.2


def tied_command(module: str, *arguments: str) -> tuple[list[str], Callable[[], None] | None]:
    """The argv and `preexec_fn` that run `module` as a child which dies with this process."""
    libc, parent_pid = ctypes.CDLL(None), os.getpid()
    if not hasattr(libc, "prctl"):
        return module_command(__name__, str(parent_pid), module, *arguments), None

    def prepare() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, _SIGKILL, 0, 0, 0)
        if os.getppid() != parent_pid:
            os._exit(1)

    return module_command(module, *arguments), prepare


def _exit_after(parent_pid: int) -> None:
    while os.getppid() == parent_pid:
        time.sleep(_PARENT_POLL_S)
    os._exit(1)


if __name__ == "__main__":
    threading.Thread(target=_exit_after, args=(int(sys.argv.pop(1)),), daemon=True).start()
    runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
