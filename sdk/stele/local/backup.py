"""A backup of a local ledger's folder, with its keys."""

from __future__ import annotations

import json
import logging
import os
import subprocess
from pathlib import Path

from stele.common.child_process import module_command, module_environment
from stele.common.files import sync_directory, write_private
from stele.common.local_paths import path_unless_url
from stele.local.folder import KEYS
from stele.wire.errors import Invalid, SteleError

_RECIPIENTS = "STELE_BACKUP_RECIPIENTS"
_OF_A_CLUSTER = ("STELE_POLICY", "STELE_VERIFIER_KEY", "STELE_TOKEN", "STELE_CA_FILE", "STELE_CERTIFICATE")
"""Prefixes of the CLI's environment variables for connecting to a cluster. `stele.open` ignores them."""

_logger = logging.getLogger("stele.backup")


def back_up(folder: Path, place: str, *, with_keys: bool) -> str:
    """Store a backup in `place`, and return its id. Raises Invalid and SteleError."""
    path = path_unless_url(place, Invalid)
    if with_keys and (path is None or _RECIPIENTS in os.environ):
        raise Invalid(
            "signing keys are not stored at a URL or beside encrypted backups: pass keys=False, and keep a "
            f"copy of {folder / KEYS} in a safe place"
        )
    if path is not None and Path(path).resolve().is_relative_to(folder):
        raise Invalid(f"{place} is inside the ledger's folder: give a directory outside {folder}")
    try:
        keys = _missing_keys(folder / KEYS, place / KEYS) if with_keys else {}
        backup_id = _create(folder, place)
        if keys:
            (place / KEYS).mkdir(mode=0o700, exist_ok=True)
            for file, content in keys.items():
                write_private(file, content)
            sync_directory(Path(place))
    except OSError as error:
        raise SteleError(f"cannot back up {folder}: {error}") from error
    return backup_id


def _missing_keys(source: Path, destination: Path) -> dict[Path, bytes]:
    """Return the key files that `destination` lacks, as {path to write: content}.

    Existing files are never overwritten, because they may be the last copies of another ledger's keys.
    """
    wanted = {destination / each.name: each.read_bytes() for each in source.iterdir() if each.is_file()}
    for path, content in wanted.items():
        if path.exists() and not path.name.startswith(".") and path.read_bytes() != content:
            raise Invalid(f"{path} is damaged or belongs to another ledger: give another directory")
    return {path: content for path, content in wanted.items() if not path.exists()}


def _create(folder: Path, place: str) -> str:
    # The command has the rules for a place of backups. It changes the umask, so it needs its own process.
    done = subprocess.run(  # noqa: S603
        module_command("stele.cli", "backup", "create", "--local", str(folder), "-o", "json", "--", place),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        env={k: v for k, v in module_environment().items() if not k.startswith(_OF_A_CLUSTER)},
        check=False,
    )
    complaints = done.stderr.decode(errors="replace").strip()
    # The exit code is lost in a program that ignores SIGCHLD.
    if done.returncode or not done.stdout:
        raise SteleError(f"cannot back up {folder}: {complaints or f'exit code {done.returncode}'}")
    if complaints:
        _logger.warning("%s", complaints)
    return str(json.loads(done.stdout)["id"])
