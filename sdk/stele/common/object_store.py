"""Object stores (S3, Google Cloud Storage, Azure) over slow and interrupted connections."""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import chain, product
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import obstore
from obstore.exceptions import BaseError, PermissionDeniedError
from obstore.store import AzureStore, GCSStore, ObjectStore, S3Store, from_url

from stele.common.store_settings import check_settings

if TYPE_CHECKING:
    from obstore import GetOptions, ObjectMeta, WritableFile
    from obstore.store import RetryConfig

_TIME_LIMITS = {"TIMEOUT": "365days", "READ_TIMEOUT": "5min"}
"""Time limits that override the library's default of 30 s per request, including its content.

A download may take any time, as long as data arrives. READ_TIMEOUT also limits the upload of a part,
because the answer comes after it.
"""

PATIENT_RETRIES: RetryConfig = {"max_retries": 1_000, "retry_timeout": timedelta(minutes=4)}
"""Retries for long work that one failed request would end. The library's ten retries take a few seconds.

Retries do not renew credentials, which may have only five minutes left.
"""

_PAUSE_S_MIN = 0.25
_PAUSE_S_MAX = 15.0

_PASSING = re.compile(
    r"status code: (408|429|500|502|503|504)\b|\bkind: (Connect|Request|Timeout|Interrupted)\b"
    r"|(<Code>|\(code: )(RequestTimeout|ConditionalRequestConflict|OperationAborted|SlowDown|InternalError)\b"
)
"""Matches the errors that pass: by the status, the kind of a broken connection, or S3's code."""

_PIECE_SIZE_BYTES = 1 << 20
_PART_SIZE_BYTES = 5 << 20
"""Large files are uploaded in parts of this size, the smallest that S3 accepts."""

_OBJECT_PARTS_MAX = 10_000

_PARTS_MAX = 4
"""The number of parts that are uploaded at the same time."""

_SERVICES = {S3Store: "AWS", AzureStore: "AZURE", GCSStore: "GOOGLE"}
"""The prefix of each store's environment variables."""

_environment_lock = threading.Lock()

_OWN_SERVER = "for your own S3 server, give s3://bucket/folder and set AWS_ENDPOINT_URL to its address"
_AUTHORITIES = "set SSL_CERT_FILE to a PEM file with the certificate of the server's authority"
_TLS_FAILURES = {
    r"InvalidCertificate\(\s*NotValidForName": (
        "the server's certificate is for another host: use a name from the certificate in the store's address"
    ),
    r"InvalidCertificate\(\s*(Expired|NotValidYet)": (
        "the server's certificate has expired or is not valid yet: renew it, or correct this machine's clock"
    ),
    r"CaUsedAsEndEntity": "the server's certificate is an authority's: give the server one with CA:FALSE",
    r"InvalidCertificate": f"the server's certificate is not trusted: {_AUTHORITIES}",
    r"No CA certificates": f"no certificate of an authority was found: {_AUTHORITIES}",
    r"InvalidContentType": "the server does not speak TLS: enable TLS there, or use http:// in its address",
}
"""Maps patterns in the details of an error to their explanations. The first match counts."""


class Failure(NamedTuple):
    """What an error of a store says, on one line."""

    text: str
    is_unreachable: bool


