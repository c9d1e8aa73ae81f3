"""Tell local paths from URLs. The file system would take s3://bucket for a folder named `s3:`."""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Callable
from functools import lru_cache
from pathlib import PurePath

from stele.common.errors import UsageError

_logger = logging.getLogger("stele")

_URL = re.compile(r"\s*([A-Za-z][\w+.-]+:(?:[A-Za-z][\w+.-]*:)*)[/\\]")
"""Matches a URL, also after Path has folded its slashes. A single letter is a drive of Windows."""

_SCHEME = re.compile(r"(?i)\s*(s3a?|gs|az|azure|adl|abfss?|https?|file):")

_ADDRESS = r"\s*(?:[\w.-]+|\[[\dA-Fa-f:.]+\]):(?:[6-9]\d|\d{3,5})/?\s*"
"""A host and a port. Two digits below 60 are the end of a time of day, as in `run-12:30`."""

_ADDRESSES = re.compile(f"{_ADDRESS}(?:,{_ADDRESS})*")

BACKUP_SCHEMES = ("s3:", "gs:", "az:", "http:", "https:")

Refusal = Callable[[str], Exception]


def local_path(
    path: str | os.PathLike[str], error: Refusal = UsageError, advice: str = "give a local path"
) -> str:
    """Return the path of a local file or folder. Raises `error` if it is a URL.

    A file or folder that already has such a name is accepted, with a warning in the log. Its path is returned
    as an absolute path, so a later check accepts it.
    """
    text = os.fsdecode(path)
    if url := _URL.match(text):
        # The rest of a URL may contain a password.
        refusal = f"{url[1]}//… is a URL, not a local file or folder: {advice}"
        return _existing(text, error(refusal))
    # Path would drop the ./ of ./s3:/bucket.
    return os.path.abspath(text) if _URL.match(str(PurePath(text))) else text


def ledger_folder(path: str, error: Refusal, advice: str) -> str:
    """As `local_path`. A name that a client would take for its endpoints gets a warning in the log."""
    return _warned_of(path) if _ADDRESSES.fullmatch(path) else local_path(path, error, advice)


def path_unless_url(
    place: str | os.PathLike[str], error: Refusal = UsageError, schemes: tuple[str, ...] | None = None
) -> str | None:
    """For a place that may be a URL: return its local path, or None if it is a URL.

    Raises `error` for a mistyped URL, unless a file or folder has that name. If `schemes` are given, a name
    such as `azure:daily` with another scheme is a local path, with a warning in the log.
    """
    text = os.fsdecode(place)
    if "://" in text and not os.path.splitdrive(text)[0]:
        return None
    if _URL.match(text) or (_SCHEME.match(text) if schemes is None else text.startswith(schemes)):
        refusal = f"{text} is not a valid URL: write :// after the scheme, or ./ before a folder"
        return _existing(text, error(refusal))
    return _warned_of(text) if _SCHEME.match(text) else local_path(text, error)


def _existing(text: str, refusal: Exception) -> str:
    # Without two slashes, the text may name a new file in a folder such as `logs:`.
    if not os.path.exists(text if "://" in text else PurePath(text).parts[0]):
        raise refusal
    return _warned_of(text)


def _warned_of(text: str) -> str:
    path = os.path.abspath(text)
    _warn_once(path)
    return path


@lru_cache(maxsize=64)
def _warn_once(path: str) -> None:
    _logger.warning(
        "warning: a path looks like a URL, but names the local %s, and nothing is stored at the URL. "
        "Move it, or give its absolute path",
        path,
    )
