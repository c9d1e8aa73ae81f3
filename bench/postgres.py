"""A throw-away PostgreSQL server on a Unix socket, to compare results and rates with."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

COMMAND_TIMEOUT_S = 120
_USER = "nobody"
"""PostgreSQL refuses to run as root."""


def programs() -> Path | None:
    """The folder with the server's programs, if it is installed. Debian keeps them off the PATH."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return None if found is None else Path(found).resolve().parent


@contextmanager
def running(*settings: str) -> Iterator[str]:
    """Run a server with settings such as "fsync=off", and yield its URL.

    Raises FileNotFoundError without PostgreSQL, and CalledProcessError.
    """
    folder = programs()
    if folder is None:
        raise FileNotFoundError("PostgreSQL is not installed")
    user = _USER if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(prefix="postgres-") as root:
        if user is not None:
            shutil.chown(root, user)

        def run(program: str, *arguments: str) -> None:
            subprocess.run(
                [folder / program, "-D", f"{root}/data", *arguments],
                user=user,
                cwd=root,
                stdout=subprocess.DEVNULL,
                check=True,
                timeout=COMMAND_TIMEOUT_S,
            )

        run("initdb", "--username=postgres", "--auth=trust", "--no-sync", "--locale=C", "--encoding=UTF8")
        with Path(root, "data/postgresql.conf").open("a") as file:
            print("listen_addresses=''", f"unix_socket_directories='{root}'", *settings, sep="\n", file=file)
        run("pg_ctl", "--wait", "--log", f"{root}/log", "start")
        try:
            yield f"postgresql://postgres@/postgres?host={quote(root)}"
        finally:
            run("pg_ctl", "--wait", "--mode=immediate", "stop")
