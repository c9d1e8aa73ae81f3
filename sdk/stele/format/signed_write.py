"""Signed writes: statements that authors and approvers sign, and their checks.

A statement is one line of canonical JSON (RFC 8785). It contains the ledger's id and identifies the operation
so exactly that it can be carried out only once: a revision by its version and the commitment to its content,
an erasure by its versions. There are two types of keys, both written as verifier keys
(https://c2sp.org/signed-note):

    Ed25519    01 ‖ public key (32 bytes)                            signs the statement
    passkey    ff ‖ "stele-webauthn-es256" ‖ SHA-256 of the site's RP id ‖ public key (65 bytes)
               signs a WebAuthn assertion whose challenge is the SHA-256 of the statement

Replicas verify signatures before they commit a write, and clients verify them again. Both use this module.
Signatures are created elsewhere, so the signers share none of its code.
"""

from __future__ import annotations

import hashlib
import re
from base64 import b64encode, urlsafe_b64encode
from binascii import Error as Base64Error
from binascii import a2b_base64
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Literal, NamedTuple

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ec import ECDSA, SECP256R1, EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from msgspec import UNSET, UnsetType

from stele.format.canonical import canonicalize, parse_object
from stele.format.errors import CanonicalError, InvalidSignedWrite, InvalidTime
from stele.format.limits import (
    HASH_SIZE_BYTES,
    PASSKEY_DATA_SIZE_BYTES_MAX,
    SIGNATURES_PER_WRITE_MAX,
    SIGNER_KEYS_CACHED,
    VERIFIER_KEY_LENGTH_MAX,
)
from stele.format.times import format_time, parse_time

ED25519 = b"\x01"
PASSKEY = b"\xffstele-webauthn-es256"
"""The key type of WebAuthn passkeys. C2SP reserves ff, followed by a name, for types without a number."""

STATEMENT = "stele.write/v1"
Guarded = Literal["put", "delete", "erase"]
"""Operations that can require signatures."""

_ED25519_KEY_SIZE_BYTES = 32
_POINT_SIZE_BYTES = 65
_KEY_ID_SIZE_BYTES = 4
_NONCE_LENGTH = 32
_FLAGS_AT = HASH_SIZE_BYTES
_AUTHENTICATOR_DATA_SIZE_BYTES_MIN = 37
"""The size of WebAuthn's fixed fields: relying party id hash (32), flags (1) and signature counter (4)."""
_USER_PRESENT, _USER_VERIFIED = 0x01, 0x04

_origin = re.compile(r"https?://([a-z0-9._-]+)(?::[0-9]+)?").fullmatch

_name_forbids = re.compile(
    "[\x00-\x20\x7f-\xa0\xad\u061c\u1680\u180e\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000"
    "\ud800-\udfff\ufeff\U000e0000-\U000e0fff]"
).search
"""Spaces, controls and invisible characters.

Not `str.isprintable`: what it says varies between versions of Python, and replicas must agree.
"""


