"""Saved checkpoints in a folder or an object store. docs/reference/formats.md has the layout.

Every object gets a name of its own, so writers need no lock or conditional write. Numbers give the order,
and no clock does.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterable, Iterator
from hashlib import sha256
from itertools import groupby
from typing import Literal

import msgspec

from stele.audit.count_file import CountFile
from stele.common.errors import InputError
from stele.common.files import sync_directory, write_whole
from stele.common.place import Place
from stele.format.wording import plural
from stele.verify.checkpoint import Checkpoint, parse_checkpoint, parse_checkpoint_text
from stele.verify.errors import VerificationError
from stele.verify.note import VerifierKey, split_note

_LEVELS = 4
"""Depth of a saved checkpoint's path: two digits of its serial number per level, to keep listings short."""
_OBJECT_SIZE_BYTES_MAX = 1 << 20
_LEDGER = re.compile(r"\$?(?:[a-z0-9_-]|![a-z])+")
_FOLDER = re.compile("[0-9]{2}")
_OBJECT = re.compile(r"[0-9]{2}-[0-9a-f]{8}-[0-9a-f]{16}\.json")


class PlaceDamaged(InputError):
    """A saved object is damaged or missing. This says nothing about the journal."""

    def __init__(self, place: Place, detail: str) -> None:
        super().__init__(
            f"{place} is damaged, which says nothing about the journal: {detail}. Restore the object from a "
            "copy or an earlier version, or else keep this place and save to a new one"
        )


