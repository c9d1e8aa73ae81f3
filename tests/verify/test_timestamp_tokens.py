"""Timestamps that OpenSSL does not make: with RSASSA-PSS, exact times, and wrong attributes."""

from __future__ import annotations

import hashlib
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat import asn1
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

from stele.client.models import Timestamp
from stele.format.note import sign_note
from stele.report.timestamps import Coverage
from stele.verify.checkpoint import Checkpoint
from stele.verify.errors import InvalidTimestamp
from stele.verify.timestamp import (
    TOKEN_SIZE_BYTES_MAX,
    check_stamped,
    parse_authorities,
    stamped_data,
    stated_by,
    verify_timestamp,
)
from tests.verify.journal import KEY

TEXT = f"bank/loans\n1\n{b64encode(bytes(32)).decode()}\n"
PSS = padding.PSS(padding.MGF1(SHA256()), 32)
KEYS = [rsa.generate_private_key(65537, 2048) for _ in range(3)]
IS_CA = x509.BasicConstraints(ca=True, path_length=None)
FOR_TIMESTAMPS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.TIME_STAMPING])
FOR_SERVERS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
ENCRYPTS = x509.KeyUsage(False, False, True, False, False, False, False, False, False)


class Holder(NamedTuple):
    certificate: x509.Certificate
    key: rsa.RSAPrivateKey


def certified(
    name: str, key: int, issuer: Holder | None, *extensions: x509.ExtensionType, public=None, serial=None
) -> Holder:
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject,
        subject,
        public or KEYS[key].public_key(),
        serial or x509.random_serial_number(),
        datetime(2020, 1, 1, tzinfo=UTC),
        datetime(2022, 1, 1, tzinfo=UTC),
    )
    for each in extensions:
        builder = builder.add_extension(each, critical=True)
    return Holder(builder.sign(issuer.key if issuer else KEYS[key], SHA256(), rsa_padding=PSS), KEYS[key])


ROOT = certified("root", 0, None, IS_CA)
ISSUER = certified("issuer", 1, ROOT, IS_CA)
SIGNER = certified("signer", 2, ISSUER, FOR_TIMESTAMPS)


def der(tag: int, *members: bytes) -> bytes:
    return bytes([tag]) + asn1.encode_der(b"".join(members))[1:]


def oid(text: str) -> bytes:
    return asn1.encode_der(x509.ObjectIdentifier(text))


def attribute(name: str, value: bytes) -> bytes:
    return der(0x30, oid(f"1.2.840.113549.1.9.{name}"), der(0x31, value))


TST_INFO = oid("1.2.840.113549.1.9.16.1.4")
HASH = der(0x30, oid("2.16.840.1.101.3.4.2.1"), der(5))
OTHER_HASH = der(0x30, oid("2.16.840.1.101.3.4.2.2"), der(5))


def pss_parameters(
    digest: bytes = HASH, mask: str = "8", mask_digest: bytes = HASH, salt: int | None = 32, more: bytes = b""
) -> bytes:
    masking = der(0x30, oid(f"1.2.840.113549.1.1.{mask}"), mask_digest)
    salting = b"" if salt is None else der(0xA2, asn1.encode_der(salt))
    return der(0x30, der(0xA0, digest), der(0xA1, masking), salting, more)


PSS_PARAMETERS = pss_parameters()


