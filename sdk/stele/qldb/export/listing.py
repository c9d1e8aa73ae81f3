"""Find the files with the blocks of a journal, in order.

An export of one time range consists of `EXPORT.started.manifest`, files `STRAND.FIRST-LAST.ion` with blocks,
and `EXPORT.STRAND.completed.manifest`, which names them. Several exports of one journal are joined.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from amazon.ion.core import Timestamp
from amazon.ion.simple_types import IonPyDict

from stele.format.wording import plural
from stele.qldb.errors import InvalidIon
from stele.qldb.export.errors import ExportUnreadable
from stele.qldb.export.location import ExportObject, ExportPlace
from stele.qldb.export.reading import read_values
from stele.qldb.ion import IonValue, read_text

_data_name = re.compile(r"([0-9A-Za-z]{22})\.([0-9]{1,18})-([0-9]{1,18})\.(?:ion|json)").fullmatch
_STARTED, _COMPLETED = ".started.manifest", ".completed.manifest"


class DataFile(NamedTuple):
    """A file with the blocks `first` to `last`, by sequenceNo."""

    item: ExportObject
    first: int
    last: int

    @property
    def is_json(self) -> bool:
        return self.item.name.endswith(".json")


class Listing(NamedTuple):
    """The files of an exported QLDB journal.

    `strand` is the journal's id, and `notes` has messages about missing or extra files. `copies` are files
    that only duplicate blocks of `files`. `missing` are absent files that a manifest names, with blocks
    before or after those of `files`. `has_end` means that a manifest confirms which file is the last.
    `unfinished` lists each "started" manifest that has no matching "completed" manifest.
    """

    strand: str
    ledger: str | None
    files: list[DataFile]
    copies: list[DataFile]
    missing: list[str]
    has_end: bool
    unfinished: list[str]
    notes: list[str]

    @property
    def size_bytes(self) -> int:
        return sum(each.item.size_bytes for each in self.files)


def list_export(place: ExportPlace) -> Listing:
    """The files to read, in order and without gaps. Raises ExportUnreadable."""
    objects = place.objects()
    strands: dict[str, list[DataFile]] = {}
    for item in objects:
        if found := _data_name(item.name):
            strands.setdefault(found[1], []).append(DataFile(item, int(found[2]), int(found[3])))
    if not strands:
        raise ExportUnreadable(
            f"{place.place} holds no blocks of an export: their files are named STRAND.FIRST-LAST.ion"
        )
    if len(strands) > 1:
        places = sorted(files[0].item.path for files in strands.values())
        raise ExportUnreadable(
            f"{place.place} holds several journals: give the folder of one; there are {', '.join(places[:5])}"
        )
    ((strand, files),) = strands.items()
    notes: list[str] = []
    names = {each.item.name for each in files}
    ledger, named, unfinished = _read_manifests(place, objects, strand, names, notes)
    absent = sorted(name for name in named - names if _data_name(name))
    chosen = _in_order(files, absent)
    copies = sorted(set(files).difference(chosen))
    if copies:
        first = copies[0].item.path
        notes.append(f"skipped {plural(len(copies), 'file')} whose blocks are in other files: {first} …")
    if absent:
        notes.append(f"cannot find {plural(len(absent), 'file')} that a manifest names, such as {absent[0]}")
    missing = [name for name in absent if not _has_blocks_of(chosen, name)]
    has_end = any(_blocks(name)[1] == chosen[-1].last for name in named)
    return Listing(strand, ledger, chosen, copies, missing, has_end, unfinished, notes)


def _blocks(name: str) -> tuple[int, int]:
    """The first and last block of the file with this name; -1 for any other name."""
    found = _data_name(name)
    return (-1, -1) if found is None else (int(found[2]), int(found[3]))


def _has_blocks_of(files: list[DataFile], name: str) -> bool:
    """Whether `files`, which are consecutive, cover the block range stated in the file name `name`."""
    first, last = _blocks(name)
    return files[0].first <= first and last <= files[-1].last


def _read_manifests(
    place: ExportPlace, objects: list[ExportObject], strand: str, names: set[str], notes: list[str]
) -> tuple[str | None, set[str], list[str]]:
    """The ledger's name, the names of all files of completed exports, and the unfinished exports."""
    ledger = None
    named: set[str] = set()
    started: dict[str, tuple[ExportObject, IonPyDict]] = {}
    completed = {item.name.partition(".")[0] for item in objects if item.name.endswith(_COMPLETED)}
    for item in objects:
        if item.name.endswith(_STARTED):
            manifest = _manifest(place, item, "ledgerName", str)
            ledger = manifest["ledgerName"]
            started[item.name.removesuffix(_STARTED)] = item, manifest
        elif item.name.endswith(f".{strand}{_COMPLETED}"):
            keys = _manifest(place, item, "keys", list)["keys"]
            named |= {str(key).rpartition("/")[2] for key in keys}
    finished = [manifest for export, (_, manifest) in started.items() if export in completed]
    unfinished = []
    for export in sorted(started.keys() - completed):
        item, manifest = started[export]
        if not any(_covers(each, manifest) for each in finished):  # A failed export may have been repeated.
            unfinished.append(item.path)
            notes.append(f"{item.path}: export {export} was not completed, or its last manifest is not here")
    if not completed:
        notes.append("no completed manifest is here: it would name all files of the export")
    elif extra := sorted(names - named):
        notes.append(f"no manifest names {plural(len(extra), 'file')}, beginning with {extra[0]}")
    return ledger, named, unfinished


