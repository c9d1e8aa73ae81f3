"""Encryption of backups and exports in the age format. Needs the extra `age` only once a key is given."""

from stele.encryption.errors import (
    DecryptionFailed,
    EncryptionError,
    EncryptionUnavailable,
    IdentityNeeded,
    KeyInvalid,
)
from stele.encryption.keys import Identities, Recipients

__all__ = [
    "DecryptionFailed",
    "EncryptionError",
    "EncryptionUnavailable",
    "Identities",
    "IdentityNeeded",
    "KeyInvalid",
    "Recipients",
]