@dataclass(frozen=True)
class Token:
    is_pss: bool = False
    time: str = "20210101235959Z"
    accuracy: bytes = b""
    text: str = TEXT
    status: int = 0
    signer: Holder = SIGNER
    issuer: Holder = ISSUER
    content_type: bytes = TST_INFO
    has_attributes: bool = True
    names_certificate: bool = True
    named: tuple[Holder, ...] = ()
    parameters: bytes = PSS_PARAMETERS
    salt_size_bytes: int = 32
    nonce: bytes = b""
    imprint_hash: tuple[bytes, str] = (HASH, "sha256")
    signer_count: int = 1
    certificates: tuple[Holder, ...] | None = None

    def encoded(self) -> bytes:
        certificate, key = self.signer
        algorithm, name = self.imprint_hash
        imprint = der(0x30, algorithm, der(4, hashlib.new(name, self.text.encode()).digest()))
        one, time = der(2, b"\1"), der(0x18, self.time.encode())
        content = der(0x30, one, oid("1.2.3"), imprint, one, time, self.accuracy, self.nonce)
        prints = [each.certificate.fingerprint(SHA256()) for each in self.named or (self.signer,)]
        named = der(0x30, der(0x30, *[der(0x30, der(4, each)) for each in prints]))
        attributes = [
            attribute("3", self.content_type),
            attribute("4", der(4, hashlib.sha256(content).digest())),
            attribute("16.2.47", named) if self.names_certificate else b"",
        ]
        signed = der(0x31, *attributes) if self.has_attributes else content
        pss, pkcs1 = oid("1.2.840.113549.1.1.10") + self.parameters, oid("1.2.840.113549.1.1.1") + der(5)
        salted = padding.PSS(padding.MGF1(SHA256()), self.salt_size_bytes)
        signer = der(
            0x30,
            one,
            der(0x30, certificate.issuer.public_bytes(), asn1.encode_der(certificate.serial_number)),
            HASH,
            der(0xA0, *attributes) if self.has_attributes else b"",
            der(0x30, pss if self.is_pss else pkcs1),
            der(4, key.sign(signed, salted if self.is_pss else padding.PKCS1v15(), SHA256())),
        )
        holders = self.certificates or (self.signer, self.issuer)
        chain = sorted(each.certificate.public_bytes(Encoding.DER) for each in holders)
        wrapped = der(0x30, TST_INFO, der(0xA0, der(4, content)))
        signers = der(0x31, signer * self.signer_count)
        data = der(0x30, der(2, b"\3"), der(0x31, HASH), wrapped, der(0xA0, *chain), signers)
        status = der(0x30, asn1.encode_der(self.status))
        return der(0x30, status, der(0x30, oid("1.2.840.113549.1.7.2"), der(0xA0, data)))


def verified(reply: bytes) -> datetime:
    return verify_timestamp(reply, TEXT, [ROOT.certificate])


@pytest.mark.parametrize("is_pss", [False, True])
@pytest.mark.parametrize(
    ("time", "accuracy", "latest"),
    [
        ("20210101235959Z", b"", "2021-01-01T23:59:59Z"),
        ("20210101235959.9Z", der(0x30, der(0x80, b"\0\xc8")), "2021-01-02T00:00:00.1Z"),
        ("20210101235959.0000001Z", b"", "2021-01-01T23:59:59.000001Z"),
        (
            "20210101235959.5Z",
            der(0x30, der(2, b"\1"), der(0x80, b"\x03\xe7"), der(0x81, b"\x03\xe7")),
            "2021-01-02T00:00:01.499999Z",
        ),
    ],
)
def test_the_time_is_never_too_early(is_pss: bool, time: str, accuracy: bytes, latest: str) -> None:
    reply = Token(is_pss, time, accuracy).encoded()
    assert verified(reply) == stated_by(reply)[0] == datetime.fromisoformat(latest)


def test_a_report_rounds_the_time_up() -> None:
    stamp = Timestamp(1, bytes(32).hex(), Token(time="20210101235959.1Z").encoded())
    coverage = Coverage("bank/loans", [ROOT.certificate], lambda _: iter([stamp]), "2021-02-01T00:00:00Z")
    coverage.append(0, "2021-01-01T23:00:00Z", lambda: bytes(32), is_of_period=True)
    assert [each.at for each in coverage.finish().stamps] == ["2021-01-02T00:00:00Z"]


BOTH_PURPOSES = x509.ExtendedKeyUsage([*FOR_TIMESTAMPS, *FOR_SERVERS])
INVALID = {
    "no attributes": Token(has_attributes=False),
    "signed as data": Token(content_type=oid("1.2.840.113549.1.7.1")),
    "certificate not named": Token(names_certificate=False),
    "another certificate of its key": Token(named=(certified("signer", 2, ISSUER, FOR_TIMESTAMPS),)),
    "signer not named first": Token(named=(ISSUER, SIGNER)),
    "another checkpoint": Token(text="another"),
    "not granted": Token(status=2),
    "expired": Token(time="20230101000000Z"),
    "negative accuracy": Token(accuracy=der(0x30, der(2, b"\xff"))),
    "another key": Token(signer=Holder(SIGNER.certificate, KEYS[0])),
    "no purpose": Token(signer=certified("signer", 2, ISSUER)),
    "a server": Token(signer=certified("signer", 2, ISSUER, FOR_SERVERS)),
    "also a server": Token(signer=certified("signer", 2, ISSUER, BOTH_PURPOSES)),
    "signer only encrypts": Token(signer=certified("signer", 2, ISSUER, FOR_TIMESTAMPS, ENCRYPTS)),
    "another root": Token(issuer=certified("issuer", 1, certified("root", 2, None, IS_CA), IS_CA)),
    "issuer unconstrained": Token(issuer=certified("issuer", 1, ROOT)),
    "issuer no CA": Token(issuer=certified("issuer", 1, ROOT, x509.BasicConstraints(False, None))),
    "issuer only encrypts": Token(issuer=certified("issuer", 1, ROOT, IS_CA, ENCRYPTS)),
}


