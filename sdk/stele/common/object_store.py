"""Object stores (S3, Google Cloud Storage, Azure) over slow and interrupted connections."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import obstore
from obstore.exceptions import BaseError
from obstore.store import ObjectStore, from_url

if TYPE_CHECKING:
    from obstore import GetOptions, WritableFile

_TIME_LIMITS = {"TIMEOUT": "365days", "READ_TIMEOUT": "5min"}
"""Time limits that override the library's default of 30 s per request, including its content.

A download may take any time, as long as data arrives. READ_TIMEOUT also limits the upload of a part,
because the answer comes after it.
"""

_PIECE_SIZE_BYTES = 1 << 20
_PART_SIZE_BYTES = 5 << 20
"""Large files are uploaded in parts of this size, the smallest that S3 accepts."""

_OBJECT_PARTS_MAX = 10_000

_PARTS_MAX = 4
"""The number of parts that are uploaded at the same time."""


class Failure(NamedTuple):
    """What an error of a store says, on one line."""

    text: str
    is_unreachable: bool


def open_store(url: str, **options: Any) -> ObjectStore:
    """The store at a URL such as s3://bucket/folder, with its options. Raises BaseError and ValueError."""
    if "#" in url or "?" in url:  # obstore would ignore the rest, and use another folder.
        raise ValueError("a store's URL has no query or fragment: write ? as %3F, # as %23, and % as %25")
    # The parameter `client_options` would replace all options in the environment, such as AWS_ALLOW_HTTP.
    for service, (name, value) in product(("AWS", "AZURE", "GOOGLE"), _TIME_LIMITS.items()):
        os.environ.setdefault(f"{service}_{name}", value)
    if os.environ.get("AWS_CHECKSUM_ALGORITHM") in ("", "none"):  # obstore refuses both.
        del os.environ["AWS_CHECKSUM_ALGORITHM"]
        os.environ["STELE_S3_CHECKSUMS"] = "never"  # For later stores, also of child processes.
    if os.environ.get("STELE_S3_CHECKSUMS") != "never":
        os.environ.setdefault("AWS_CHECKSUM_ALGORITHM", "sha256")  # Object Lock refuses uploads without one.
    store: ObjectStore = from_url(url, **options)
    return store


def read_pieces(store: ObjectStore, path: str, size_bytes: int) -> Iterator[bytes]:
    """The content of an object. Raises BaseError and OSError.

    After a failure, continue from there, as long as each attempt receives data.
    """
    done = 0
    while True:
        before = done
        options: GetOptions = {"range": {"offset": done}} if done else {}
        try:
            for piece in obstore.get(store, path, options=options).stream(min_chunk_size=_PIECE_SIZE_BYTES):
                done += len(piece)
                yield bytes(piece)
            return
        except (BaseError, OSError):
            if not before < done < size_bytes:
                raise


def open_writer(store: ObjectStore, path: str) -> WritableFile:
    """A new object. Its methods block, and raise BaseError and OSError."""
    return obstore.open_writer(store, path, buffer_size=_PART_SIZE_BYTES, max_concurrency=_PARTS_MAX)


def upload(store: ObjectStore, path: str, file: Path) -> None:
    """Store a file whole, or not at all. Raises BaseError and OSError."""
    part_size_bytes = max(_PART_SIZE_BYTES, file.stat().st_size // _OBJECT_PARTS_MAX + 1)
    obstore.put(store, path, file, chunk_size=part_size_bytes, max_concurrency=_PARTS_MAX)


def is_archived(error: Exception) -> bool:
    """Whether an object cannot be read until it is retrieved from an archive tier."""
    return re.search("InvalidObjectState|BlobArchived|BlobBeingRehydrated", str(error)) is not None


def is_unsupported(error: Exception) -> bool:
    """Whether the store, or its configuration, lacks a feature that a request needs."""
    return isinstance(error, NotImplementedError) or "501 Not Implemented" in str(error)


def explain(error: Exception) -> Failure:
    """What to print for an error of a store. obstore appends a dump of its data structures."""
    if is_archived(error):
        return Failure("the object is archived: retrieve it from the archive tier", is_unreachable=False)
    summary, _, details = str(error).partition("\n\nDebug source:")
    summary = re.sub(r"<\?xml .*<Message>(.*?)</Message>.*", r"\1", summary, flags=re.DOTALL)
    text = " ".join(summary.split())
    if "BadScheme" in details:
        service = "AZURE" if "MicrosoftAzure" in details else "GOOGLE" if '"GCS"' in details else "AWS"
        return Failure(
            f"{text}: set {service}_ALLOW_HTTP=true for an address with http://", is_unreachable=False
        )
    if re.search(r"\bkind: (Connect|Timeout)\b", details) is None:
        return Failure(text, is_unreachable=False)
    causes = re.findall(r'\b(?:message|error): "([^"\\]+)"', details)  # The last is the operating system's.
    return Failure(": ".join([text, *causes[-1:]]), is_unreachable=True)