def open_store(url: str, *, limit_s: int | None = None, **options: Any) -> ObjectStore:
    """The store at a URL such as s3://bucket/folder, with its options. Raises BaseError and ValueError.

    `limit_s` shortens the wait for a response, unless the user has set READ_TIMEOUT.
    """
    if "#" in url or "?" in url:  # obstore would ignore the rest, and use another folder.
        raise ValueError("a store's URL has no query or fragment: write ? as %3F, # as %23, and % as %25")
    if url.lstrip().lower().startswith("http:"):  # obstore would try WebDAV, and refuse it without TLS.
        raise ValueError(f"an http:// URL does not name a bucket: {_OWN_SERVER}")
    if re.search("://[^/]*`", url):  # obstore would panic.
        raise ValueError("the URL has a backtick in its bucket: give s3://bucket/folder")
    # The parameter `client_options` would replace all options in the environment, such as AWS_ALLOW_HTTP.
    for service, (name, value) in product(_SERVICES.values(), _TIME_LIMITS.items()):
        os.environ.setdefault(f"{service}_{name}", value)
    if os.environ.get("AWS_CHECKSUM_ALGORITHM") in ("", "none"):  # obstore refuses both.
        del os.environ["AWS_CHECKSUM_ALGORITHM"]
        os.environ["STELE_S3_CHECKSUMS"] = "never"  # For later stores, also of child processes.
    if os.environ.get("STELE_S3_CHECKSUMS") != "never":
        os.environ.setdefault("AWS_CHECKSUM_ALGORITHM", "sha256")  # Object Lock refuses uploads without one.
    with _environment_lock:
        default, names = _TIME_LIMITS["READ_TIMEOUT"], [f"{each}_READ_TIMEOUT" for each in _SERVICES.values()]
        shortened = [each for each in names if limit_s and os.environ[each] == default]
        os.environ.update(dict.fromkeys(shortened, f"{limit_s}s"))
        try:
            store: ObjectStore = from_url(url, **options)
        finally:
            os.environ.update(dict.fromkeys(shortened, default))
    if type(store) in _SERVICES:
        check_settings(_SERVICES[type(store)])
    return store


def check_reachable(store: ObjectStore, path: str) -> None:
    """Fail at once on a wrong address, which PATIENT_RETRIES would take for an outage."""
    try:
        store.head(path)
    except (BaseError, OSError) as error:
        if explain(error).is_unreachable:
            raise


def is_passing(error: BaseException | None) -> bool:
    """Whether an error is temporary, so that a retry of the same request may succeed."""
    return _PASSING.search(str(error)) is not None


def pauses_s() -> Iterator[float]:
    """The pauses after passing errors. From the first on, they last as long as PATIENT_RETRIES."""
    pause_s, end_s = _PAUSE_S_MIN, time.monotonic() + PATIENT_RETRIES["retry_timeout"].total_seconds()
    while time.monotonic() < end_s:
        yield pause_s
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


def patiently(write: Callable[[], object]) -> None:
    """Repeat a write after passing errors. Raises BaseError and OSError.

    PATIENT_RETRIES suffice only for reads: obstore repeats neither a stalled upload (400 RequestTimeout), nor
    a conflict (409), nor a conditional write without a response.
    """
    pauses = pauses_s()
    while True:
        try:
            write()
            return
        except (BaseError, OSError) as error:
            if not is_passing(error) or (pause_s := next(pauses, None)) is None:
                raise
        time.sleep(pause_s)


def list_objects(store: ObjectStore, folder: str, after: str = "") -> Iterator[ObjectMeta]:
    """The objects below a folder whose paths sort after `after`. Raises BaseError and OSError.

    Some S3 servers truncate a listing without a continuation token, which obstore takes for its end.
    """
    while True:
        last = after
        pages = obstore.list(store, folder, offset=after) if after else obstore.list(store, folder)
        for each in chain.from_iterable(pages):
            if each["path"] > after:
                last = max(last, each["path"])
                yield each
        if last == after or not isinstance(store, S3Store):
            return
        after = last


def list_names(store: ObjectStore, folder: str) -> set[str]:
    """The names of the objects and folders directly in a folder. Raises BaseError and OSError."""
    found = obstore.list_with_delimiter(store, folder)
    folders, objects = found["common_prefixes"], [each["path"] for each in found["objects"]]
    # "0" is the character after "/", so it sorts after all that a folder contains.
    if isinstance(store, S3Store) and (ends := [*objects, *(f"{each}0" for each in folders)]):
        objects += [each["path"] for each in list_objects(store, folder, max(ends))]
    return {each.removeprefix(f"{folder}/").partition("/")[0] for each in (*folders, *objects)}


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


