"""Errors of the formats. All derive from `FormatError`, which is a `ValueError`."""

from __future__ import annotations


class FormatError(ValueError):
    """Input that violates a format of Stele."""


class CanonicalError(FormatError):
    """JSON that has no canonical form under Stele's rules.

    `path` is a JSON Pointer (RFC 6901) to the offending value, "" for the whole text.
    `code` is stable: json-syntax, duplicate-member, number-out-of-range, number-rounded, not-finite,
    invalid-utf8, lone-surrogate, too-deep, too-large, not-an-object, unsupported-type.
    """

    def __init__(self, path: str, code: str, message: str) -> None:
        super().__init__(f"{message} (at {path})" if path else message)
        self.path = path
        self.code = code
        self.message = message


class InvalidName(FormatError):
    """A ledger name, table name or document key that violates the rules.

    `field` is the kind of name ("ledger", "table", "key"); `limit` states the rule.
    """

    def __init__(self, field: str, limit: str, found: str) -> None:
        super().__init__(f"{field} {found}: must be {limit}")
        self.field = field
        self.limit = limit


class InvalidTime(FormatError):
    """Text that is not an RFC 3339 time, or a time outside the years 1 to 9999."""


class InvalidHeader(FormatError):
    """Bytes that are not a block header in canonical form."""


class InvalidProofRequest(FormatError):
    """A tree size or leaf index for which no proof exists."""


class InvalidNote(FormatError):
    """Text or a key name that a signed note cannot contain."""


class InvalidTile(FormatError):
    """An invalid tile address, or an entry too long for a bundle (C2SP tlog-tiles)."""


class InvalidErasure(FormatError):
    """A block's metadata is not a valid description of an erasure."""


class InvalidSignedWrite(FormatError):
    """An invalid key, signature or approval rule."""
