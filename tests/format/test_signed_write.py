"""Signatures by passkeys: what a browser hands over, and what must not count."""

from __future__ import annotations

import hashlib
import json
from base64 import b64encode

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ec import ECDSA, SECP256R1, generate_private_key
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import given
from hypothesis import strategies as st

from stele.format.canonical import canonicalize
from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import (
    PASSKEY,
    Signature,
    Signed,
    SignerKey,
    challenge_of,
    encode_signed,
    signers_of,
    write_statement,
)

STATEMENT = write_statement("0" * 32, "cars@1", "a", 3, "put", "ab" * 32, None)


@given(st.text(st.characters(exclude_categories=["Cs"])), st.none() | st.just("2026-12-31T09:30:00.000000Z"))
def test_a_statement_is_canonical(key: str, expires: str | None) -> None:
    members = {
        "commitment": "ab",
        "key": key,
        "ledger": "00",
        "op": "put",
        "table": "cars@1",
        "version": 2**53 - 1,
    }
    members |= {"statement": "stele.write/v1"} | ({} if expires is None else {"expires": expires})
    found = write_statement("00", "cars@1", key, 2**53 - 1, "put", "ab", expires)
    assert found == canonicalize(members) + b"\n"


class Passkey:
    """An authenticator as a browser uses it."""

    def __init__(self, site: str = "console.example") -> None:
        self._private = generate_private_key(SECP256R1())
        point = self._private.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        self.site = hashlib.sha256(site.encode()).digest()
        self.key = str(SignerKey("ada", PASSKEY, self.site + point))

    def sign(
        self,
        statement: bytes = STATEMENT,
        flags: int = 0x05,
        kind: str = "webauthn.get",
        site: bytes | None = None,
        origin: str = "https://console.example",
        *,
        cross_origin: object = False,
        counter: bytes = bytes(4),
    ) -> Signature:
        challenge = challenge_of(statement)
        client = {"type": kind, "challenge": challenge, "origin": origin, "crossOrigin": cross_origin}
        client_data = json.dumps(client).encode()
        data = (site or self.site) + bytes([flags]) + counter
        made = self._private.sign(data + hashlib.sha256(client_data).digest(), ECDSA(SHA256()))
        return Signature(self.key, *(b64encode(each).decode() for each in (made, data, client_data)))


def test_committed_signatures_stay_valid_that_the_api_refuses() -> None:
    ada = Passkey()
    assert signers_of(STATEMENT, Signed((ada.sign(cross_origin=True, counter=b""),)))


def test_a_passkey_signs_the_hash_of_a_statement() -> None:
    ada = Passkey()
    signed = Signed((ada.sign(),))
    assert [str(each) for each in signers_of(STATEMENT, signed)] == [ada.key]
    assert encode_signed(signed) == canonicalize(msgspec.to_builtins(signed))


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"statement": STATEMENT.replace(b"cars@1", b"cars@2")}, "something else"),
        ({"flags": 0x01}, "not verified its user"),
        ({"flags": 0x04}, "not verified its user"),
        ({"kind": "webauthn.create"}, "something else"),
        ({"site": hashlib.sha256(b"evil.example").digest()}, "another site"),
    ],
)
def test_other_assertions_of_a_passkey_do_not_count(wrong: dict[str, object], why: str) -> None:
    made = Passkey().sign(**wrong)  # type: ignore[arg-type]
    with pytest.raises(InvalidSignedWrite, match=why):
        signers_of(STATEMENT, Signed((made,)))


def test_a_signature_of_another_passkey_does_not_count() -> None:
    ada, eve = Passkey(), Passkey()
    forged = msgspec.structs.replace(eve.sign(), key=ada.key)
    with pytest.raises(InvalidSignedWrite, match="not of this write"):
        signers_of(STATEMENT, Signed((forged,)))


@pytest.mark.parametrize("text", ["", "ada", "ada+00000000+AQ==", "a b+00000000+" + "A" * 44, "ada+" * 200])
def test_texts_that_are_no_keys(text: str) -> None:
    with pytest.raises(InvalidSignedWrite):
        SignerKey.parse(text)


def test_data_of_a_browser_is_refused_however_deep_it_is() -> None:
    """Replicas check signatures while they apply a write: any other error than a refusal stops them all."""
    data = b'{"type":"webauthn.get","x":' + b"[" * 1_500
    made = msgspec.structs.replace(Passkey().sign(), client_data=b64encode(data).decode())
    with pytest.raises(InvalidSignedWrite, match="client_data"):
        signers_of(STATEMENT, Signed((made,)))


def test_the_names_of_keys_do_not_depend_on_the_version_of_python() -> None:
    """Replicas may run different ones, and must accept the same rules."""
    key = SignerKey.parse(Passkey().key)
    for name in ("Zoë", "\u1c89da"):  # The second one begins with a letter that Python knows from 3.14 on.
        assert SignerKey.parse(str(key._replace(name=name))).name == name
    for name in ("a b", "a\u00a0b", "a\u202eb", "a\x7f", "a\u200bb"):
        with pytest.raises(InvalidSignedWrite):
            SignerKey.parse(str(key._replace(name=name)))
