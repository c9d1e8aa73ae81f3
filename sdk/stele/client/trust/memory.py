"""Memory of verification: newest checkpoints, and keys trusted on first use.

It lets a client detect a server that shows a shorter or different journal than before. The signed notes
themselves are kept, because two contradictory notes prove that the log misbehaved. Entries are keyed by
verifier key, so clusters with the same ledger names do not collide.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

import msgspec

from stele.client.errors import Invalid, MemoryDamaged
from stele.client.limits import (
    MEMORY_ENTRIES_MAX,
    MEMORY_LOCK_POLL_S,
    MEMORY_LOCK_TIMEOUT_S,
    MEMORY_SIZE_BYTES_MAX,
)
from stele.common.files import write_private
from stele.common.local_paths import local_path
from stele.common.state_directory import state_directory
from stele.common.system import lock_file, retry_in_use
from stele.common.text import decode
from stele.wire.journal import Departure

T = TypeVar("T")

_FILE = "checkpoints.json"


class Remembered(msgspec.Struct, frozen=True, omit_defaults=True):
    """The newest checkpoint of one journal, as a signed note, and its ledger's id.

    The id is empty until an answer has proved it. If the ledger has since left this checkpoint's cluster,
    `departure` has the journal's size and root at the move. Other clusters share the journal only that far.
    """

    note: str
    ledger_id: str
    departure: Departure | None = None


class CarriedPolicy(msgspec.Struct, frozen=True):
    """A trust policy updated to the cluster's present keys.

    `logs` are the public keys of all checkpoint-signing keys since the original policy. `size` and `root`
    (hex) identify the last applied checkpoint of the cluster's key history.
    """

    policy: str
    logs: list[str]
    size: int
    root: str


class _Contents(msgspec.Struct):
    format: int = 1
    pins: dict[str, str] = {}
    checkpoints: dict[str, Remembered] = {}
    policies: dict[str, CarriedPolicy] = {}


class CheckpointMemory(ABC):
    """Storage for checkpoints and pinned keys."""

    _reset_advice: str | None = None
    """Advice for error messages on how to clear this store, if `stele checkpoint forget` cannot clear it."""

    @abstractmethod
    def _read(self) -> _Contents: ...

    @abstractmethod
    def _change(self, change: Callable[[_Contents], bool]) -> bool:
        """Apply `change` and save the contents, unless it returns False. Returns its result."""

    def newest(self, verifier_key: str) -> Remembered | None:
        """The newest checkpoint accepted under this key."""
        return self._read().checkpoints.get(verifier_key)

    def inherited(self, verifier_key: str) -> Remembered | None:
        """Copy the newest checkpoint remembered under the log's earlier keys to `verifier_key`.

        Returns the checkpoint, or None if nothing was copied. Without the copy, a client would have no
        checkpoint to compare with after a key rotation.
        """

        if not _of_same_log(self._read(), verifier_key):
            return None

        def change(contents: _Contents) -> bool:
            found = [contents.checkpoints[key] for key in _of_same_log(contents, verifier_key)]
            if not found or verifier_key in contents.checkpoints:
                return False
            _put(contents.checkpoints, verifier_key, max(found, key=_size_of))
            return True

        return self.newest(verifier_key) if self._change(change) else None

    def log_keys(self, verifier_key: str) -> list[str]:
        """Return all known keys, across rotations, of the log that `verifier_key` belongs to."""
        return _log_keys(self._read(), verifier_key)

    def replace(self, verifier_key: str, expected: Remembered | None, new: Remembered) -> bool:
        """Compare and swap: remember `new` if `expected` is still remembered.

        Returns whether it was.
        """

        def change(contents: _Contents) -> bool:
            if contents.checkpoints.get(verifier_key) != expected:
                return False
            _put(contents.checkpoints, verifier_key, new)
            return True

        return self._change(change)

    def pinned_key(self, endpoints: Sequence[str], ledger: str) -> str | None:
        """The verifier key pinned on first use for a ledger at any of these endpoints."""
        pins = self._read().pins
        found = [pins[f"{each} {ledger}"] for each in endpoints if f"{each} {ledger}" in pins]
        return found[0] if found else None

    def pin(self, endpoints: Sequence[str], ledger: str, verifier_key: str) -> None:
        """Pin `verifier_key` for the ledger at these endpoints."""

        def change(contents: _Contents) -> bool:
            for endpoint in endpoints:
                _put(contents.pins, f"{endpoint} {ledger}", verifier_key)
            return True

        self._change(change)

    def carried(self, policy: str) -> CarriedPolicy | None:
        """Given a policy file's text, return the saved version with later key changes applied, or None."""
        return self._read().policies.get(_digest(policy))

    def carry(self, policy: str, carried: CarriedPolicy) -> None:
        """Store `carried`, which is `policy` after key rotations, unless a newer update is stored."""

        def change(contents: _Contents) -> bool:
            known = contents.policies.get(_digest(policy))
            if known is not None and known.size >= carried.size:
                return False
            _put(contents.policies, _digest(policy), carried)
            return True

        self._change(change)

    def forget(self, endpoints: Sequence[str], ledger: str, verifier_key: str | None) -> bool:
        """Remove a ledger's pinned keys, checkpoints and updated policies. Return whether any existed.

        Entries are found by the keys pinned for `endpoints`, and by `verifier_key`. Pins of `verifier_key`
        for other endpoints are removed too.
        """

        def change(contents: _Contents) -> bool:
            places = {f"{endpoint} {ledger}" for endpoint in endpoints}
            places |= {place for place, key in contents.pins.items() if key == verifier_key}
            pins = [contents.pins.pop(place, None) for place in places]
            keys = {key for key in [*pins, verifier_key] if key is not None}
            keys.update([each for key in keys for each in _of_same_log(contents, key)])
            checkpoints = [contents.checkpoints.pop(key, None) for key in keys]
            logs = tuple(f"log {key.partition('+')[0]}+" for key in keys)
            policies = [
                contents.policies.pop(digest)
                for digest, carried in [*contents.policies.items()]
                if any(line.startswith(logs) for line in carried.policy.split("\n"))
            ]
            return any(each is not None for each in (*pins, *checkpoints, *policies))

        return self._change(change)


