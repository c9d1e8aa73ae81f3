"""Keeps a filled store between runs, and starts nodes on copies of it."""

import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bench.common.code import Code, code_of, folder_name
from bench.common.nodes import Node
from stele.key_files.private_keys import encode_private_key

LOG_KEY = "log-key.pem"


@dataclass(frozen=True)
class Store:
    """The kept store of one commit. `scratch` is on the same file system as `folder`."""

    code: Code
    folder: Path
    scratch: Path

    @classmethod
    def of(cls, commit: str | None, kept: Path, scratch: Path) -> "Store":
        """The store of a commit or of this checkout, within the folder `kept`."""
        return cls(code_of(commit, scratch), kept / folder_name(commit), scratch)

    @asynccontextmanager
    async def node(self, **settings: object) -> AsyncIterator[Node]:
        """A running node on a copy. Hard links would not do: a node clears no erasure from shared files."""
        with (
            tempfile.TemporaryDirectory(dir=self.scratch) as folder,
            Node(self.code, Path(folder), self.folder / LOG_KEY) as node,
        ):
            shutil.copytree(self.folder / "data", node.data)
            sync(node.data)
            await node.start(clock=None, **settings)
            yield node


def new_log_key(folder: Path) -> Path:
    file = folder / LOG_KEY
    file.touch(0o600)
    file.write_bytes(encode_private_key(Ed25519PrivateKey.generate()))
    return file


def sync(folder: Path) -> None:
    """Write all files to the disk, so that the kernel does not do it during a measurement."""
    for path in _files(folder):
        with path.open("rb") as file:
            os.fsync(file.fileno())


def size_bytes(folder: Path) -> int:
    return sum(each.stat().st_size for each in _files(folder))


def _files(folder: Path) -> Iterator[Path]:
    return (each for each in folder.rglob("*") if each.is_file())
