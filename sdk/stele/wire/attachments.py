"""Responses about the files of a document."""

from __future__ import annotations

from datetime import datetime

from stele.format.attachment import Manifest
from stele.wire.members import Count, Hash, Hex32, Omitted, ReadSeq, Response, Time


class Attachment(Response, frozen=True):
    """A file of a document. It was committed with `version` of the document, in block `seq`.

    `superseded`: a later file has or had the same name, or the key was created again since. `uncertain`:
    the file counts as superseded only because a later file, now erased, may have had the same name.
    """

    id: Hex32
    name: str
    media_type: str
    size_bytes: Count
    sha256: Hash
    version: Count
    seq: Count
    at: Time
    superseded: Omitted[bool] = False
    uncertain: Omitted[bool] = False

    @classmethod
    def of(cls, file_id: str, file: Manifest, version: int, seq: int, at: datetime) -> Attachment:
        return cls(file_id, file.name, file.media_type, file.size_bytes, file.sha256, version, seq, at)


class Attachments(Response, frozen=True):
    """The files of a document, sorted by name. Files with the same name are listed newest first.

    `erasure` is the newest block that erased a version of the document that had files. The erased files are
    not listed, because their names were erased too.
    """

    attachments: list[Attachment]
    read_seq: ReadSeq
    erasure: Omitted[Count | None] = None


class Attached(Response, frozen=True):
    """A committed revision of a document, with its new files in the order of the request."""

    table: str
    key: str
    version: Count
    seq: Count
    tx: Hex32
    at: Time
    attachments: list[Attachment]


class Upload(Response, frozen=True):
    """An unfinished upload. `missing` are the numbers of the chunks that it lacks, from 0.

    It is erased unless it is committed before `expires`.
    """

    id: Hex32
    chunk_size_bytes: Count
    missing: list[Count]
    expires: Time