def _covers(finished: IonPyDict, failed: IonPyDict) -> bool:
    """Whether the time range in the manifest `finished` includes that in `failed`."""
    start, end = _times(finished)
    asked_start, asked_end = _times(failed)
    if None in (start, end, asked_start, asked_end):
        return False
    return bool(start <= asked_start and asked_end <= end)


def _times(manifest: IonPyDict) -> list[IonValue]:
    """Start and end of an export; None for a value that is not a time with an offset."""
    found = [manifest.get(name) for name in ("inclusiveStartTime", "exclusiveEndTime")]
    times = [read_text(each) if type(each) is str else each for each in found]  # A string in JSON.
    return [each if isinstance(each, Timestamp) and each.tzinfo is not None else None for each in times]


def _manifest(place: ExportPlace, item: ExportObject, name: str, kind: type) -> IonPyDict:
    """Read a manifest, requiring a field `name` of type `kind`. Raises ExportUnreadable."""
    try:
        values = read_values(place.read_whole(item))
    except InvalidIon as error:
        raise ExportUnreadable(f"{item.path}: {error}") from error
    if not values:
        raise ExportUnreadable(f"{item.path} is empty: copy it from the export again")
    found = values[0]
    if len(values) > 1 or not isinstance(found, IonPyDict) or not isinstance(found.get(name), kind):
        raise ExportUnreadable(f"{item.path} is not an export manifest: expected a struct with {name!r}")
    return found


def _in_order(files: Iterable[DataFile], absent: list[str]) -> list[DataFile]:
    """Choose the fewest files that cover all blocks, in order. Raises ExportUnreadable for a gap.

    JSON files lack Ion's types, so they are used only for blocks that no Ion file has.
    """
    ordered = sorted(files, key=lambda each: (each.first, each.item.path))
    chosen: list[DataFile] = []
    following, seen = ordered[0].first, 0
    furthest: dict[bool, DataFile] = {}  # Of JSON, and of the others.
    while True:
        while seen < len(ordered) and ordered[seen].first <= following:
            file = ordered[seen]
            if file.last < file.first:
                raise ExportUnreadable(f"{file.item.path}: a name with blocks {file.first} to {file.last}")
            if file.last > furthest.get(file.is_json, file._replace(last=-1)).last:
                furthest[file.is_json] = file
            seen += 1
        found = [each for _, each in sorted(furthest.items()) if each.last >= following]
        if found:
            chosen.append(found[0])
            following = found[0].last + 1
        elif seen == len(ordered):
            return chosen
        else:
            raise _gap(following, ordered[seen].first, absent)


def _gap(following: int, first: int, absent: list[str]) -> ExportUnreadable:
    lacking = [name for name in absent if _blocks(name)[0] < first and _blocks(name)[1] >= following]
    named = f", and a manifest names {', '.join(lacking[:3])}" if lacking else ""
    return ExportUnreadable(
        f"blocks {following} to {first - 1} are missing: no file has them{named}. Add the missing files. If "
        "they are lost, put the files before and after the gap into two folders, and import each into a "
        "ledger of its own, with --partial and --ledger"
    )