class InProcessMemory(CheckpointMemory):
    """Keeps checkpoints in memory, until the process ends."""

    def __init__(self) -> None:
        self._contents = _Contents()

    def _read(self) -> _Contents:
        return self._contents

    def _change(self, change: Callable[[_Contents], bool]) -> bool:
        return change(self._contents)


class CheckpointFile(CheckpointMemory):
    """Keeps checkpoints in a JSON file that several processes may share.

    Each change takes a lock, reads the file again, and replaces it atomically after an fsync. An unreadable
    file raises MemoryDamaged: starting over without it would hide a server's rollback.

    An unwritable file raises MemoryDamaged too, unless `on_unwritable` is given. It is then called once with
    the reason, and new entries are kept in memory until the process ends.
    """

    def __init__(self, path: Path | str, on_unwritable: Callable[[str], None] | None = None) -> None:
        self.path = Path(local_path(path, Invalid))
        self._on_unwritable = on_unwritable
        self._unwritten: _Contents | None = None

    def _change(self, change: Callable[[_Contents], bool]) -> bool:
        if self._unwritten is not None:
            return change(self._unwritten)
        try:
            with self._locked():
                contents = self._read()
                changed = change(contents)
                if changed:
                    self._write(contents)
                return changed
        except OSError as error:
            reason = f"{self.path} cannot be written: {error.strerror or error}"
            if self._on_unwritable is None:
                raise MemoryDamaged(reason) from error
            contents = self._read()
            changed = change(contents)
            if changed:
                self._unwritten = contents
                self._on_unwritable(reason)
            return changed

    def _read(self) -> _Contents:
        if self._unwritten is not None:
            return self._unwritten
        try:
            with retry_in_use(lambda: self.path.open("rb")) as file:
                data = file.read(MEMORY_SIZE_BYTES_MAX + 1)
        except FileNotFoundError:
            return _Contents()
        except (PermissionError, NotADirectoryError) as error:
            if self._on_unwritable is None:
                raise MemoryDamaged(f"cannot read remembered checkpoints: {error}") from error
            return _Contents()  # For example, HOME belongs to another user. A change reports the error.
        except OSError as error:
            raise MemoryDamaged(f"cannot read remembered checkpoints: {error}") from error
        try:
            if len(data) > MEMORY_SIZE_BYTES_MAX:
                raise ValueError(f"is larger than {MEMORY_SIZE_BYTES_MAX} bytes")
            contents = msgspec.json.decode(decode(data), type=_Contents)
            if contents.format != 1:
                raise ValueError(f"has format {contents.format}, this version reads format 1")
        except (ValueError, RecursionError) as error:  # msgspec's errors are ValueErrors too
            raise MemoryDamaged(
                f"the remembered checkpoints in {self.path} cannot be read ({error}); restore the file, "
                "or move it away to begin to trust anew"
            ) from error
        return contents

    def _write(self, contents: _Contents) -> None:
        data = msgspec.json.format(msgspec.json.encode(contents), indent=2)
        if len(data) > MEMORY_SIZE_BYTES_MAX:
            raise MemoryDamaged(f"{self.path} would grow beyond {MEMORY_SIZE_BYTES_MAX} bytes")
        write_private(self.path, data)

    def _locked(self) -> contextlib.ExitStack:
        """Take the file's lock. Raises OSError, and MemoryDamaged when the lock is not free in time."""
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = self.path.with_name(self.path.name + ".lock")
        until_s = time.monotonic() + MEMORY_LOCK_TIMEOUT_S
        while True:
            try:
                return lock_file(lock)
            except BlockingIOError:
                if time.monotonic() >= until_s:
                    raise MemoryDamaged(
                        f"another process has held {lock} for {MEMORY_LOCK_TIMEOUT_S:g} s; "
                        "end it and try again"
                    ) from None
                time.sleep(MEMORY_LOCK_POLL_S)


