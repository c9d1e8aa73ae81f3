"""A local file with a sink's position, for destinations that cannot store it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path

import msgspec

from stele.client import Ledger
from stele.common.files import write_whole
from stele.common.system import lock_file
from stele.sink.destination import Progress
from stele.sink.errors import DestinationDown, DestinationRefused


class PositionFile:
    """A file that one sink uses at a time. If it does not exist, the sink begins with block `from_seq`."""

    def __init__(self, path: Path, from_seq: int = 0) -> None:
        self._path = path
        self._lock_path = Path(f"{path}.lock")
        self._progress = Progress((), str(from_seq - 1) if from_seq else None)

    @asynccontextmanager
    async def open(self, ledger: Ledger, tables: tuple[str, ...]) -> AsyncIterator[Progress]:
        """Lock and read the file. Raises OSError, and as `Progress.check`."""
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with ExitStack() as stack:
            try:
                stack.enter_context(lock_file(self._lock_path))
                self._progress = msgspec.json.decode(self._path.read_bytes(), type=Progress)
            except FileNotFoundError:
                self._progress = Progress(tables, self._progress.position)
            except BlockingIOError:
                raise DestinationRefused(f"another sink uses {self._path}") from None
            except (msgspec.DecodeError, UnicodeError) as error:
                raise DestinationRefused(f"{self._path} is not a position file: {error}") from error
            await self._progress.check(ledger, tables)
            yield self._progress

    @contextmanager
    def advancing(self, position: str) -> Iterator[None]:
        """Context manager: save `position` as begun before a batch is sent, and as delivered afterwards.

        The sink can then notice if a recovery of the cluster loses blocks of a partly sent batch.
        """
        self._save(msgspec.structs.replace(self._progress, begun=position))
        yield
        self._save(Progress(self._progress.tables, position))

    def _save(self, progress: Progress) -> None:
        try:
            write_whole(self._path, msgspec.json.encode(progress) + b"\n")
        except OSError as error:
            raise DestinationDown(f"cannot write {self._path}: {error}") from error
        self._progress = progress
