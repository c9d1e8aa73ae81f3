"""The documents that store an attached file in the system table `_stele_attachments`.

    u.OWNER.ID          the upload: the same JSON fields as the manifest, and `principal`
    c.OWNER.ID.NUMBER   a chunk: {"data": base64}; NUMBER has four digits
    m.OWNER.ID          the manifest, which describes the file; its block first writes the owning document

OWNER is the number of the owning table, a dot, and the SHA-256 of the owning document's key. ID is random.
Keys outlast an erasure, so they tell nothing of the file but its number of chunks.

Erasing a manifest also erases the file's name. An older file of the same name must not become current
again, so the erasure records that older file's ID in its `reason`.
"""

from __future__ import annotations

import hashlib
import re
from typing import Final, NamedTuple

import msgspec

from stele.format.canonical import canonicalize
from stele.format.errors import InvalidName

FILE_SIZE_BYTES_MAX: Final = 1 << 30
CHUNK_SIZE_BYTES: Final = 512 << 10
"""Each chunk but the last has this size."""

FILE_NAME_SIZE_BYTES_MAX: Final = 255
MEDIA_TYPE_LENGTH_MAX: Final = 255
FILES_PER_COMMIT_MAX: Final = 100

MEDIA_TYPE_DEFAULT: Final = "application/octet-stream"
ID_PATTERN: Final = "[0-9a-f]{32}"
RECORDS_PREFIX: Final = "u."

_NAME_RULE = (
    f"1 to {FILE_NAME_SIZE_BYTES_MAX} bytes of UTF-8 without control characters, '/' or '\\', "
    "and not '.' or '..'"
)
_name_forbids = re.compile("[\x00-\x1f/\\\\\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]").search
_WORD = "[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]*"
_is_media_type = re.compile(f"{_WORD}/{_WORD}(; ?{_WORD}={_WORD})*").fullmatch
_part_of = re.compile(rf"[ucm]\.([0-9]+\.[0-9a-f]{{64}})\.({ID_PATTERN})(\.[0-9]{{4}})?").fullmatch
_MANIFEST_ENDED = "the file's document is erased; superseded file: "
_superseded_in = re.compile(f"{_MANIFEST_ENDED}(?:none|({ID_PATTERN}))").search


class _Chunk(msgspec.Struct):
    """A chunk's document. msgspec converts its bytes to base64 twice as fast as binascii."""

    data: bytes


_decode_chunk = msgspec.json.Decoder(_Chunk).decode


class Manifest(msgspec.Struct, frozen=True):
    """A file and its owner: the document `key` in the table with the id `table`."""

    name: str
    media_type: str
    size_bytes: int
    sha256: str
    table: str
    key: str

    @property
    def chunks(self) -> int:
        return -(-self.size_bytes // CHUNK_SIZE_BYTES)

    def chunk_size_bytes(self, number: int) -> int:
        return min(CHUNK_SIZE_BYTES, self.size_bytes - number * CHUNK_SIZE_BYTES)

    def payload(self) -> bytes:
        return canonicalize(msgspec.structs.asdict(self))


class UploadRecord(Manifest, frozen=True):
    """The file that `principal` has begun to upload."""

    principal: str

    @property
    def manifest(self) -> Manifest:
        return Manifest(*msgspec.structs.astuple(self)[:-1])


decode_manifest = msgspec.json.Decoder(Manifest).decode
decode_record = msgspec.json.Decoder(UploadRecord).decode


class FileKeys(NamedTuple):
    """The keys of an attachment's manifest, chunks and upload. `owner` identifies the owning document."""

    owner: str
    id: str

    @classmethod
    def of(cls, key: str) -> FileKeys | None:
        """Parse the owner and file id from an upload, chunk or manifest key; None for any other key."""
        found = _part_of(key)
        return None if found is None else cls(found[1], found[2])

    @property
    def record(self) -> str:
        return f"{RECORDS_PREFIX}{self.owner}.{self.id}"

    @property
    def manifest(self) -> str:
        return f"m.{self.owner}.{self.id}"

    @property
    def chunks_prefix(self) -> str:
        return f"c.{self.owner}.{self.id}."

    def chunk(self, number: int) -> str:
        return f"{self.chunks_prefix}{number:04}"

    @property
    def table_number(self) -> int:
        """The number of the table with the document that this file is attached to."""
        return int(self.owner.partition(".")[0])


def owner_part(table_number: int, key: str) -> str:
    """Encode the owning document for an attachment's keys: `TABLE_NUMBER.SHA256_OF_KEY`.

    The length is bounded, so every document can have files.
    """
    return f"{table_number}.{hashlib.sha256(key.encode()).hexdigest()}"


def manifest_reason(superseded_id: str | None) -> str:
    """Build the reason that is recorded when an attachment's manifest is erased.

    It names `superseded_id`, the newest earlier file with the same name, which must not become current again.
    """
    return _MANIFEST_ENDED + (superseded_id or "none")


def superseded_ids(reason: str) -> list[str] | None:
    """Extract the ids of superseded files from the reason of a manifest's erasure.

    Returns None unless `manifest_reason` made the reason.
    """
    found = _superseded_in(reason)
    return None if found is None else list(filter(None, found.groups()))


def chunk_payload(content: bytes) -> bytes:
    """The canonical document of a chunk."""
    return msgspec.json.encode(_Chunk(content))


def chunk_content(payload: bytes) -> bytes:
    """Decode the file bytes in the JSON document of an attachment's chunk."""
    return _decode_chunk(payload).data


def check_file_name(name: str) -> str:
    """Return `name` if it is a valid name of a file; raise InvalidName otherwise."""
    if bad := _name_forbids(name):
        raise InvalidName("name", _NAME_RULE, f"holds U+{ord(bad.group()):04X} at character {bad.start()}")
    if name.strip() in ("", ".", "..") or len(name.encode()) > FILE_NAME_SIZE_BYTES_MAX:
        raise InvalidName("name", _NAME_RULE, f"is {name[:40]!r} ({len(name.encode())} bytes)")
    return name


def check_media_type(media_type: str) -> str:
    """Return `media_type` if it is valid (RFC 6838, section 4.2); raise InvalidName otherwise."""
    if len(media_type) > MEDIA_TYPE_LENGTH_MAX or not _is_media_type(media_type):
        rule = f"a type such as application/pdf, of up to {MEDIA_TYPE_LENGTH_MAX} characters"
        raise InvalidName("media_type", rule, f"is {media_type[:40]!a}")
    return media_type
