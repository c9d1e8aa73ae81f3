"""Checks a folder before its node starts, and creates the keys of a new one."""

from __future__ import annotations

import logging
import os
import shlex
import subprocess
from pathlib import Path

import msgspec

from node.trust.keys.signing_keys import create_log_key
from stele.common.drafts import is_draft
from stele.common.files import sync_directory, write_private
from stele.local import new_cluster_name
from stele.local.folder import IDENTITY, KEYS, Identity, read_identity
from stele.local.remembered import RememberedFolder
from stele.wire.errors import FolderUnusable
from storage.conversion.format_upgrade import ONE_WAY_FORMATS, format_of
from storage.database import directory

HERE = Path()
LOG_KEY = KEYS / "log-key.pem"
COSIGNER_KEY = KEYS / "cosigner-key.pem"

_UNFINISHED = Path(".creating.json")
"""Holds the folder's identity until the store is complete. No write is acknowledged while it exists."""

_HARMLESS = (_UNFINISHED.name, ".DS_Store", ".gitignore", ".gitkeep", ".keep", "lost+found")
"""What a new folder may already contain."""

_MOUNTS = Path("/proc/self/mountinfo")
_NETWORK_TYPES = frozenset(
    "9p afs beegfs ceph cifs drvfs fakeowner fuse gpfs lustre nfs nfs4 smb3 smbfs vboxsf virtiofs".split()  # noqa: SIM905
)
"""File systems whose locks or syncs may not reach other machines. FUSE serves sshfs and object stores."""


def prepare(folder: int, new_ledger: str, convert: bool) -> Identity:
    """Check a local ledger's folder, initialize it if it is new, and return its identity.

    Raises FolderUnusable, StorageError and OSError.
    """
    if _is_on_network():
        raise FolderUnusable(
            "it is on a network or shared file system, whose locks and syncs are unreliable; use a local disk"
        )
    if not os.access(HERE, os.W_OK, effective_ids=True):
        raise FolderUnusable("it is read-only, and even a read needs to write there; open a writable copy")
    identity = read_identity(folder)
    if identity is None:
        identity = read_identity(folder, _UNFINISHED) or _begin(new_ledger)
        KEYS.mkdir(exist_ok=True)
        _hide_from_git(KEYS)  # Copies of the keys then have that file, too.
        if not LOG_KEY.exists():
            create_log_key(LOG_KEY)
    elif not (directory.holds_database(HERE) and Path(directory.STORE, "CURRENT").exists()):
        raise FolderUnusable(
            f"its database, {directory.STORE}/, is missing or incomplete; put it back, or restore a backup"
        )
    elif not convert and format_of(Path(directory.STORE)) in ONE_WAY_FORMATS:
        raise FolderUnusable(
            "an earlier release wrote it, and could not open it after a conversion. Use that release, or "
            "copy the folder and then call stele.open(folder, convert=True) once"
        )
    _hide_from_git(HERE)
    return identity


def make_private() -> None:
    """Restrict the key files and their folders to the owner, if other users have access to a key.

    git, zip and Kubernetes' fsGroup can loosen these permissions. Raises FolderUnusable and OSError.
    """
    if not any(each.stat().st_mode & 0o077 for each in (LOG_KEY, COSIGNER_KEY)):
        return
    try:
        for each in (LOG_KEY, COSIGNER_KEY, KEYS, HERE):
            each.chmod(each.stat().st_mode & 0o700)
    except OSError as error:
        raise FolderUnusable(
            f"its keys are not private ({error}); as their owner, "
            f"run chmod -R go-rwx {shlex.quote(os.getcwd())}"
        ) from error
    logging.getLogger(__name__).warning("the modes in %s/ allowed other users; they are private now", KEYS)


def _hide_from_git(folder: Path) -> None:
    """Add `*` to the folder's .gitignore. Git would publish the keys, and replace open files."""
    with (folder / ".gitignore").open("a+b") as ignored:
        ignored.seek(0)
        if b"*" not in ignored.read().splitlines():
            ignored.write(b"\n*\n")


def finish(identity: Identity, policy: str) -> None:
    """Mark a local ledger's new folder as initialized, by durably writing its identity file."""
    write_private(_UNFINISHED, msgspec.json.encode(msgspec.structs.replace(identity, policy=policy)))
    _UNFINISHED.rename(IDENTITY)
    for each in (KEYS, HERE, HERE / os.pardir):
        sync_directory(each)


def _begin(new_ledger: str) -> Identity:
    if directory.holds_database(HERE) or not new_ledger:
        raise FolderUnusable(f"{IDENTITY} is missing; add your copy of {KEYS}/ to the folder")
    if found := sorted(each for each in os.listdir() if not (each.startswith(_HARMLESS) or is_draft(each))):
        raise FolderUnusable(f"it has other files, such as {found[0]}; name a new or empty folder")
    RememberedFolder(os.getcwd()).check_new()
    HERE.chmod(0o700)
    identity = Identity(new_cluster_name(), new_ledger)
    write_private(_UNFINISHED, msgspec.json.encode(identity))
    return identity


def _is_on_network() -> bool:
    if not _MOUNTS.exists():
        listed = subprocess.run(["/bin/df", "-l", os.curdir], capture_output=True, check=False)  # noqa: S603
        return len(listed.stdout.splitlines()) < 2
    device = HERE.stat().st_dev
    for line in _MOUNTS.read_text(errors="replace").splitlines():
        if line.split()[2] == f"{os.major(device)}:{os.minor(device)}":
            kind = line.partition(" - ")[2].split()[0]
            return kind.partition(".")[0] in _NETWORK_TYPES and kind != "fuse.fuse-overlayfs"
    return False
