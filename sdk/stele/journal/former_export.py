"""Checks that a new export contains the export that it replaces, which may be the last copy."""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path

import msgspec

from stele.client import ServerFailed
from stele.client.journal.export import ExportHead
from stele.common.errors import InputError
from stele.common.files import has_content
from stele.load.sources import opened
from stele.verify.limits import EXPORT_LINE_SIZE_BYTES_MAX


class _Revision(msgspec.Struct):
    salt: str | None = None
    erased: int | None = None


class _Block(msgspec.Struct):
    header: dict[str, object]
    revisions: list[_Revision]


class FormerExport:
    """The file that an export will replace, read in step with the new export. Methods raise InputError.

    A file that is missing or empty passes all checks.
    """

    def __init__(self, file: str) -> None:
        self._file = file
        self._lines = self._read()
        self._hidden_seq: int | None = None
        """A block with a content that the new export withholds."""
        first = next(self._lines, None)
        try:
            self._head = None if first is None else ExportHead.parse(first)
        except ServerFailed as error:
            self.close()
            raise self._refusal("is not an export") from error

    def close(self) -> None:
        self._lines.close()

    def _read(self) -> Generator[bytes, None, None]:
        if self._file == "-" or not has_content(Path(self._file)):
            return
        try:
            with opened(self._file) as source:
                text = source.begin() if source.container is None else source.unpacked
                while line := text.readline(EXPORT_LINE_SIZE_BYTES_MAX + 2):
                    if line := line.strip():
                        yield line
        except InputError as error:
            raise self._refusal(f"cannot be compared with the new export ({error})") from error

    def check_range(self, new: ExportHead) -> None:
        former = self._head
        if former is None:
            return
        if former.ledger != new.ledger:
            raise self._refusal(f"is an export of another ledger, {former.name!r} ({former.ledger})")
        if former.from_seq < new.from_seq or former.to_seq > new.to_seq:
            raise self._refusal(
                f"has blocks {former.from_seq} to {former.to_seq - 1}, and the new export only "
                f"{new.from_seq} to {new.to_seq - 1}"
            )

    def compare(self, seq: int, line: bytes) -> None:
        """Call with each block of the new export, in order."""
        if self._head is None or seq < self._head.from_seq or (own := next(self._lines, line)) == line:
            return
        try:
            former, new = (msgspec.json.decode(each, type=_Block) for each in (own, line))
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self._refusal(f"cannot be compared with the new export at block {seq}") from error
        if former.header != new.header:
            raise self._refusal(f"has another history at block {seq}, as from before a restore")
        for before, now in zip(former.revisions, new.revisions, strict=False):
            if before.salt is not None and now.salt is None and now.erased is None:
                self._hidden_seq = seq

    def check_contents(self) -> None:
        """Call if the finished export withholds contents. Until then, an erasure may explain that."""
        if self._hidden_seq is not None:
            raise self._refusal(f"has contents that you may not read, such as in block {self._hidden_seq}")

    def _refusal(self, fact: str) -> InputError:
        return InputError(
            f"nothing was written, because {self._file} {fact}. It may be the last copy: give the new export "
            "another name, or move that file away"
        )
