"""Loads this node's private keys, and selects those that the ledger $system records as valid."""

from __future__ import annotations

import os
from pathlib import Path

import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.trust.hardware import is_failing
from node.trust.keys.signing_keys import (
    CosignerKeys,
    SigningKeyInvalid,
    former_key_file,
    load_log_keys,
    next_key_file,
)
from stele.format.cosignature import Cosigner
from stele.format.note import SigningKey
from stele.verify.key_history import KeyHistory
from storage.journal.checkpoints import CheckpointRows

_log = structlog.get_logger("node.keys")


class LogKeys:
    """The log's private keys, from a file that is reloaded when a key is missing."""

    def __init__(self, path: Path) -> None:
        """Load the log's private keys from a file. Raises SigningKeyInvalid."""
        self._path = path
        # Taken before the file is read, so that a change in between is noticed the next time.
        self._seen = _fingerprint(path)
        self._keys = _by_public_key(load_log_keys(path))
        self._present: tuple[bytes, Ed25519PrivateKey] | None = None

    @property
    def first(self) -> Ed25519PrivateKey:
        """The initial key of a new cluster."""
        return self.held[0]

    @property
    def held(self) -> list[Ed25519PrivateKey]:
        """The keys as last read from the file."""
        return [*self._keys.values()]

    def public_keys(self) -> list[bytes]:
        """Reload the log key file, and return the public key of each key in it."""
        self._read_again()
        return [*self._keys]

    def signers(self, name: str, history: KeyHistory) -> list[SigningKey]:
        """The keys of `in_use`, as signers for the log `name`."""
        return [SigningKey(name, key) for key in self.in_use(history)]

    def in_use(self, history: KeyHistory) -> tuple[Ed25519PrivateKey, ...]:
        """The keys that sign: the current key, then the former keys in the log key file.

        A former key signs until it is removed from the file, so that clients have time to update. Former keys
        whose HSM is failing are skipped. The result is empty if the file lacks the current key.
        """
        present = self.present(history)
        if present is None:
            return ()
        former = [self._keys.get(key.public_key) for key in reversed(history.former_logs)]
        return present, *(key for key in former if key is not None and not is_failing(key))

    def present(self, history: KeyHistory) -> Ed25519PrivateKey | None:
        """The log's current private key; None if it is neither loaded nor in the key file.

        Once loaded, the key stays in use even if it is removed from the file.
        """
        if history.log is None:
            return self.first
        wanted = history.log.public_key
        if self._present is None or self._present[0] != wanted:
            self._present = None
            if wanted not in self._keys:
                self._read_again()
            if wanted not in self._keys:
                return None
            self._present = wanted, self._keys[wanted]
        return self._present[1]

    def _read_again(self) -> None:
        """Reload the file if it has changed and has valid keys."""
        seen = _fingerprint(self._path)
        if seen == self._seen:
            return
        self._seen = seen
        try:
            self._keys = _by_public_key(load_log_keys(self._path))
        except SigningKeyInvalid as error:
            _log.error("could not reload the signing key; keeping the current one", error=str(error))
            return
        if self._present is not None and self._present[0] not in self._keys:
            _log.error(
                "the file has other signing keys; keeping the current one until a restart",
                file=str(self._path),
            )


def _by_public_key(keys: list[Ed25519PrivateKey]) -> dict[bytes, Ed25519PrivateKey]:
    """Index keys by their public keys, in the file's order. Of two copies of a key, the first counts."""
    found: dict[bytes, Ed25519PrivateKey] = {}
    for key in keys:
        found.setdefault(key.public_key().public_bytes_raw(), key)
    return found


def _fingerprint(path: Path) -> tuple[int, int]:
    try:
        found = path.stat()
    except OSError:
        return 0, 0
    return found.st_ctime_ns, found.st_ino