class Signature(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One signature, in base64, and its verifier key.

    A passkey's signature also has the two texts that it signs, in base64.
    """

    key: str
    signature: str
    authenticator_data: str = ""
    client_data: str = ""


class Signed(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The signatures of one operation, and their expiry time (RFC 3339, UTC), if any.

    A `nonce` restricts where replicas accept the signatures. It identifies a pending approval request, one
    copy of the ledger (its copy id), or one transaction (`transaction_nonce`).
    """

    signatures: tuple[Signature, ...]
    expires: str | None = None
    nonce: str | None = None

    @property
    def expires_us(self) -> int | None:
        """`expires` in microseconds since the epoch.

        Raises InvalidSignedWrite unless it is canonical.
        """
        if self.expires is None:
            return None
        try:
            at_us = parse_time(self.expires)
            if format_time(at_us) == self.expires:
                return at_us
        except InvalidTime:
            pass
        raise InvalidSignedWrite(
            f"expires must be a time such as 2026-11-23T13:35:31.123456Z, got {self.expires!r}"
        )


class ApprovalRule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The signatures that an operation on a table's documents requires.

    `required` of the `approvers` (verifier keys) must sign.
    """

    operation: Guarded
    required: int
    approvers: tuple[str, ...]


class Approvals(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The approval rules of a table since block `since`.

    `signed` has the signatures with which the previous rules' approvers agreed to these rules.
    """

    since: int
    rules: tuple[ApprovalRule, ...] = ()
    signed: Signed | None = None

    def rule(self, operation: str) -> ApprovalRule | None:
        """The rule for an operation, if there is one."""
        return next((each for each in self.rules if each.operation == operation), None)


class _Write(msgspec.Struct, frozen=True):
    """The message signed for a write. Its fields are sorted, so that the fast encoder's JSON is canonical."""

    commitment: str
    expires: str | UnsetType
    key: str
    ledger: str
    nonce: str | UnsetType
    op: str
    statement: str
    table: str
    version: int


_encode_write = msgspec.json.Encoder().encode


class SignerKey(NamedTuple):
    """The key of an author or approver.

    A passkey's `public_key` begins with the hash of its RP id.
    """

    name: str
    type: bytes
    public_key: bytes

    @property
    def identity(self) -> bytes:
        """An identifier that is the same for one key under two names."""
        return self.public_key[-_POINT_SIZE_BYTES:]

    @classmethod
    def parse(cls, text: str) -> SignerKey:
        """Parse "<name>+<8 hex digits of id>+<base64 of type ‖ key>".

        Raises InvalidSignedWrite.
        """
        return _parsed(text)

    def __str__(self) -> str:
        material = self.type + self.public_key
        key_id = hashlib.sha256(self.name.encode() + b"\n" + material).digest()[:_KEY_ID_SIZE_BYTES]
        return f"{self.name}+{key_id.hex()}+{b64encode(material).decode()}"

    def check(self, statement: bytes, signature: Signature) -> None:
        """Raises InvalidSignedWrite unless this key has signed the statement."""
        made = _decoded(signature.signature)
        if self.type == ED25519:
            if signature.authenticator_data or signature.client_data:
                raise InvalidSignedWrite(f"the signature of {self.name} has members of a passkey's")
            signed = statement
        else:
            signed = self._assertion(statement, signature)
        try:
            if self.type == ED25519:
                _ed25519_key(self.public_key).verify(made, signed)
                return
            point = self.public_key[HASH_SIZE_BYTES:]
            EllipticCurvePublicKey.from_encoded_point(SECP256R1(), point).verify(
                made, signed, ECDSA(SHA256())
            )
        except (InvalidSignature, ValueError):
            raise InvalidSignedWrite(f"the signature of {self.name} is not of this write") from None

    def _assertion(self, statement: bytes, signature: Signature) -> bytes:
        """The bytes that a passkey signs (WebAuthn level 2, section 7.2). Raises InvalidSignedWrite."""
        authenticator_data, client_data = map(_decoded, (signature.authenticator_data, signature.client_data))
        # Not msgspec: what is nested deeply would be a RecursionError, which stops every replica.
        try:
            client, _ = parse_object(client_data)
        except CanonicalError as error:
            raise InvalidSignedWrite(f"client_data of {self.name}: {error}") from None
        if (client.get("type"), client.get("challenge")) != ("webauthn.get", challenge_of(statement)):
            raise InvalidSignedWrite(f"the passkey of {self.name} has signed something else")
        if len(authenticator_data) <= _FLAGS_AT or not authenticator_data.startswith(
            self.public_key[:HASH_SIZE_BYTES]
        ):
            raise InvalidSignedWrite(f"the passkey of {self.name} has signed for another site")
        if ~authenticator_data[_FLAGS_AT] & (_USER_PRESENT | _USER_VERIFIED):
            raise InvalidSignedWrite(f"the passkey of {self.name} has not verified its user")
        return authenticator_data + hashlib.sha256(client_data).digest()


@lru_cache(SIGNER_KEYS_CACHED)
def _parsed(text: str) -> SignerKey:
    name, _, rest = text[:VERIFIER_KEY_LENGTH_MAX].partition("+")
    material = _decoded(rest.partition("+")[2])
    for kind, size_bytes in (
        (ED25519, _ED25519_KEY_SIZE_BYTES),
        (PASSKEY, HASH_SIZE_BYTES + _POINT_SIZE_BYTES),
    ):
        key = SignerKey(name, kind, material[len(kind) :])
        fits = material.startswith(kind) and len(key.public_key) == size_bytes and _is_name(name)
        if fits and str(key) == text:
            return key
    raise InvalidSignedWrite(f"{text[:80]!r} is not the verifier key of an Ed25519 key or a passkey")


@lru_cache(SIGNER_KEYS_CACHED)
def _ed25519_key(public_key: bytes) -> Ed25519PublicKey:
    return Ed25519PublicKey.from_public_bytes(public_key)


def _is_name(text: str) -> bool:
    return bool(text) and _name_forbids(text) is None


def _decoded(text: str) -> bytes:
    """Decode canonical base64 of bounded length. Raises InvalidSignedWrite."""
    if len(text) <= PASSKEY_DATA_SIZE_BYTES_MAX:
        try:
            decoded = a2b_base64(text)
            if b64encode(decoded).decode() == text:
                return decoded
        except (Base64Error, ValueError):
            pass
    raise InvalidSignedWrite(
        f"{text[:48]!r} is not base64 with padding of at most {PASSKEY_DATA_SIZE_BYTES_MAX} characters"
    )


def check_new_assertion(signature: Signature) -> None:
    """Raise InvalidSignedWrite if a passkey's data is truncated, or was signed on another host or site.

    Browsers also let subdomains of the relying party id, and frames in other sites, use the passkey. Only the
    API makes this check, because signatures that are already committed must stay valid.
    """
    key = SignerKey.parse(signature.key)
    if key.type != PASSKEY:
        return
    try:
        client, _ = parse_object(_decoded(signature.client_data))
    except CanonicalError as error:
        raise InvalidSignedWrite(f"client_data of {key.name}: {error}") from None
    size_bytes = len(_decoded(signature.authenticator_data))
    if size_bytes < _AUTHENTICATOR_DATA_SIZE_BYTES_MIN:
        raise InvalidSignedWrite(
            f"authenticator_data of {key.name} has {size_bytes} bytes, and needs at least "
            f"{_AUTHENTICATOR_DATA_SIZE_BYTES_MIN}; send it as the browser returns it"
        )
    if client.get("crossOrigin", False) is not False:
        raise InvalidSignedWrite(
            f"the passkey of {key.name} has signed in a frame within another site (crossOrigin); open the "
            "page in a tab of its own, and sign again"
        )
    origin = str(client.get("origin"))
    host = _origin(origin)
    if host is None or not key.public_key.startswith(hashlib.sha256(host[1].encode()).digest()):
        raise InvalidSignedWrite(
            f"the passkey of {key.name} has signed on a page of {origin[:80]!r}; sign on the host that the "
            "passkey was made for"
        )


def challenge_of(statement: bytes) -> str:
    """The challenge that a passkey signs, as encoded in its client data."""
    return urlsafe_b64encode(hashlib.sha256(statement).digest()).decode().rstrip("=")


def write_statement(
    ledger: str,
    table: str,
    key: str,
    version: int,
    op: str,
    commitment: str,
    expires: str | None,
    nonce: str | None = None,
) -> bytes:
    """The statement to sign for revision `version` of a document.

    `ledger` is the ledger's id in hex, `table` the table's id, `commitment` SHA-256(salt ‖ document) in hex.
    `expires` and `nonce` are those of its `Signed`.
    """
    limited = UNSET if expires is None else expires
    once = UNSET if nonce is None else nonce
    write = _Write(commitment, limited, key, ledger, once, op, STATEMENT, table, version)
    try:
        return _encode_write(write) + b"\n"
    except UnicodeEncodeError:
        raise InvalidSignedWrite(f"{key!r} has a lone surrogate") from None


def transaction_nonce(statements: Iterable[bytes]) -> str:
    """Compute the nonce that binds the signed writes of one transaction together.

    If there are several writes, each is signed with this nonce, and so is valid only with the others. Build
    the input `statements` without `expires`, and with the ledger's copy id (or None) as their nonce.
    """
    return hashlib.sha256(b"".join(sorted(statements))).hexdigest()[:_NONCE_LENGTH]


def erasure_statement(
    ledger: str,
    table: str,
    key: str,
    versions: Sequence[tuple[int, int]],
    reason: str,
    expires: str | None,
    nonce: str | None = None,
) -> bytes:
    """The statement to sign for an erasure; `versions` are inclusive ranges."""
    ranges = [list(each) for each in versions]
    members = {"key": key, "reason": reason, "table": table, "versions": ranges}
    return _statement(ledger, "erase", members, expires, nonce)


def rules_statement(
    ledger: str,
    table: str,
    since: int | None,
    rules: Iterable[ApprovalRule],
    expires: str | None,
    nonce: str | None = None,
) -> bytes:
    """The statement to sign for new approval rules.

    `since` is the number of the block that set the rules being replaced, if any.
    """
    members = {"rules": msgspec.to_builtins(tuple(rules)), "since": since, "table": table}
    return _statement(ledger, "rules", members, expires, nonce)


def refusal_statement(ledger: str, request: str, reason: str) -> bytes:
    """The statement to sign for refusing a request.

    `request` is its transaction's id in hex.
    """
    return _statement(ledger, "refuse", {"reason": reason, "request": request})


def _statement(
    ledger: str, op: str, members: Mapping[str, object], expires: str | None = None, nonce: str | None = None
) -> bytes:
    limits = {"expires": expires, "nonce": nonce}
    given = {name: value for name, value in limits.items() if value is not None}
    said = {**members, **given, "ledger": ledger, "op": op, "statement": STATEMENT}
    return canonicalize(said) + b"\n"


def signers_of(statement: bytes, signed: Signed, at_us: int | None = None) -> tuple[SignerKey, ...]:
    """The keys that have signed the statement, without duplicates.

    `at_us` is the commit time of the block that carried it out, in microseconds since the epoch. Raises
    InvalidSignedWrite if any signature is wrong, or had expired then.
    """
    if at_us is not None:
        check_not_expired(signed, at_us)
    if not 0 < len(signed.signatures) <= SIGNATURES_PER_WRITE_MAX:
        raise InvalidSignedWrite(f"a signed write has 1 to {SIGNATURES_PER_WRITE_MAX} signatures")
    found: dict[bytes, SignerKey] = {}
    for signature in signed.signatures:
        key = SignerKey.parse(signature.key)
        if key.identity in found:
            raise InvalidSignedWrite(f"{key.name} has signed twice")
        key.check(statement, signature)
        found[key.identity] = key
    return tuple(found.values())


def check_not_expired(signed: Signed, at_us: int) -> None:
    """Raises InvalidSignedWrite if the statement has expired at this time."""
    expires_us = signed.expires_us
    if expires_us is not None and expires_us < at_us:
        raise InvalidSignedWrite(
            f"the signatures expired at {signed.expires}, and it was {format_time(at_us)}"
        )


def lacking(rule: ApprovalRule, signers: Iterable[SignerKey]) -> int:
    """The number of the rule's approvers that still have to sign."""
    signed = {each.identity for each in signers}
    return max(0, rule.required - sum(SignerKey.parse(each).identity in signed for each in rule.approvers))


def check_rules(rules: Sequence[ApprovalRule]) -> None:
    """Raises InvalidSignedWrite for rules that are malformed or cannot be satisfied."""
    if len({rule.operation for rule in rules}) != len(rules):
        raise InvalidSignedWrite("an operation has one rule at most")
    for rule in rules:
        if len(rule.approvers) > SIGNATURES_PER_WRITE_MAX:
            raise InvalidSignedWrite(f"a rule names at most {SIGNATURES_PER_WRITE_MAX} approvers")
        if len({SignerKey.parse(each).identity for each in rule.approvers}) != len(rule.approvers):
            raise InvalidSignedWrite(f"the rule for {rule.operation!r} names an approver twice")
        if not 0 < rule.required <= len(rule.approvers):
            raise InvalidSignedWrite(
                f"the rule for {rule.operation!r} requires {rule.required} signatures, and names "
                f"{len(rule.approvers)} approvers"
            )


def disagreeing(
    ledger: str,
    table: str,
    before: Approvals | None,
    after: Approvals,
    at_us: int,
    demanded: Sequence[ApprovalRule] | None = None,
) -> tuple[ApprovalRule, int] | None:
    """Find the first approval rule that lacks signatures for a change of a table's rules.

    Returns the rule and the number of missing signatures, or None. `demanded` are the rules to satisfy; by
    default, those that the change alters or removes. `ledger` is the ledger's id in hex, `table` the table's
    id, `at_us` the commit time. Raises InvalidSignedWrite.
    """
    check_rules(after.rules)
    signers: tuple[SignerKey, ...] = ()
    if after.signed is not None:
        since = None if before is None else before.since
        signed = after.signed
        statement = rules_statement(ledger, table, since, after.rules, signed.expires, signed.nonce)
        signers = signers_of(statement, signed, at_us)
    if demanded is None:
        demanded = [rule for rule in (() if before is None else before.rules) if rule not in after.rules]
    return next(((rule, lacking(rule, signers)) for rule in demanded if lacking(rule, signers)), None)


encode_signed = msgspec.json.Encoder(order="sorted").encode
"""Canonical JSON of a `Signed`."""
