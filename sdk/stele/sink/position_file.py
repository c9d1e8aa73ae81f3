"""A local file with a sink's position, for destinations that cannot store it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, aclosing, asynccontextmanager, contextmanager, suppress
from hashlib import sha256
from pathlib import Path

import msgspec
from msgspec.structs import replace

from stele.client import Forbidden, Invalid, Ledger, LedgerReplaced, NotFound, PositionLost
from stele.common.files import write_whole
from stele.common.local_paths import local_path
from stele.common.system import lock_file
from stele.sink.changes import RawChange, seq_of
from stele.sink.destination import Progress
from stele.sink.errors import DestinationDown, DestinationRefused


class _Saved(Progress, frozen=True):
    """The content of a sink's position file. `destination` is a digest, as an address may hold a secret."""

    destination: str | None = None
    has_bare_erasure: bool = True
    """Whether an erasure may have been sent without the current document after it, as 0.6.0 always did."""
    topic_id: str | None = None
    """Kafka's id of the topic. A topic that is created again gets another id."""


class PositionFile:
    """A locked file that records how far a sink has delivered. Without it, the sink starts at `from_seq`."""

    def __init__(self, path: Path, from_seq: int | None = None) -> None:
        self._path = Path(local_path(path, Invalid))
        self._lock_path = Path(f"{self._path}.lock")
        self._from_seq = from_seq
        self._progress = _Saved((), str(from_seq - 1) if from_seq else None, has_bare_erasure=False)
        self._destination: str | None = None

    @asynccontextmanager
    async def open(
        self, ledger: Ledger, tables: tuple[str, ...], address: str = ""
    ) -> AsyncIterator[Progress]:
        """Lock and read the file for the destination at `address`.

        Raises OSError, and as `Progress.check`.
        """
        self._destination = sha256(ascii(address).encode()).hexdigest()[:16]
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with ExitStack() as stack, self._advising():
            try:
                stack.enter_context(lock_file(self._lock_path))
                self._progress = msgspec.json.decode(self._path.read_bytes(), type=_Saved)
            except FileNotFoundError:
                await self._begin(ledger, tables)
            except BlockingIOError:
                raise DestinationRefused(f"another sink uses {self._path}") from None
            except (msgspec.DecodeError, UnicodeError) as error:
                raise DestinationRefused(f"{self._path} is not a position file: {error}") from error
            else:
                await self._progress.check(ledger, tables)
                self._check_start()
            yield self._own_progress()

    async def _begin(self, ledger: Ledger, tables: tuple[str, ...]) -> None:
        """Save the starting point, so that the next run keeps it even if this run sends nothing."""
        self._progress = replace(self._progress, tables=tables)
        await self._progress.check(ledger, tables)
        if (seq := seq_of(self._progress.position)) >= 0:
            async with aclosing(ledger.changes_as(RawChange, from_seq=seq)) as changes:
                self._save(replace(self._progress, position=(await anext(changes)).position))

    def _own_progress(self) -> _Saved:
        """The saved progress, adjusted for the current destination.

        If the destination has changed, `first_seq` becomes the first block that the new destination gets.
        """
        saved = self._progress
        if saved.destination == self._destination:
            return saved
        return replace(saved, destination=self._destination, first_seq=seq_of(saved.position) + 1)

    def _check_start(self) -> None:
        """Raise DestinationRefused if the destination would get other blocks than the user has asked for."""
        own, from_seq = self._own_progress(), self._from_seq
        next_seq = seq_of(own.position) + 1
        if self._progress.destination not in (None, self._destination):
            if from_seq != next_seq:
                raise DestinationRefused(
                    f"{self._path} is the position of another destination: give this sink its own position "
                    f"file. If only the address has changed, continue with --from {next_seq}"
                )
            self._save(replace(own, topic_id=None))
        elif from_seq is not None and not own.first_seq <= from_seq <= next_seq:
            raise DestinationRefused(
                f"{self._path} continues at block {next_seq}, and did not begin with block {from_seq}: "
                "give a new position file, or leave out --from"
            )

    @contextmanager
    def _advising(self) -> Iterator[None]:
        """Reword PositionLost and LedgerReplaced with instructions for restarting this sink.

        The node's own instructions assume that every block which was read has also been delivered.
        """
        try:
            yield
        except PositionLost as error:
            kept_seq = error.kept_seq
            error.kept_seq = min(kept_seq, seq_of(self._progress.position))
            error.args = (
                f"the cluster was recovered and may lack blocks after {kept_seq}. Undo the effects of their "
                f"events, then begin with block {error.kept_seq + 1}: delete the position file, and give "
                f"--from {error.kept_seq + 1}. If the sink has missed several recoveries, undo all events "
                "instead, and send the whole ledger again",
            )
            raise
        except LedgerReplaced as error:
            error.args = (
                f"{self._path} is not a position of this ledger. If it belongs to another sink, give this "
                f"sink its own position file. Otherwise: {error}. The sink then needs a new position file",
            )
            raise

    @contextmanager
    def advancing(self, position: str) -> Iterator[None]:
        """Context manager: save `position` as begun before a batch is sent, and as delivered afterwards.

        The sink can then notice if a recovery of the cluster loses blocks of a partly sent batch.
        A new file names its destination only after a delivery, so a mistyped address leaves no trace.
        """
        self._save(replace(self._progress, begun=position))
        yield
        self._save(replace(self._own_progress(), position=position, begun=None))

    @property
    def has_bare_erasure(self) -> bool:
        return self._progress.has_bare_erasure

    def note_bare_erasure(self) -> None:
        """Call inside `advancing`, which saves the note together with the position."""
        self._progress = replace(self._progress, has_bare_erasure=True)

    @property
    def topic_id(self) -> str | None:
        return self._progress.topic_id

    def note_topic_id(self, topic_id: str) -> None:
        """Call inside `advancing`, which saves the id together with the position."""
        self._progress = replace(self._progress, topic_id=topic_id)

    async def rule_out_bare_erasure(self, ledger: Ledger) -> None:
        """Clear `has_bare_erasure` if no block that may have been sent is an erasure."""
        saved = self._progress
        if saved.has_bare_erasure:
            with suppress(Forbidden, NotFound):  # The note then stays.
                first_seq = await ledger._first_erasure_seq()
                if first_seq is None or first_seq > max(seq_of(saved.position), seq_of(saved.begun)):
                    self._progress = replace(saved, has_bare_erasure=False)

    def _save(self, progress: _Saved) -> None:
        try:
            write_whole(self._path, msgspec.json.encode(progress) + b"\n")
        except OSError as error:
            raise DestinationDown(f"cannot write {self._path}: {error}") from error
        self._progress = progress
