"""Legal holds, which prevent erasure: their stored form, and the signatures that release them."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Sequence

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import ED25519, Signature

_KEY_SIZE_BYTES = 32


class Hold(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A legal hold, which prevents the erasure of one document, a key prefix, or the whole table.

    `id` is the block that placed it. Of the `release_keys` (verifier keys), `release_quorum` must sign its
    release.

    `table_id` is set if the held table was dropped and its name reused. The hold is then stored in the
    catalogue entry of the new table.
    """

    id: int
    by: str
    reason: str
    key: str | None = None
    prefix: str | None = None
    release_keys: tuple[str, ...] = ()
    release_quorum: int = 0
    table_id: str | None = None

    def covers(self, key: str) -> bool:
        if self.key is not None:
            return key == self.key
        return self.prefix is None or key.startswith(self.prefix)


def release_text(ledger: str, table: str, hold: int, copy: str | None = None) -> str:
    """The text that is signed to release a hold (a C2SP signed note).

    `ledger` is the ledger's id in hex, `table` the table's id, and `copy` the `copy_id` of a ledger that was
    imported or recovered.
    """
    last = "" if copy is None else f"{copy}\n"
    return f"stele.release/v1\n{ledger}\n{table}\n{hold}\n{last}"


def release_key(verifier_key: str) -> bytes:
    """The 32 bytes in "<name>+<id>+<base64 of type and key>" (C2SP signed-note).

    Raises InvalidSignedWrite.
    """
    parts = verifier_key.split("+", 2)
    key = _decoded(parts[-1])
    if len(parts) != len(("name", "id", "key")) or len(key) != 1 + _KEY_SIZE_BYTES or key[:1] != ED25519:
        raise InvalidSignedWrite(f"{verifier_key[:80]!r} is not the verifier key of an Ed25519 key")
    return key[1:]


def _decoded(text: str) -> bytes:
    """Decode base64; nothing if it is malformed."""
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        return b""


def check_release(
    ledger: str, table: str, hold: Hold, signatures: Iterable[tuple[bytes, bytes]], copy: str | None
) -> None:
    """Raises InvalidSignedWrite unless enough of the hold's keys have signed its release, and no others.

    `signatures` are pairs of an Ed25519 public key and its signature. `table` is the id of the table whose
    catalogue entry stores the hold. `copy` is the ledger's copy id, assigned by an import or recovery.
    """
    text = release_text(ledger, hold.table_id or table, hold.id, copy).encode()
    keys = {release_key(each) for each in hold.release_keys}
    signed: set[bytes] = set()
    for key, signature in signatures:
        if key not in keys:
            raise InvalidSignedWrite("the release is signed by a key that the hold does not name")
        try:
            Ed25519PublicKey.from_public_bytes(key).verify(signature, text)
        except InvalidSignature:
            raise InvalidSignedWrite("a signature of the release is invalid") from None
        signed.add(key)
    if len(signed) < hold.release_quorum:
        names = ", ".join(each.partition("+")[0] for each in hold.release_keys)
        raise InvalidSignedWrite(
            f"the release of hold {hold.id} needs the signatures of {hold.release_quorum} of {names}; "
            f"{len(signed)} came"
        )


def check_recorded(
    ledger: str, table: str, hold: Hold, signatures: Sequence[Signature], copy: str | None
) -> bool:
    """Verify the recorded signatures for a legal hold's release. False if required but none is recorded.

    Earlier Stele versions checked these signatures without recording them. Raises InvalidSignedWrite.
    """
    if not signatures:
        return hold.release_quorum == 0
    if any(each.key not in hold.release_keys for each in signatures):
        raise InvalidSignedWrite("the release is signed by a key that the hold does not name")
    pairs = [(release_key(each.key), _decoded(each.signature)) for each in signatures]
    check_release(ledger, table, hold, pairs, copy)
    return True