@contextmanager
def open_writer(store: ObjectStore, path: str) -> Iterator[WritableFile]:
    """A new object. Its methods block, and raise BaseError and OSError."""
    writer = obstore.open_writer(store, path, buffer_size=_PART_SIZE_BYTES, max_concurrency=_PARTS_MAX)
    try:
        yield writer
    except BaseException as error:
        with suppress(BaseError, OSError):  # Aborting the upload needs a permission of its own.
            writer.__exit__(type(error), error, error.__traceback__)
        raise
    writer.close()


def upload(store: ObjectStore, path: str, file: Path) -> None:
    """Store a file whole, or not at all. Raises BaseError and OSError."""
    part_size_bytes = max(_PART_SIZE_BYTES, file.stat().st_size // _OBJECT_PARTS_MAX + 1)
    patiently(lambda: obstore.put(store, path, file, chunk_size=part_size_bytes, max_concurrency=_PARTS_MAX))


def is_versioned(store: ObjectStore, path: str) -> bool:
    """Whether an object exists and was written under versioning. Raises BaseError and OSError.

    The bucket keeps such an object after its deletion, also while versioning is suspended. Google Cloud
    Storage gives every object a generation, so the result there is False.
    """
    try:
        return not isinstance(store, GCSStore) and obstore.head(store, path)["version"] is not None
    except FileNotFoundError:
        return False


def is_kept_deleted(store: ObjectStore, path: str) -> bool:
    """Whether S3 keeps an object from before its versioning began, although the object was deleted.

    Only the deletion shows that. Raises BaseError and OSError.
    """
    if not isinstance(store, S3Store):
        return False
    with suppress(FileNotFoundError):
        obstore.head(store, path)
        return False
    with suppress(FileNotFoundError):
        obstore.get(store, path, options={"version": "null", "head": True})
        return True
    return False


def versioning_warning(bucket: str, deleted: str) -> str:
    """The warning that a bucket keeps the `deleted` objects."""
    return (
        f"{bucket} has versioning enabled or suspended, so erased contents can stay readable in {deleted}. "
        "Add a lifecycle rule that deletes noncurrent versions"
    )


def is_archived(error: Exception) -> bool:
    """Whether an object cannot be read until it is retrieved from an archive tier."""
    return re.search("InvalidObjectState|BlobArchived|BlobBeingRehydrated", str(error)) is not None


def is_denied(error: BaseException | None) -> bool:
    """Whether the credentials lack a permission. obstore has no type of error for that in a listing."""
    return isinstance(error, PermissionDeniedError | PermissionError) or "403 Forbidden" in str(error)


def is_unsupported(error: Exception) -> bool:
    """Whether the store, or its configuration, lacks a feature that a request needs."""
    return isinstance(error, NotImplementedError) or "501 Not Implemented" in str(error)


def explain(error: Exception) -> Failure:
    """What to print for an error of a store. obstore appends a dump of its data structures."""
    if is_archived(error):
        return Failure("the object is archived: retrieve it from the archive tier", is_unreachable=False)
    summary, _, details = str(error).partition("\n\nDebug source:")
    summary = re.sub(r"<\?xml .*<Message>(.*?)</Message>.*", r"\1", summary, flags=re.DOTALL)
    text = re.sub(r"://[^/\s]*@", "://", " ".join(summary.split()))  # An endpoint may contain a password.
    if "BadScheme" in details:
        service = "AZURE" if "MicrosoftAzure" in details else "GOOGLE" if '"GCS"' in details else "AWS"
        return Failure(
            f"{text}: set {service}_ALLOW_HTTP=true for an address with http://", is_unreachable=False
        )
    is_unreachable = re.search(r"\bkind: (Connect|Timeout)\b", details) is not None
    for pattern, explanation in _TLS_FAILURES.items():
        if re.search(pattern, details):
            return Failure(f"{text}: {explanation}", is_unreachable)
    if not is_unreachable:
        is_webdav = "PROPFIND" in text
        return Failure(f"{text}: this URL is taken for WebDAV; {_OWN_SERVER}" if is_webdav else text, False)
    causes = re.findall(r'\b(?:message|error): "([^"\\]+)"', details)  # The last is the operating system's.
    return Failure(": ".join([text, *causes[-1:]]), is_unreachable=True)