def _digest(policy: str) -> str:
    return hashlib.sha256(policy.encode("utf-8", "surrogateescape")).hexdigest()


def _log_keys(contents: _Contents, verifier_key: str) -> list[str]:
    public = _public_of(verifier_key)
    successions = [carried.logs for carried in contents.policies.values()]
    return [log for logs in successions if public in map(_public_of, logs) for log in logs]


def _of_same_log(contents: _Contents, verifier_key: str) -> list[str]:
    """Return the keys of `contents.checkpoints` that equal `verifier_key` or are rotations of it.

    Empty unless a saved policy update lists the public key of `verifier_key`.
    """
    name, publics = verifier_key.partition("+")[0], set(map(_public_of, _log_keys(contents, verifier_key)))
    return [
        key for key in contents.checkpoints if key.partition("+")[0] == name and _public_of(key) in publics
    ]


def _public_of(verifier_key: str) -> str:
    """The type and public key in "<name>+<id>+<base64>", without the name. Base64 may contain a plus."""
    return verifier_key.split("+", 2)[-1]


def _size_of(remembered: Remembered) -> int:
    return int(remembered.note.split("\n", 2)[1])


def _put(entries: dict[str, T], key: str, entry: T) -> None:
    """Set an entry. Raises MemoryDamaged when there is no room for another entry."""
    if key not in entries and len(entries) >= MEMORY_ENTRIES_MAX:
        raise MemoryDamaged(f"{MEMORY_ENTRIES_MAX} entries are remembered already; forget some")
    entries[key] = entry


def state_path() -> Path:
    """The command line's checkpoint file. Raises Invalid if $STELE_STATE_DIR is a URL."""
    return state_directory(Invalid) / _FILE
