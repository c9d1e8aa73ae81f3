"""Digests kept by a journal's owner, from GetDigest or AWS's console."""

from __future__ import annotations

import binascii
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from amazon.ion.simple_types import IonPyDict

from stele.common.text import decode
from stele.qldb.errors import InvalidIon
from stele.qldb.export.errors import ExportUnreadable
from stele.qldb.export.limits import DIGEST_SIZE_BYTES_MAX, DIGESTS_MAX
from stele.qldb.export.location import ExportPlace
from stele.qldb.ion import IonValue, read_text

_HASH_SIZE_BYTES = 32


class KeptDigest(NamedTuple):
    """The hash over blocks 0 to `tip` of a journal, and the file with it."""

    strand: str
    tip: int
    digest: bytes
    file: str


class _File(NamedTuple):
    name: str
    pieces: Callable[[], Iterable[bytes]]


def read_digests(places: Iterable[str]) -> list[KeptDigest]:
    """Read saved QLDB digests, sorted by the last block that each covers. Raises ExportUnreadable.

    A place is a file or a directory, or the URL of an object or a folder, such as s3://bucket/digests.
    """
    files: list[_File] = []
    try:
        for place in places:
            found = _stored(place) if "://" in place else _local(Path(place))
            if not found:
                raise ExportUnreadable(f"{place} has no files: give a digest, or the directory with digests")
            files += found
        if len(files) > DIGESTS_MAX:
            raise ExportUnreadable(f"{len(files)} digests, and at most {DIGESTS_MAX} are compared at once")
        return sorted([_read(file) for file in files], key=lambda each: each.tip)
    except OSError as error:
        raise ExportUnreadable(f"cannot read a digest: {error}") from error


def _local(path: Path) -> list[_File]:
    """A file, or the files of a directory."""
    paths = [path]
    if path.is_dir():
        paths = sorted(each for each in path.iterdir() if each.is_file() and _is_shown(each.name))
    return [_File(str(each), partial(_local_pieces, each)) for each in paths]


def _local_pieces(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield file.read(DIGEST_SIZE_BYTES_MAX + 1)


def _stored(url: str) -> list[_File]:
    """List the files directly under an object store URL, or else the single file that the URL names."""
    url = url.rstrip("/")
    folder = ExportPlace(url)
    objects = [
        each
        for each in folder.objects()
        if "/" not in each.path
        and _is_shown(each.name)
        and each.size_bytes  # S3 has empty markers of folders.
    ]
    if not objects and urlsplit(url).path:
        parent, _, name = url.rpartition("/")
        folder = ExportPlace(parent)
        found = folder.find(name)
        objects = [] if found is None else [found]
    return [_File(f"{folder.place}/{each.path}", partial(folder.read, each)) for each in objects]


def _is_shown(name: str) -> bool:
    """Whether a file is visible: its name does not start with a dot."""
    return not name.startswith(".")


def _read(file: _File) -> KeptDigest:
    data = b""
    for piece in file.pieces():
        data += piece
        if len(data) > DIGEST_SIZE_BYTES_MAX:
            break
    try:
        if len(data) > DIGEST_SIZE_BYTES_MAX:
            raise InvalidIon(f"more than {DIGEST_SIZE_BYTES_MAX} bytes")
        # JSON is valid Ion text. GetDigest capitalizes names, the console does not.
        members = {str(name).lower(): value for name, value in _struct(read_text(decode(data))).items()}
        address = members.get("digesttipaddress")
        if isinstance(address, IonPyDict) and "IonText" in address:
            address = address["IonText"]
        address = _struct(read_text(address) if isinstance(address, str) else address)
        digest = members.get("digest")
        if isinstance(digest, str):
            digest = binascii.a2b_base64(digest, strict_mode=True)
        strand, tip = address.get("strandId"), address.get("sequenceNo")
        if not isinstance(digest, bytes) or len(digest) != _HASH_SIZE_BYTES:
            raise InvalidIon(f"its digest does not have {_HASH_SIZE_BYTES} bytes")
        if not isinstance(strand, str) or not isinstance(tip, int) or tip < 0:
            raise InvalidIon("its digestTipAddress lacks strandId or sequenceNo")
    except (InvalidIon, ValueError) as error:
        raise ExportUnreadable(f"{file.name} is not a digest of a QLDB ledger: {error}") from error
    return KeptDigest(str(strand), int(tip), bytes(digest), file.name)


def _struct(value: IonValue) -> IonPyDict:
    if not isinstance(value, IonPyDict):
        raise InvalidIon("it lacks a struct")
    return value
