"""An auditor's copy of a journal: plain files in a directory with a lock.

`journal.ndjson` has a line that names the ledger, then one block per line, as exported. Blocks are added only
after they were checked against a signed checkpoint, which is then saved in `checkpoint.note`. `state.sqlite`
is the saved state of the verification; versions up to 0.4.0 write `replay.state` instead.
`late-erasures.json` names the proved erasure block of each content that was erased while it was copied.
`overwrites` is the write-ahead log of lines that lose erased contents. Data that contradicts a checkpoint is
kept in the same directory as evidence. New files have mode 0600, because blocks can have contents.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from stele.audit.state_file import StateFile
from stele.common.files import put_in_place, replacing, write_private
from stele.common.local_paths import local_path
from stele.common.system import IS_UNIX, lock_file
from stele.verify.limits import EXPORT_LINE_SIZE_BYTES_MAX

_WEEK_S = 7 * 86_400


def current_week() -> int:
    """Weeks since the epoch. The journal copy is reread weekly, since bit rot changes no file timestamp."""
    return int(time.time() // _WEEK_S)


class CopyDamaged(Exception):
    """The auditor's local copy of the journal is unusable.

    It is never repaired automatically, because it is the auditor's only record of what it has verified.
    """


class CopyHead(msgspec.Struct, forbid_unknown_fields=True):
    """The first line: which journal this is a copy of."""

    stele_copy: int
    ledger: str
    ledger_id: str
    origin: str


class Overwrite(NamedTuple):
    """A block's new line, which is as long as the line at this offset of the copy."""

    offset_bytes: int
    line: bytes


class _Header(msgspec.Struct):
    seq: int


class _Numbered(msgspec.Struct):
    header: _Header


