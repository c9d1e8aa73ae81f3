"""A throw-away PostgreSQL server on a Unix socket, to compare results and rates with."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import quote

COMMAND_TIMEOUT_S = 120
_USER = "nobody"
"""PostgreSQL refuses to run as root."""
_PORT = 5432
"""Only a part of the socket's name."""


def programs() -> Path | None:
    """The folder with the server's programs, if it is installed. Debian keeps them off the PATH."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return None if found is None else Path(found).resolve().parent


@contextmanager
def running(*settings: str, standbys: int = 0) -> Iterator[str]:
    """Run a server with settings such as "fsync=off", and yield its URL.

    With `standbys`, a commit waits until a majority of all servers has flushed it.
    Raises FileNotFoundError without PostgreSQL, and CalledProcessError.
    """
    folder = programs()
    if folder is None:
        raise FileNotFoundError("PostgreSQL is not installed")
    user = _USER if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(prefix="postgres-") as root, ExitStack() as servers:
        if user is not None:
            shutil.chown(root, user)

        def run(program: str, server: str, *arguments: str) -> None:
            subprocess.run(
                [folder / program, "-D", f"{root}/{server}", *arguments],
                user=user,
                cwd=root,
                stdout=subprocess.DEVNULL,
                check=True,
                timeout=COMMAND_TIMEOUT_S,
            )

        def start(server: str, *lines: str) -> None:
            with Path(root, server, "postgresql.conf").open("a") as file:
                print(*lines, sep="\n", file=file)
            run("pg_ctl", server, "--wait", "--log", f"{root}/{server}.log", "start")
            servers.callback(run, "pg_ctl", server, "--wait", "--mode=immediate", "stop")

        run("initdb", "primary", "--username=postgres", "--auth=trust", "--no-sync", "--locale=C", "-EUTF8")
        quorum = [f"synchronous_standby_names='ANY {(standbys + 1) // 2} (*)'"] if standbys else []
        sockets = ("listen_addresses=''", f"unix_socket_directories='{root}'", f"port={_PORT}")
        start("primary", *sockets, *quorum, *settings)
        url = f"postgresql://postgres@/postgres?host={quote(root)}&port={_PORT}"
        for number in range(1, standbys + 1):
            standby = f"standby{number}"
            run("pg_basebackup", standby, "--dbname", url, "--write-recovery-conf", "--checkpoint=fast")
            start(standby, f"port={_PORT + number}")
        yield url
