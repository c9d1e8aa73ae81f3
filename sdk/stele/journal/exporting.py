"""Export a journal to a file.

A revision that is erased during the export has neither content nor an erasure in the file, so an import would
fail. The export is therefore extended by the later blocks, and such a revision is marked with the number of
the block that erased it.
"""

from __future__ import annotations

import os
import shutil
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext
from itertools import chain, islice
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import TypeVar

import msgspec
from msgspec import UNSET, Raw, UnsetType

from stele.client import BlockingLedger, Conflict, Forbidden, Ledger, ServerFailed, Unavailable
from stele.client.bridge import blocking
from stele.client.journal.export import ExportHead
from stele.common.drafts import draft_folder
from stele.common.errors import InputError
from stele.common.files import destination, is_special, put_in_place
from stele.common.local_paths import local_path
from stele.common.observer import LOGGING, Observer
from stele.encryption import Identities, Recipients
from stele.encryption.keys import temporary_keys
from stele.encryption.streams import decrypting, encrypting
from stele.format.wording import plural
from stele.journal.former_export import FormerExport
from stele.load.sources import opened
from stele.verify import shape
from stele.verify.erased_versions import is_named

_EXPORT_MODE = 0o600
"""The file mode of an export: owner only, because other users must not read its contents."""

_EXTENSIONS_MAX = 5
"""The most times that an export is extended to include concurrent erasures.

More erasures may be committed during each extension.
"""


def export_journal(
    journal: BlockingLedger,
    file: str | os.PathLike[str],
    from_seq: int = 0,
    to_seq: int | None = None,
    *,
    observer: Observer = LOGGING,
    recipients: Iterable[str] = (),
    without_contents: bool = False,
) -> int:
    """Export as `stele export` does, proved if the client has a trust policy.

    `recipients` are public keys to encrypt for. Returns the number of revisions that lack their contents.
    Those are the ones erased from `to_seq` on. Other missing contents raise Forbidden, or Conflict for a
    reader, unless `without_contents` accepts them.

    Raises InputError if `file` is an export that the new one does not contain, Unavailable if concurrent
    erasures made the file unfit for import, and VerificationFailed.
    """
    file, keys = local_path(file, InputError), Recipients.parse(recipients)
    if file.endswith(".age") and not keys:
        raise InputError(f"{file} is named like an encrypted file: give --recipient, or another name")
    with _staged(file) as draft:
        with closing(FormerExport(file)) as former:
            withheld, end_seq = _write(journal, draft, from_seq, to_seq, keys, observer, former)
        if withheld and (from_seq, to_seq) == (0, None) and draft != file:
            if not keys:
                withheld, end_seq = _extend(journal, draft, withheld, end_seq, keys, Identities())
            elif _erased_from(journal, end_seq):
                withheld, end_seq = _repeat_encrypted(journal, draft, keys, observer)
        # If more contents are missing than were erased, a permission is missing, and a repeat cannot help.
        if to_seq is None and withheld and withheld <= _erased_from(journal, end_seq):
            raise Unavailable(
                f"the export cannot be imported, because an erasure removed {plural(withheld, 'revision')} "
                "while it ran: repeat it. A whole export with -o FILE includes such erasures"
            )
        if withheld:
            former.check_contents()
        if withheld and not without_contents:
            _check_only_erased(journal, withheld, is_to_end=to_seq is None)
    return withheld


def _check_only_erased(journal: BlockingLedger, withheld: int, *, is_to_end: bool) -> None:
    """Raise unless erasures after the export's end can explain its missing contents."""
    fact = f"the export lacks the contents of {plural(withheld, 'revision')}"
    otherwise = "To export only their hashes, add --without-contents"
    if not blocking(Ledger._is_reader)(journal):
        raise Forbidden(f"{fact}: ask for the role reader on all of ledger {journal.name!r}. {otherwise}")
    if is_to_end:
        raise Conflict(
            f"{fact}, which no erasure explains: finish the ledger's import if it has one, or else run "
            f"steled fsck on the nodes. {otherwise}"
        )


@contextmanager
def _staged(file: str) -> Iterator[str]:
    """The place where an export is written and extended, before it replaces `file`. Raises InputError."""
    if file == "-" or (os.path.exists(file) and is_special(Path(file))):
        yield file
        return
    target = Path(os.path.realpath(file))
    try:
        with draft_folder(target.parent) as folder:
            draft = folder / Path(file).name
            yield str(draft)
            put_in_place(draft, target)
    except (InputError, OSError) as error:
        cause = error.__cause__ if isinstance(error, InputError) else error
        if not isinstance(cause, OSError):
            raise
        raise InputError(f"cannot write {file}: {cause.strerror or cause}") from cause


def _write(
    journal: BlockingLedger,
    file: str,
    from_seq: int,
    to_seq: int | None,
    recipients: Recipients,
    observer: Observer,
    former: FormerExport | None = None,
) -> tuple[int, int]:
    """Write blocks to a file. Return (number of revisions with content withheld, next block number)."""
    withheld = 0
    with destination(file, mode=_EXPORT_MODE, recipients=recipients) as out:
        lines = journal.export(from_seq, to_seq, verify=journal.verifies)
        first = next(lines)
        head = ExportHead.parse(first)
        if former is not None:
            former.check_range(head)
        out.write(first + b"\n")
        with observer.progress("exporting", "blocks", total=head.to_seq - head.from_seq) as bar:
            for number, line in enumerate(lines, start=1):
                out.write(line + b"\n")
                if former is not None:
                    former.compare(head.from_seq + number - 1, line)
                withheld += withheld_in(line, head.to_seq)
                bar.update(number, completed=number)
    return withheld, head.to_seq


