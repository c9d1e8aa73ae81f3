"""Errors of encryption and decryption. No message contains a key that the user gave."""

from stele.common.errors import InputError


class EncryptionError(InputError):
    """A file cannot be encrypted or decrypted."""

    code = "encryption-failed"


class EncryptionUnavailable(EncryptionError):
    """The extra `age` is not installed."""

    code = "encryption-unavailable"


class KeyInvalid(EncryptionError, ValueError):
    """A recipient or an identity file is unusable."""

    code = "invalid-key"


class IdentityNeeded(EncryptionError):
    """A file is encrypted, and none of the given identities opens it."""

    code = "identity-needed"


class DecryptionFailed(EncryptionError):
    """An encrypted file was cut or altered."""

    code = "decryption-failed"
