"""Private signing keys: the log's, shared by all nodes, and the node's cosigner key."""

from __future__ import annotations

from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PrivateKey

from stele.common.files import write_private
from stele.format.cosignature import Cosigner
from stele.format.note import SigningKey
from stele.key_files.private_keys import PrivateKey, PrivateKeyInvalid, encode_private_key, read_private_keys


class SigningKeyInvalid(ValueError):
    """A file has no usable key, or not the expected one.

    The message never shows its content.
    """


def _read(field: str, path: Path) -> list[PrivateKey]:
    """Read the keys in the file of the setting `field`. Raises SigningKeyInvalid."""
    try:
        return read_private_keys(path)
    except PrivateKeyInvalid as error:
        raise SigningKeyInvalid(f"{field}: {error}") from error


def load_log_keys(path: Path) -> list[Ed25519PrivateKey]:
    """Read the log's key, and during a rotation the next one.

    Raises SigningKeyInvalid.
    """
    found = [key for key in _read("log_key_file", path) if isinstance(key, Ed25519PrivateKey)]
    if not found:
        raise SigningKeyInvalid(f"log_key_file: {path} is not an Ed25519 key")
    return found


def create_log_key(path: Path) -> None:
    """Create a file with a new Ed25519 key, atomically, readable only by its owner."""
    write_private(path, encode_private_key(Ed25519PrivateKey.generate()))


class CosignerKeys:
    """A replica's cosigning keys: an Ed25519 key, and optionally an ML-DSA-44 key.

    Both have the same name.
    """

    def __init__(self, name: str, private_keys: list[PrivateKey]) -> None:
        """Raises ValueError unless it is one Ed25519 key and optionally an ML-DSA-44 key."""
        ed25519, *others = private_keys
        if not isinstance(ed25519, Ed25519PrivateKey) or len(others) > 1:
            raise ValueError("a cosigner has an Ed25519 key, then at most one ML-DSA-44 key")
        if others and not isinstance(others[0], MLDSA44PrivateKey):
            raise ValueError("a cosigner's second key is an ML-DSA-44 key")
        self._private_keys = private_keys
        self.cosigners = [Cosigner(name, key) for key in private_keys]
        self.plain = SigningKey(name, ed25519)
        """The Ed25519 key as a plain signer, which signs key changes rather than checkpoints."""

    @classmethod
    def generate(cls, name: str, *, ml_dsa: bool = False) -> CosignerKeys:
        return cls.with_new(name, Ed25519PrivateKey.generate(), ml_dsa=ml_dsa)

    @classmethod
    def with_new(cls, name: str, key: Ed25519PrivateKey, *, ml_dsa: bool) -> CosignerKeys:
        """Use an existing Ed25519 key, and optionally create an ML-DSA-44 key."""
        return cls(name, [key, MLDSA44PrivateKey.generate()] if ml_dsa else [key])

    @classmethod
    def read(cls, name: str, path: Path) -> CosignerKeys:
        """Load the keys from a file. Raises SigningKeyInvalid."""
        try:
            return cls(name, _read("cosigner_key_file", path))
        except SigningKeyInvalid:
            raise
        except ValueError as error:
            raise SigningKeyInvalid(f"cosigner_key_file: {path}: {error}") from error

    def write(self, path: Path, *, owner_of: Path | None = None) -> None:
        """Write the keys atomically, readable only by their owner. Raises OSError."""
        content = b"".join(encode_private_key(key) for key in self._private_keys)
        write_private(path, content, owner_of=owner_of)

    @property
    def verifier_keys(self) -> list[str]:
        return [cosigner.verifier_key() for cosigner in self.cosigners]


def next_key_file(path: Path) -> Path:
    """The file that holds a new key during a rotation, until the key is recorded in the journal."""
    return path.with_name(path.name + ".next")


def former_key_file(path: Path) -> Path:
    """The file of the former key, which cosigns as long as the file exists."""
    return path.with_name(path.name + ".former")