@pytest.mark.parametrize("is_pss", [False, True])
@pytest.mark.parametrize("fault", INVALID)
def test_an_invalid_token_is_refused(fault: str, is_pss: bool) -> None:
    with pytest.raises(InvalidTimestamp):
        verified(replace(INVALID[fault], is_pss=is_pss).encoded())


@pytest.mark.parametrize("is_pss", [False, True])
@pytest.mark.parametrize("usage", [0, 1], ids=["digital signature", "content commitment"])
def test_a_token_may_name_its_chain_and_restrict_its_keys(usage: int, is_pss: bool) -> None:
    signs, certifies = (x509.KeyUsage(*[at == bit for at in range(9)]) for bit in (usage, 5))
    issuer = certified("issuer", 1, ROOT, IS_CA, certifies)
    signer = certified("signer", 2, issuer, FOR_TIMESTAMPS, signs)
    assert verified(Token(is_pss, signer=signer, issuer=issuer, named=(signer, issuer)).encoded())


TWIN = certified("twin", 2, ISSUER, FOR_TIMESTAMPS, serial=SIGNER.certificate.serial_number)
ELLIPTIC = certified(
    "signer", 2, ISSUER, FOR_TIMESTAMPS, public=ec.derive_private_key(1, ec.SECP256R1()).public_key()
)
PSS_TOKEN = Token(is_pss=True)
REFUSALS = {
    "several certificates": Token(certificates=(SIGNER, TWIN, ISSUER)).encoded(),
    "2 signers": replace(PSS_TOKEN, signer_count=2).encoded(),
    "other content": PSS_TOKEN.encoded().replace(b"20210101235959Z", b"20200101235959Z"),
    "lacks the certificate": replace(PSS_TOKEN, certificates=(ISSUER,)).encoded(),
    "is not SHA-256": replace(
        PSS_TOKEN, imprint_hash=(der(0x30, oid("1.3.14.3.2.26"), der(5)), "sha1")
    ).encoded(),
    "lacks the parameters": replace(PSS_TOKEN, parameters=b"").encoded(),
    "needs an RSA key": replace(PSS_TOKEN, signer=ELLIPTIC).encoded(),
}


@pytest.mark.parametrize("fault", REFUSALS)
def test_a_refusal_names_the_fault(fault):
    with pytest.raises(InvalidTimestamp, match=fault):
        verified(REFUSALS[fault])


@pytest.mark.parametrize("read", [verified, stated_by])
def test_a_granted_request_has_a_token(read):
    with pytest.raises(InvalidTimestamp):
        read(der(0x30, der(0x30, der(2, b"\0"))))


@pytest.mark.parametrize("token", [Token(time="20210101235959+0100"), INVALID["negative accuracy"]])
def test_no_time_is_stated_with_an_offset_or_a_negative_accuracy(token):
    with pytest.raises(InvalidTimestamp, match="its time or its accuracy"):
        stated_by(token.encoded())


@pytest.mark.parametrize("nonce", [b"", der(2, b"\6")])
def test_a_reply_has_the_nonce_of_its_request(nonce):
    assert verify_timestamp(Token(nonce=der(2, b"\7")).encoded(), TEXT, [ROOT.certificate], nonce=7)
    with pytest.raises(InvalidTimestamp, match="nonce"):
        verify_timestamp(Token(nonce=nonce).encoded(), TEXT, [ROOT.certificate], nonce=7)


def oversized(text=TEXT):
    """A valid token, which an unused certificate makes too large."""
    filler = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), bytes(TOKEN_SIZE_BYTES_MAX))
    return Token(text=text, certificates=(SIGNER, ISSUER, certified("unused", 1, ROOT, filler))).encoded()


@pytest.mark.parametrize("read", [verified, stated_by, lambda reply: check_stamped(reply, TEXT)])
def test_a_token_that_is_too_large_is_not_decoded(read):
    with pytest.raises(InvalidTimestamp, match="bytes of a timestamp"):
        read(oversized())


