"""A throw-away PostgreSQL server on a Unix socket, to compare results and rates with."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import quote

COMMAND_TIMEOUT_S = 120
_USER = "nobody"
"""PostgreSQL refuses to run as root."""
_PORT = 5432
"""Only a part of the socket's name."""


def programs() -> Path | None:
    """The folder with the server's programs, if it is installed. Debian keeps them off the PATH."""
    if chosen := os.environ.get("STELE_TEST_POSTGRES_BIN"):
        return Path(chosen)
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return None if found is None else Path(found).resolve().parent


def _installed() -> Path:
    found = programs()
    if found is None:
        raise FileNotFoundError("PostgreSQL is not installed")
    return found


@dataclass(frozen=True)
class Folder:
    """The data folder of a server. Its methods raise CalledProcessError."""

    programs: Path
    root: Path
    name: str = "primary"

    @classmethod
    def created(cls, root: Path) -> Folder:
        """A new database cluster within `root`. Raises FileNotFoundError without PostgreSQL."""
        found = _installed()
        if os.geteuid() == 0:
            shutil.chown(root, _USER)
        folder = cls(found, root)
        locale = "--locale=C", "--lc-ctype=C.UTF-8", "-EUTF8"
        folder.run("initdb", "--username=postgres", "--auth=trust", "--no-sync", *locale)
        return folder

    @classmethod
    def copied(cls, root: Path, source: Path) -> Folder:
        """A copy of a stopped server's folder within `root`. Raises FileNotFoundError without PostgreSQL."""
        folder = cls(_installed(), root)
        shutil.copytree(source, folder.path)
        if os.geteuid() == 0:
            for path in (root, *root.rglob("*")):
                shutil.chown(path, _USER)
        return folder

    @property
    def path(self) -> Path:
        return self.root / self.name

    @property
    def log(self) -> Path:
        return self.root / f"{self.name}.log"

    def run(self, program: str, *arguments: str) -> None:
        subprocess.run(
            [self.programs / program, "-D", self.path, *arguments],
            user=_USER if os.geteuid() == 0 else None,
            cwd=self.root,
            stdout=subprocess.DEVNULL,
            check=True,
            timeout=COMMAND_TIMEOUT_S,
        )

    def copy_from(self, url: str, *options: str) -> None:
        """Become the folder of a standby."""
        self.run("pg_basebackup", "--dbname", url, "--write-recovery-conf", "--checkpoint=fast", *options)

    def start(self, *settings: str) -> None:
        with (self.path / "postgresql.conf").open("a") as file:
            print(*settings, sep="\n", file=file)
        self.run("pg_ctl", "--wait", "--log", str(self.log), "start")

    def stop(self, mode: str) -> None:
        if (self.path / "postmaster.pid").exists():
            self.run("pg_ctl", "--wait", f"--mode={mode}", "stop")


@contextmanager
def running(
    *settings: str, standbys: int = 0, copy_of: Path | None = None, keep_as: Path | None = None
) -> Iterator[str]:
    """Run a server with settings such as "fsync=off", and yield its URL.

    With `standbys`, a commit waits until a majority of all servers has flushed it.
    After a run without an exception, the data folder moves to `keep_as`. `copy_of` starts from such a folder.
    Raises FileNotFoundError without PostgreSQL, and CalledProcessError.
    """
    with tempfile.TemporaryDirectory(prefix="postgres-") as root, ExitStack() as servers:
        primary = Folder.created(Path(root)) if copy_of is None else Folder.copied(Path(root), copy_of)
        quorum = [f"synchronous_standby_names='ANY {(standbys + 1) // 2} (*)'"] if standbys else []
        sockets = ("listen_addresses=''", f"unix_socket_directories='{root}'", f"port={_PORT}")
        primary.start(*sockets, *quorum, *settings)
        servers.callback(primary.stop, "immediate")
        url = f"postgresql://postgres@/postgres?host={quote(root)}&port={_PORT}"
        for number in range(1, standbys + 1):
            standby = replace(primary, name=f"standby{number}")
            standby.copy_from(url)
            standby.start(f"port={_PORT + number}")
            servers.callback(standby.stop, "immediate")
        yield url
        if keep_as is not None:
            primary.stop("fast")
            shutil.move(primary.path, keep_as)