class ReplicaKeys:
    """This node's cosigner keys, created on the first start.

    The store records the public keys. On later starts the key file must match them, except in a rotation.
    """

    def __init__(self, name: str, path: Path, rows: CheckpointRows) -> None:
        """Load this node's cosigner keys, or create them on the first start.

        Raises SigningKeyInvalid if the file is missing, readable by others, or wrong.
        """
        self.name = name
        self._path = path
        self._rows = rows
        self._former: list[Cosigner] = []
        self._former_seen: object = None
        expected = rows.cosigner_keys()
        try:
            self.keys = self._first() if expected is None else self._expected(expected)
        except OSError as error:
            raise SigningKeyInvalid(f"cosigner_key_file: {path}: {error.strerror or error}") from error

    def _first(self) -> CosignerKeys:
        """Load or generate this node's initial cosigning keys, and store their public keys.

        The key file may already exist, supplied by the operator or left by an interrupted start.
        """
        if self._path.exists():
            keys = CosignerKeys.read(self.name, self._path)
        else:
            keys = CosignerKeys.generate(self.name)
            keys.write(self._path)
        self._rows.keep_cosigner_keys("\n".join(keys.verifier_keys))
        return keys

    def _expected(self, expected: str) -> CosignerKeys:
        owner = expected.partition("+")[0]
        if owner != self.name:
            raise SigningKeyInvalid(
                f"node_id: the data is that of {owner}, and the settings are those of {self.name}; set "
                "node_id and cluster back, or name another data_dir. If this is another node's backup and a "
                "majority runs, let this node copy their data: steled repair --force. Otherwise a backup "
                "needs steled recover first"
            )
        if self._path.exists():
            keys = CosignerKeys.read(self.name, self._path)
            if "\n".join(keys.verifier_keys) == expected:
                return keys
        # A rotation may have been interrupted after the store was updated, and before the file.
        following = self._following()
        if following is not None and "\n".join(following.verifier_keys) == expected:
            self._put_in_place()
            return following
        what = "holds another key than" if self._path.exists() else "is missing; it should hold"
        raise SigningKeyInvalid(
            f"cosigner_key_file: {self._path} {what} the one that this node's data was signed with, "
            f"{expected.splitlines()[0]}; if you changed cosigner_key_file, set it back: only steled keys "
            "rotate-replica changes the key. If the file was lost, bring that file back. Or, if the other "
            "nodes have the data, retire the key and begin with an empty directory. A backup needs steled "
            "recover first"
        )

    def _following(self) -> CosignerKeys | None:
        path = next_key_file(self._path)
        return CosignerKeys.read(self.name, path) if path.exists() else None

    def _put_in_place(self) -> None:
        """Rotate the key files: rename the current file to "former", and the "next" file to current.

        On a read-only file system, both files stay where they are.
        """
        following = next_key_file(self._path)
        try:
            if self._path.exists():
                os.replace(self._path, former_key_file(self._path))
            os.replace(following, self._path)
        except OSError as error:
            _log.warning(
                "could not rename the file of the new cosigner key; using it where it is",
                file=str(following),
                error=str(error),
            )

    def named_in(self, node_id: str, history: KeyHistory) -> bool:
        """Whether the journal records this node's keys as its current keys.

        If the journal records the pending keys in the `.next` file, switch to them to complete the rotation.
        """
        named = [str(key) for key in history.replicas.get(node_id, ())]
        if not named:
            return False
        if named == self.keys.verifier_keys:
            return True
        try:
            following = self._following()
        except SigningKeyInvalid as error:
            _log.error("cannot use the next cosigner key", error=str(error))
            return False
        if following is None or following.verifier_keys != named:
            return False
        self._rows.keep_cosigner_keys("\n".join(named))
        self._put_in_place()
        self.keys = following
        _log.info("cosigner key rotated", verifier_keys=named)
        return True

    def signers(self, node_id: str, history: KeyHistory) -> list[Cosigner]:
        """Return the keys that this node cosigns with: its current keys, then its replaced keys.

        Empty until `history` records the current keys. A replaced key cosigns as long as its file exists, but
        is skipped while its HSM fails.
        """
        if not self.named_in(node_id, history):
            return []
        former = self._former_signers([str(key) for key in history.former.get(node_id, ())])
        return [*self.keys.cosigners, *(each for each in former if not is_failing(each.private_key))]

    @property
    def held(self) -> list[Cosigner]:
        """This node's current cosigning keys, and any replaced keys that it has loaded. Reads no file."""
        return [*self.keys.cosigners, *self._former]

    def _former_signers(self, verifier_keys: list[str]) -> list[Cosigner]:
        if not verifier_keys:
            return []
        # On a read-only file system, the replaced key is still in its original file.
        paths = former_key_file(self._path), self._path
        seen = verifier_keys, [_fingerprint(path) for path in paths]
        if seen != self._former_seen:
            self._former_seen = seen
            found = [each for path in paths if path.exists() for each in self._cosigners_in(path)]
            self._former = [each for each in found if each.verifier_key() in verifier_keys]
        return self._former

    def _cosigners_in(self, path: Path) -> list[Cosigner]:
        try:
            return CosignerKeys.read(self.name, path).cosigners
        except SigningKeyInvalid as error:
            _log.error("cannot use the former cosigner key", error=str(error))
            return []