def test_a_token_and_its_note_are_for_their_checkpoint_even_without_an_authority():
    note = sign_note(TEXT, KEY)
    token = Token(text=note).encoded()
    check_stamped(token, stamped_data(Checkpoint("bank/loans", 1, bytes(32)), note))
    with pytest.raises(InvalidTimestamp, match="not for this checkpoint"):
        check_stamped(token, TEXT)
    with pytest.raises(InvalidTimestamp, match="another checkpoint"):
        stamped_data(Checkpoint("bank/loans", 2, bytes(32)), note)


def test_authorities_are_certificates_in_pem():
    assert parse_authorities(ROOT.certificate.public_bytes(Encoding.PEM)) == [ROOT.certificate]
    with pytest.raises(InvalidTimestamp, match="PEM"):
        parse_authorities(ROOT.certificate.public_bytes(Encoding.DER))


@pytest.mark.system
@pytest.mark.filterwarnings("ignore")  # The library warns of odd certificates.
def test_no_changed_byte_changes_the_time_of_a_token_with_pss() -> None:
    reply = Token(is_pss=True).encoded()
    true_time = verified(reply)
    for place in range(len(reply)):
        with suppress(InvalidTimestamp):
            assert verified(reply[:place] + bytes([reply[place] ^ 1]) + reply[place + 1 :]) == true_time


WRONG_PARAMETERS = {
    "absent": b"",
    "SHA-1 by default": der(0x30),
    "hash": pss_parameters(digest=OTHER_HASH),
    "mask": pss_parameters(mask="9"),
    "hash of the mask": pss_parameters(mask_digest=OTHER_HASH),
    "salt": pss_parameters(salt=31),
    "default salt": pss_parameters(salt=None),
    "negative salt": pss_parameters(salt=-2),
    "huge salt": pss_parameters(salt=(1 << 32) - 2),
    "trailer": pss_parameters(more=der(0xA3, der(2, b"\2"))),
}


@pytest.mark.parametrize("fault", WRONG_PARAMETERS)
def test_parameters_of_pss_must_be_those_used(fault: str) -> None:
    with pytest.raises(InvalidTimestamp):
        verified(Token(is_pss=True, parameters=WRONG_PARAMETERS[fault]).encoded())


def test_the_salt_has_20_bytes_by_default() -> None:
    assert verified(Token(is_pss=True, parameters=pss_parameters(salt=None), salt_size_bytes=20).encoded())


def for_pss_only(holder: Holder, issuer: Holder) -> Holder:
    """The library does not build such certificates."""
    algorithm = der(0x30, oid("1.2.840.113549.1.1.10"), PSS_PARAMETERS)
    public = holder.key.public_key()
    plain = public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    restricted = der(0x30, algorithm, der(3, b"\0", public.public_bytes(Encoding.DER, PublicFormat.PKCS1)))
    signed = der(0x30, holder.certificate.tbs_certificate_bytes[4:].replace(plain, restricted))
    encoded = der(0x30, signed, algorithm, der(3, b"\0", issuer.key.sign(signed, PSS, SHA256())))
    certificate = x509.load_der_x509_certificate(encoded)
    assert certificate.public_key_algorithm_oid.dotted_string == "1.2.840.113549.1.1.10"
    return Holder(certificate, holder.key)


def test_the_signer_may_have_a_key_for_pss_only() -> None:
    assert verified(Token(is_pss=True, signer=for_pss_only(SIGNER, ISSUER)).encoded())


@pytest.mark.parametrize("name", ["root", "issuer"])
def test_an_authority_with_a_key_for_pss_only_is_named(name: str) -> None:
    root = for_pss_only(ROOT, ROOT) if name == "root" else ROOT
    issuer = for_pss_only(ISSUER, ROOT) if name == "issuer" else ISSUER
    assert verify_timestamp(Token(issuer=issuer).encoded(), TEXT, [root.certificate])
    with pytest.raises(InvalidTimestamp, match=f"'CN={name}' has a key of the type RSA-PSS"):
        verify_timestamp(Token(is_pss=True, issuer=issuer).encoded(), TEXT, [root.certificate])


@pytest.mark.parametrize("is_pss", [False, True])
def test_granted_with_changes_is_granted(is_pss: bool) -> None:
    token = Token(status=1, is_pss=is_pss).encoded()
    assert verify_timestamp(token, TEXT, [ROOT.certificate]) == datetime(2021, 1, 1, 23, 59, 59, tzinfo=UTC)