class Saved(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A record of `stele checkpoint save`: a signed checkpoint, and state for the command's next run.

    docs/reference/formats.md describes the fields.
    """

    ledger: str
    ledger_id: str
    number: int = 0
    saved_at: str
    sealed_at: str | None
    note: str
    verifier_key: str
    has_series: bool = False
    forks: int = 0
    acceptances: int = 0
    shared_forks: int = 0
    shared_size: int = 0
    former_clusters: tuple[str, ...] = ()
    deletion: Literal["accepted", "period"] | None = None

    @property
    def checkpoint(self) -> Checkpoint:
        return parse_checkpoint_text(split_note(self.note)[0])

    def __str__(self) -> str:
        return f"{plural(self.checkpoint.size, 'block')}, saved at {self.saved_at}"


class CheckpointPlace(Place):
    """Adds and reads saved checkpoints. All methods raise InputError."""

    def ledgers(self) -> list[str]:
        """The names of the ledgers that have a checkpoint folder, even an empty folder."""
        folders = filter(_LEDGER.fullmatch, self._names(""))
        return [re.sub("!(.)", lambda found: found[1].upper(), each) for each in folders]

    def newest(self, ledger: str) -> list[Saved]:
        """The most recently saved checkpoints, by ascending journal size. Concurrent runs save several."""
        for objects in self._folders(_folder_of(ledger), reverse=True):
            for _, paths in groupby(objects, _number_of):
                return self._read_simultaneous(paths)
        return []

    def numbered(self, ledger: str, number: int) -> list[Saved]:
        """The checkpoints with this number, by ascending journal size. Raises PlaceDamaged if none exists."""
        folder = _stem_of(ledger, number).rpartition("/")[0]
        paths = [path for path in next(self._folders(folder, reverse=False)) if _number_of(path) == number]
        if not paths:
            raise PlaceDamaged(self, f"object {number} of {ledger!r} is missing")
        return self._read_simultaneous(paths)

    def _read_simultaneous(self, paths: Iterable[str]) -> list[Saved]:
        """Read objects that share a number. If one run accepted a fork, only its branch counts."""
        found = [self.read(path) for path in paths]
        found.sort(key=lambda each: (each.forks, each.checkpoint.size, each.acceptances))
        return [each for each in found if each.forks == found[-1].forks]

    def check_count(self, ledger: str, count: int, remembered: int) -> None:
        """Raise PlaceDamaged if the `count` of saved checkpoints has dropped since this machine last saw it.

        Get `remembered` from `remembered_count` before listing the checkpoints: other runs may add more.
        """
        if count < remembered:
            raise PlaceDamaged(
                self,
                f"it had object {remembered - 1} of {ledger!r}, which is gone, so a rollback of the ledger "
                "would pass unnoticed. Look for delete markers, an older copy or a missing mount. If you "
                f"have emptied the place on purpose, delete {self._count_file(ledger).path}",
            )
        self._remember_count(ledger, count)

    def remembered_count(self, ledger: str) -> int:
        """How many saved checkpoints the ledger should have, according to a counter on this machine.

        Checkpoints are numbered from 0, so this is the highest number seen, plus one.
        """
        return self._count_file(ledger).read()

    def _remember_count(self, ledger: str, count: int) -> None:
        if count > self.remembered_count(ledger):
            self._count_file(ledger).save(count)

    def _count_file(self, ledger: str) -> CountFile:
        location = str(self).rstrip("/") if self.path is None else os.path.realpath(self.path)
        return CountFile(f"{location}/{ledger}")

    def paths(self, ledger: str) -> Iterator[tuple[int, str]]:
        """The number and path of each of a ledger's objects, in order."""
        for objects in self._folders(_folder_of(ledger), reverse=False):
            yield from ((_number_of(path), path) for path in objects)

    def read(self, path: str) -> Saved:
        """Read the saved checkpoint at `path`, and check its name and signature. Raises PlaceDamaged."""
        with self.explaining("read"):
            if self.path is None:
                response = self._store.get(path)
                content = bytes(response.bytes()) if response.meta["size"] <= _OBJECT_SIZE_BYTES_MAX else b""
            else:
                with (self.path / path).open("rb") as file:
                    content = file.read(_OBJECT_SIZE_BYTES_MAX)
        content = content.replace(b"\r\n", b"\n")  # Git may have converted the line ends.
        try:
            saved = msgspec.json.decode(content, type=Saved)
            parse_checkpoint(saved.note, VerifierKey.parse(saved.verifier_key))
        except (ValueError, RecursionError, VerificationError) as error:
            raise PlaceDamaged(self, f"{path} is not a saved checkpoint ({error})") from error
        if not (path.startswith(_stem_of(saved.ledger, saved.number)) and path.endswith(_ending_of(content))):
            raise PlaceDamaged(self, f"the content of {path} does not match its name")
        return saved

    def add(self, saved: Saved) -> None:
        """Atomically write a checkpoint as a new file in the folder or object store."""
        if saved.number >= 100**_LEVELS:
            raise InputError(f"{self} has no number left for ledger {saved.ledger!r}: save to a new place")
        content = msgspec.json.format(msgspec.json.encode(saved)) + b"\n"
        path = f"{_stem_of(saved.ledger, saved.number)}-{secrets.token_hex(4)}-{_ending_of(content)}"
        self._write(path, content)
        self._remember_count(saved.ledger, saved.number + 1)

    def _write(self, path: str, content: bytes) -> None:
        with self.explaining("write to"):
            if self.path is None:
                self._store.put(path, content)
                return
            file = self.path / path
            file.parent.mkdir(parents=True, exist_ok=True)
            write_whole(file, content)
            for folder in file.parents[1 : _LEVELS + 1]:
                sync_directory(folder)

    def _folders(self, folder: str, *, reverse: bool) -> Iterator[list[str]]:
        """The paths of the objects in each innermost folder, which is listed only when it is needed."""
        names = sorted(self._names(folder), reverse=reverse)
        if folder.count("/") == _LEVELS - 1:
            yield [f"{folder}/{name}" for name in names if _OBJECT.fullmatch(name)]
            return
        for name in filter(_FOLDER.fullmatch, names):
            yield from self._folders(f"{folder}/{name}", reverse=reverse)

    def _names(self, folder: str) -> list[str]:
        with self.explaining("list"):
            if self.path is None:
                found = self._store.list_with_delimiter(folder or None)
                paths = [*found["common_prefixes"], *(each["path"] for each in found["objects"])]
                return [path.rpartition("/")[2] for path in paths]
            try:
                return os.listdir(self.path / folder)
            except (FileNotFoundError, NotADirectoryError):
                return []


def _folder_of(ledger: str) -> str:
    """A ledger's folder name, with capitals escaped for case-insensitive file systems: Cars -> !cars."""
    return re.sub("[A-Z]", lambda found: f"!{found[0].lower()}", ledger)


def _stem_of(ledger: str, number: int) -> str:
    return "/".join([_folder_of(ledger), *_FOLDER.findall(f"{number:0{2 * _LEVELS}}")])


def _ending_of(content: bytes) -> str:
    return f"{sha256(content).hexdigest()[:16]}.json"


def _number_of(path: str) -> int:
    return int("".join(part[:2] for part in path.split("/")[1:]))
