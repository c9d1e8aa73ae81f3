"""Start the server for a local ledger's folder in this process, unless another process serves it.

Arguments: the folder's file descriptor; the name of the ledger to create, or ""; and "convert" to upgrade the
folder's storage format, or "". Standard input is a socket, on which the process reports READY or an error. It
imports the server only once it has the lock, so that many clients can open a folder at once.
"""

from __future__ import annotations

import os
import signal
import socket
import sys
import time
from contextlib import suppress

from stele import __version__
from stele.common.extras import install_advice
from stele.common.start_up import import_frozen
from stele.local.folder import (
    POLL_S,
    READY,
    START_TIMEOUT_S,
    is_converting,
    locked,
    read_identity,
    socket_path,
)
from stele.wire.errors import FolderUnusable

_SERVER = "node.local.serve"


def _report(message: bytes = READY) -> None:
    with suppress(ConnectionError):  # The user has ended.
        os.write(0, message)


def _wins_lock(folder: int) -> bool:
    """Take the node's lock for the life of this process; return False if another node serves."""
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while locked(folder, os.curdir, shared=False) is None:
        with socket.socket(socket.AF_UNIX) as probe:
            # The node of an emptied folder is about to stop.
            if read_identity(folder) and probe.connect_ex(str(socket_path(folder))) == 0:
                return False
        if is_converting(folder):
            deadline_s = time.monotonic() + START_TIMEOUT_S
        elif time.monotonic() > deadline_s:
            raise FolderUnusable(
                f"another process has locked it, and does not serve at {socket_path(folder)}. If that "
                "process has another /tmp, as in a container, give both the same STELE_SOCKET_DIR"
            )
        time.sleep(POLL_S)
    return True


def _serve(folder: int, new_ledger: str, convert: bool) -> None:
    # This node opens no TLS connection, and importing aiohttp would parse every authority's certificate.
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        server = import_frozen(_SERVER)
    except ModuleNotFoundError as error:
        raise FolderUnusable(
            f"a local ledger needs the package stele-server {__version__} ({error}); "
            + install_advice("", of_server=True)
        ) from error
    server.serve(folder, new_ledger, convert, _report)


def main(folder: int, new_ledger: str, convert: bool) -> None:
    # The node outlives the user, so it must not remain the user's child.
    if os.fork():
        os._exit(0)
    os.umask(0o077)
    # The node stops itself with SIGTERM, and a child inherits the signals that its parent blocks.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    try:
        os.fchdir(folder)
        if _wins_lock(folder):
            _serve(folder, new_ledger, convert)
        else:
            _report()
    except Exception as error:
        _report((str(error) or repr(error)).encode(errors="replace"))
        raise


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2], bool(sys.argv[3]))
