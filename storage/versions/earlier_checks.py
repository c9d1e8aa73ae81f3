"""The folders in which releases up to 0.7.0 checked a table of a backup or snapshot.

An interrupted check left its folder behind. It links the table, which can hold contents that were erased
since, so a start deletes it. The names here are those that these releases used.
"""

from __future__ import annotations

import logging
import os
import re
import shutil
from pathlib import Path

from stele.common.files import sync_directory

_FOLDER = "tmp" + "[a-z0-9_]" * 8
_FILE = re.compile(
    r"\d{6,}\.(sst|blob|dbtmp)|(MANIFEST|OPTIONS)-\d+(\.dbtmp)?|CURRENT|IDENTITY|LOCK"
    r"|LOG(\.old\.\d+)?|rocksdict-config\.json"
)
"""The files of a check. Unlike a database, it has no write-ahead log and no tag."""


def is_earlier_check(folder: Path) -> bool:
    """Whether a folder is only an earlier release's check of a table. An operator's may have such a name."""
    if not folder.match(_FOLDER) or folder.is_symlink() or not folder.is_dir():
        return False
    if not os.access(folder, os.R_OK | os.W_OK | os.X_OK):
        return False
    # RocksDB's repair moves files into lost/.
    files = [each for each in folder.rglob("*") if each != folder / "lost"]
    tables = [each for each in files if each.suffix == ".sst"]
    return len(tables) <= 1 and all(_FILE.fullmatch(each.name) for each in files)


def found_checks(data_dir: Path) -> list[Path]:
    """The folders in found-…/ that may be checks, which releases 0.6.0 and 0.7.0 took for an operator's."""
    return [each for name in ("checkpoint", "backup") for each in data_dir.glob(f"found-{name}-*/{_FOLDER}")]


def remove_found_checks(data_dir: Path) -> None:
    """Delete those of `found_checks` that are checks. Raises OSError."""
    for folder in filter(is_earlier_check, found_checks(data_dir)):
        shutil.rmtree(folder)
        sync_directory(folder.parent)  # Erasures may now be reported as complete.
        logging.getLogger(__name__).info(
            "deleted %s, which an interrupted backup or snapshot had left", folder
        )
        if not folder.parent.is_symlink() and not any(folder.parent.iterdir()):
            folder.parent.rmdir()