def _repeat_encrypted(
    journal: BlockingLedger, file: str, recipients: Recipients, observer: Observer
) -> tuple[int, int]:
    """Repeat an encrypted export so that it includes the erasures made while it runs.

    That requires rereading the export, and this process cannot decrypt `file`. So a draft is encrypted with a
    temporary key, and then re-encrypted. Returns (revisions with content withheld, next block number).
    """
    own, identities = temporary_keys()
    with TemporaryDirectory(dir=Path(file).parent) as folder:
        draft = os.path.join(folder, "draft.gz" if file.endswith((".gz", ".gz.age")) else "draft")
        withheld, end_seq = _write(journal, draft, 0, None, own, observer)
        if withheld:
            withheld, end_seq = _extend(journal, draft, withheld, end_seq, own, identities)
        with (
            opened(draft, identities=identities) as source,
            destination(file, mode=_EXPORT_MODE, recipients=recipients) as out,
        ):
            shutil.copyfileobj(source.unpacked, out)
    return withheld, end_seq


def _erased_from(journal: BlockingLedger, from_seq: int) -> int:
    """The number of revisions that the blocks from `from_seq` on have erased."""
    erasures = LateErasures()
    for line in islice(journal.export(from_seq), 1, None):
        erasures.note(line)
    return erasures.revision_count


def _extend(
    journal: BlockingLedger,
    file: str,
    withheld: int,
    end_seq: int,
    recipients: Recipients,
    identities: Identities,
) -> tuple[int, int]:
    """Add the latest blocks to an export, so that it includes the erasures committed while it ran.

    Returns (number of revisions whose content is still withheld, next block number).
    """
    for _ in range(_EXTENSIONS_MAX):
        with ExitStack() as reading, TemporaryFile(dir=Path(file).parent) as tail:
            former = reading.enter_context(opened(file, identities=identities)).begin()
            former.readline()  # The head is replaced.
            lines = journal.export(end_seq, verify=journal.verifies)
            head, erasures = from_first_block(next(lines)), LateErasures()
            with encrypting(tail, recipients) as out:
                for line in lines:
                    erasures.note(line)
                    out.write(line + b"\n")
            if not erasures:
                break
            tail.seek(0)
            withheld, end_seq = 0, ExportHead.parse(head).to_seq
            with (
                decrypting(tail, identities, file) if identities else nullcontext(tail) as later,
                destination(file, mode=_EXPORT_MODE, recipients=recipients) as out,
            ):
                out.write(head + b"\n")
                for line in chain(former, later):
                    marked = erasures.marked(line.removesuffix(b"\n"))
                    withheld += withheld_in(marked, end_seq)
                    out.write(marked + b"\n")
                reading.close()  # Windows cannot replace an open file.
        if not withheld:
            break
    return withheld, end_seq


class _Revision(msgspec.Struct):
    leaf: Raw
    salt: str | UnsetType = UNSET
    data: Raw | UnsetType = UNSET
    erased: int | UnsetType = UNSET

    @property
    def is_withheld(self) -> bool:
        return self.salt is UNSET and self.erased is UNSET


class _Block(msgspec.Struct):
    header: Raw
    info: Raw
    revisions: list[_Revision]


_Shape = TypeVar("_Shape")


def _decoded(line: bytes, kind: type[_Shape]) -> _Shape:
    try:
        return msgspec.json.decode(line, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ServerFailed(f"a block of the export cannot be read: {error}") from error


def withheld_in(line: bytes, to_seq: int) -> int:
    """Count a block's revisions whose content is missing but was not erased before block `to_seq`."""
    return sum(each.is_withheld or (each.erased or 0) >= to_seq for each in _decoded(line, _Block).revisions)


def lacks_contents(line: bytes) -> bool:
    """Whether a block has a revision with neither its content nor an erasure."""
    return any(each.is_withheld for each in _decoded(line, _Block).revisions)


def from_first_block(head: bytes) -> bytes:
    """Rewrite an export's first line to say that the export begins at block 0."""
    return msgspec.json.encode(msgspec.json.decode(head) | {"from": 0})


class LateErasures:
    """The erasures in the blocks after an export's end."""

    def __init__(self) -> None:
        self._found: defaultdict[tuple[str, str], list[tuple[int, shape.Erasure]]] = defaultdict(list)

    def __bool__(self) -> bool:
        return bool(self._found)

    @property
    def revision_count(self) -> int:
        """The number of revisions that these erasures name."""
        erasures = (erasure for found in self._found.values() for _, erasure in found)
        return sum(last - first + 1 for erasure in erasures for first, last in erasure.versions)

    def note(self, line: bytes) -> None:
        """Remember the erasure, if any, in a block that follows the export's end."""
        if b'"erasure"' in line:
            block = _decoded(line, shape.Block)
            erasure = block.info.erasure
            if isinstance(erasure, shape.Erasure):
                self._found[erasure.table, erasure.key].append((block.header.seq, erasure))

    def marked(self, line: bytes) -> bytes:
        """Return a block's line with the erasing block's number on revisions erased during the export."""
        block = _decoded(line, _Block)
        withheld = [each for each in block.revisions if each.is_withheld]
        for revision in withheld:
            leaf = msgspec.json.decode(revision.leaf, type=shape.Leaf)
            for seq, erasure in self._found.get((leaf.table, leaf.key), ()):
                if is_named(erasure, leaf.table, leaf.key, leaf.version):
                    revision.erased = seq
        return msgspec.json.encode(block) if withheld else line
