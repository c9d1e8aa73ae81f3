"""Tell local paths from URLs. The file system would take s3://bucket for a folder named `s3:`."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from pathlib import PurePath

from stele.common.errors import UsageError

_URL = re.compile(r"\s*([A-Za-z][\w+.-]+:(?:[A-Za-z][\w+.-]*:)*)[/\\]")
"""Matches a URL, also after Path has folded its slashes. A single letter is a drive of Windows."""

_SCHEME = re.compile(r"(?i)\s*(s3a?|gs|az|azure|adl|abfss?|https?|file):")

_ADDRESS = r"\s*(?:[\w.-]+|\[[\dA-Fa-f:.]+\]):(?:[6-9]\d|\d{3,5})/?\s*"
"""A host and a port. Two digits below 60 are the end of a time of day, as in `run-12:30`."""

_ADDRESSES = re.compile(f"{_ADDRESS}(?:,{_ADDRESS})*")

Refusal = Callable[[str], Exception]


def local_path(
    path: str | os.PathLike[str], error: Refusal = UsageError, advice: str = "give a local path"
) -> str:
    """Return the path of a local file or folder. Raises `error` if it is a URL."""
    text = os.fsdecode(path)
    if url := _URL.match(text):
        # The rest of a URL may contain a password.
        refusal = f"{url[1]}//… is a URL, not a local file or folder: {advice}"
        return _existing(text, error(refusal))
    # Path would drop the ./ of ./s3:/bucket.
    return os.path.abspath(text) if _URL.match(str(PurePath(text))) else text


def ledger_folder(path: str, error: Refusal, advice: str) -> str:
    """As `local_path`, but also refuses a new folder whose name a client would take for its endpoints."""
    if _ADDRESSES.fullmatch(path):
        return _existing(path, error(f"{path} looks like an address: {advice}"))
    return local_path(path, error, advice)


def path_unless_url(place: str | os.PathLike[str], error: Refusal = UsageError) -> str | None:
    """For a place that may be a URL: return its local path, or None if it is a URL.

    Raises `error` for a mistyped URL.
    """
    text = os.fsdecode(place)
    if "://" in text and not os.path.splitdrive(text)[0]:
        return None
    if _URL.match(text) or _SCHEME.match(text):
        refusal = f"{text} is not a valid URL: write :// after the scheme, or ./ before a folder"
        return _existing(text, error(refusal))
    return local_path(text, error)


def _existing(text: str, refusal: Exception) -> str:
    """The absolute path of a doubtful name that an existing file or folder decides, as in `logs:/new`."""
    is_url = "://" in text or (_URL.match(text) and _SCHEME.match(text))
    if is_url or not os.path.exists(PurePath(text).parts[0]):
        raise refusal
    return os.path.abspath(text)