class JournalCopy:
    """An auditor's local directory with a journal's blocks, checkpoint and audit state."""

    def __init__(self, directory: Path, head: CopyHead) -> None:
        """Open or create the local copy of a journal in `directory`, and lock it.

        Raises CopyDamaged if the directory holds another journal, or if another audit is using it.
        """
        self.directory = directory = Path(local_path(directory, CopyDamaged))
        self._opened_ns = time.time_ns()
        self.opened_week = current_week()
        self._journal = directory / "journal.ndjson"
        self._incoming = directory / "incoming.ndjson"
        self._note = directory / "checkpoint.note"
        self._replay = directory / "replay.state"
        self.state = StateFile(directory / "state.sqlite")
        self._late = directory / "late-erasures.json"
        self._overwrites = directory / "overwrites"
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._lock = lock_file(directory / "lock")
            if not self._journal.exists():
                self.state.delete()
                self._late.unlink(missing_ok=True)
                write_private(self._journal, msgspec.json.encode(head) + b"\n")
            self._head_line = self._check_head(head)
            self._begin_bytes = len(self._head_line)
            self._cut_torn_line()
            self._redo_overwrites()
            self.stamp: str | None = self._stamp()
            """A fingerprint that changes weekly, and with the journal file. None after a foreign write."""
        except BlockingIOError as error:
            raise CopyDamaged(f"another audit is using {directory}: wait until it has ended") from error
        except OSError as error:
            raise CopyDamaged(f"cannot use {directory}: {error.strerror or error}") from error

    def close(self) -> None:
        """Release the copy for other processes."""
        self.state.close()
        self._lock.close()

    def _stamp(self) -> str:
        found = self._journal.stat()
        # Windows reports no time of change that a program cannot set, so a stamp holds for one run there.
        changed_ns = found.st_ctime_ns if IS_UNIX else self._opened_ns
        return f"{found.st_ino} {found.st_size} {found.st_mtime_ns} {changed_ns} {self.opened_week}"

    @property
    def size_bytes(self) -> int:
        return self._journal.stat().st_size

    def note(self) -> str | None:
        """The checkpoint against which the copy was last checked."""
        try:
            return self._note.read_text(encoding="utf-8")
        except FileNotFoundError:
            return None
        except (OSError, UnicodeDecodeError) as error:
            raise CopyDamaged(f"cannot read {self._note}: {error}") from error

    def late_erasures(self) -> list[int]:
        """For each revision erased during the journal's download, the number of the block that erased it."""
        try:
            return msgspec.json.decode(self._late.read_bytes(), type=list[int])
        except FileNotFoundError:
            return []
        except (OSError, msgspec.DecodeError) as error:
            raise CopyDamaged(
                f"cannot read {self._late}: {error}; move it away to count these contents as withheld"
            ) from error

    def blocks(self, offset_bytes: int | None = None) -> Iterator[bytes]:
        """The blocks of the copy, in order. `offset_bytes` must be the start of a block."""
        return _lines(self._journal, self._begin_bytes if offset_bytes is None else offset_bytes)

    def find(self, seq: int) -> tuple[int, bytes]:
        """The offset and the line of a block, by binary search. Raises CopyDamaged."""
        low, high = self._begin_bytes, self.size_bytes
        with self._journal.open("rb") as file, suppress(msgspec.DecodeError, UnicodeDecodeError):
            while low < high:
                file.seek((middle := (low + high) // 2) - 1)
                start = middle - 1 + len(file.readline(EXPORT_LINE_SIZE_BYTES_MAX + 2))
                line = file.readline(EXPORT_LINE_SIZE_BYTES_MAX + 2) if start < high else b""
                found = msgspec.json.decode(line, type=_Numbered).header.seq if line else seq + 1
                if found == seq:
                    return start, line.removesuffix(b"\n")
                low, high = (start + len(line), high) if found < seq else (low, middle)
        raise CopyDamaged(f"{self._journal} has lost block {seq}: run the audit with --from-start")

    def overwrite(self, overwrites: Sequence[Overwrite]) -> None:
        """Replace lines in place. Call `end_overwrites` once the saved state fits the new lines."""
        with _writing(self._journal):
            is_untouched = self.stamp == self._stamp()
            write_private(self._overwrites, msgspec.msgpack.encode(overwrites))
            self._write_in_place(overwrites)
            self.stamp = self._stamp() if is_untouched else None

    def end_overwrites(self) -> None:
        self._overwrites.unlink(missing_ok=True)

    def _redo_overwrites(self) -> None:
        """Complete the lines that a crash may have torn, and drop the state that may predate them."""
        if not self._overwrites.exists():
            return
        try:
            overwrites = msgspec.msgpack.decode(self._overwrites.read_bytes(), type=list[Overwrite])
        except msgspec.DecodeError as error:
            raise CopyDamaged(
                f"{self._overwrites} is damaged: move it away, and run the audit with --from-start"
            ) from error
        # The copy may have been truncated or deleted since.
        self._write_in_place([each for each in overwrites if each.offset_bytes < self.size_bytes])
        self.state.delete()
        self.delete_replay()
        self.end_overwrites()

    def _write_in_place(self, overwrites: Sequence[Overwrite]) -> None:
        with self._journal.open("rb+") as file:
            for offset_bytes, line in overwrites:
                file.seek(offset_bytes)
                file.write(line)
            file.flush()
            os.fsync(file.fileno())

    @property
    def begin_bytes(self) -> int:
        """The byte offset of the first block in journal.ndjson, after the header line."""
        return self._begin_bytes

    def hashed(self, offset_bytes: int) -> hashlib._Hash:
        """A running SHA-256 over the file up to an offset.

        Raises CopyDamaged when the file is shorter.
        """
        digest = hashlib.sha256()
        try:
            with self._journal.open("rb") as file:
                while offset_bytes and (piece := file.read(min(1 << 20, offset_bytes))):
                    digest.update(piece)
                    offset_bytes -= len(piece)
        except OSError as error:
            raise CopyDamaged(f"cannot read {self._journal}: {error.strerror or error}") from error
        if offset_bytes:
            raise CopyDamaged(f"{self._journal} has been truncated")
        return digest

    def replay(self) -> Iterator[bytes] | None:
        """The frames of `replay.state` (stele.verify.saved_chain), or None."""
        return self._frames() if self._replay.exists() else None

    def delete_replay(self) -> None:
        self._replay.unlink(missing_ok=True)

    def _frames(self) -> Iterator[bytes]:
        with self._replay.open("rb") as file:
            while len(size := file.read(4)) == 4:
                yield file.read(min(int.from_bytes(size, "big"), EXPORT_LINE_SIZE_BYTES_MAX))

    def incoming(self, kept_bytes: int = 0) -> Incoming:
        """A file for new blocks until they are checked against a checkpoint.

        It begins with `kept_bytes` of an interrupted run's blocks. The file for an empty copy also has the
        copy's first line, so that it can replace the copy.
        """
        return Incoming(self._incoming, kept_bytes, self._head_line if self._is_empty else b"")

    @property
    def _is_empty(self) -> bool:
        return self.size_bytes == self._begin_bytes

    def accept(self, incoming: Incoming, note: str, late_erasures: Sequence[int] = ()) -> None:
        """Append verified blocks, and save `note`, the checkpoint that covers them.

        `late_erasures` has the number of the erasing block for each content erased during the download.
        """
        incoming.close()
        try:
            is_untouched = self.stamp == self._stamp()
            if incoming.begin_bytes and self._is_empty and not self._journal.is_symlink():
                with self._incoming.open("ab") as file:
                    os.fsync(file.fileno())
                put_in_place(self._incoming, self._journal)
            else:
                with self._journal.open("ab") as file:
                    _copy(self._incoming, incoming.begin_bytes, file)
            self.stamp = self._stamp() if is_untouched else None
            write_private(self._note, note.encode())
            # Written last, so that a crash cannot make the count of withheld contents too low.
            if late_erasures:
                write_private(self._late, msgspec.json.encode([*self.late_erasures(), *late_erasures]))
            self._incoming.unlink(missing_ok=True)
        except OSError as error:
            raise CopyDamaged(f"cannot write {self.directory}: {error.strerror or error}") from error

    def refuse(self, incoming: Incoming, note: str) -> Path:
        """Save blocks that contradict a signed checkpoint as evidence; return the path.

        Erasures never change evidence: the accused cluster orders them, and a content may be the proof.
        """
        incoming.close()
        paths = (self.directory / f"evidence-{number}.ndjson" for number in count())
        evidence = next(each for each in paths if not (each.exists() or each.with_suffix(".note").exists()))
        with _writing(evidence):
            os.replace(self._incoming, evidence)
            write_private(evidence.with_suffix(".note"), note.encode())
            if incoming.begin_bytes:
                with replacing(evidence, mode=0o600) as file:
                    _copy(evidence, incoming.begin_bytes, file)
        return evidence

    def _check_head(self, head: CopyHead) -> bytes:
        with self._journal.open("rb") as file:
            line = file.readline(EXPORT_LINE_SIZE_BYTES_MAX)
        try:
            found = msgspec.json.decode(line, type=CopyHead)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise CopyDamaged(f"{self._journal} is not a copy of a journal: {error}") from error
        if found != head:
            raise CopyDamaged(f"{self._journal} is a copy of {found.origin} ({found.ledger_id})")
        return line

    def _cut_torn_line(self) -> None:
        """Truncate lines left by a crash. These are incomplete, or not covered by a checkpoint."""
        with self._journal.open("rb+") as file:
            end = file.seek(0, os.SEEK_END)
            while end > self._begin_bytes:
                start = max(self._begin_bytes, end - (1 << 20))
                file.seek(start)
                newline = file.read(end - start).rfind(b"\n")
                if newline >= 0:
                    end = start + newline + 1
                    break
                end = start
            if end < self.size_bytes:
                file.truncate(end)


class Incoming:
    """A staging file for blocks not yet added to the auditor's journal copy. Methods raise CopyDamaged."""

    def __init__(self, path: Path, kept_bytes: int = 0, head_line: bytes = b"") -> None:
        """A new file begins with `head_line`. One that version 0.7.0 or earlier has begun lacks that line."""
        self._path = path
        with _writing(path):
            path.touch(mode=0o600)
            if kept_bytes and next(_lines(path, 0), b"") + b"\n" != head_line:
                head_line = b""
            self.begin_bytes = len(head_line)
            """The offset of the first block."""
            os.truncate(path, kept_bytes and min(self.begin_bytes + kept_bytes, path.stat().st_size))
            self._file = path.open("ab")
            self._file.write(b"" if kept_bytes else head_line)

    def sync(self) -> None:
        with _writing(self._path):
            self._file.flush()
            os.fsync(self._file.fileno())

    def add(self, line: bytes) -> None:
        try:
            self._file.write(line + b"\n")
        except OSError:
            with _writing(self._path):  # Entering it for every block would be slow.
                raise

    def blocks(self) -> Iterator[bytes]:
        """Iterate over the blocks in the staging file, each a line of JSON."""
        with _writing(self._path):
            self._file.flush()
        return _lines(self._path, self.begin_bytes)

    def close(self) -> None:
        with _writing(self._path):
            self._file.close()


@contextmanager
def _writing(path: Path) -> Iterator[None]:
    """Turn an OSError into CopyDamaged with the path, which errors of open files lack."""
    try:
        yield
    except OSError as error:
        raise CopyDamaged(f"cannot write {path}: {error.strerror or error}") from error


def _copy(source: Path, offset_bytes: int, target: BinaryIO) -> None:
    with source.open("rb") as file:
        file.seek(offset_bytes)
        shutil.copyfileobj(file, target)
    target.flush()
    os.fsync(target.fileno())


def _lines(path: Path, offset_bytes: int) -> Iterator[bytes]:
    with path.open("rb") as file:
        file.seek(offset_bytes)
        while line := file.readline(EXPORT_LINE_SIZE_BYTES_MAX + 2):
            yield line.removesuffix(b"\n")
