"""Verify timestamps (RFC 3161), which prove when a checkpoint existed.

The stamped data, `text` below, is the signed checkpoint (C2SP tlog-checkpoint), so that `openssl ts -verify`
can check a token as well. Earlier versions stamped the checkpoint without its signatures.
"""

from __future__ import annotations

import hashlib
import re
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from math import ceil
from typing import Final

from cryptography import x509
from cryptography.hazmat import asn1
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import SignatureAlgorithmOID
from rfc3161_client import TimeStampResponse, VerifierBuilder, decode_timestamp_response
from rfc3161_client.tsp import PKIStatus

from stele.verify.checkpoint import Checkpoint
from stele.verify.errors import InvalidTimestamp
from stele.verify.note import split_note
from stele.verify.timestamp_der import (
    Accuracy,
    Reply,
    SignedData,
    SignerInfo,
    SigningCertificate,
    TstInfo,
    as_granted,
)

TOKEN_SIZE_BYTES_MAX = 64 << 10
AUTHORITIES_SIZE_BYTES_MAX = 1 << 20
_DIGESTS: Final = {
    "2.16.840.1.101.3.4.2.1": hashes.SHA256(),
    "2.16.840.1.101.3.4.2.2": hashes.SHA384(),
    "2.16.840.1.101.3.4.2.3": hashes.SHA512(),
}
_TST_INFO: Final = x509.ObjectIdentifier("1.2.840.113549.1.9.16.1.4")
_CONTENT_TYPE: Final = "1.2.840.113549.1.9.3"
_MESSAGE_DIGEST: Final = "1.2.840.113549.1.9.4"
_SIGNING_CERTIFICATES: Final = {"1.2.840.113549.1.9.16.2.12": "sha1", "1.2.840.113549.1.9.16.2.47": "sha256"}
"""The attributes that name the signer's certificate, with their default hash."""

_generalized_time = re.compile(r"([0-9]{14})(\.[0-9]+)?Z").fullmatch


@contextmanager
def _refusing() -> Iterator[None]:
    """Turn every error into InvalidTimestamp.

    The libraries decode parts of a token lazily, and raise errors of many types for malformed ones.
    """
    try:
        yield
    except Exception as error:
        raise InvalidTimestamp(f"the timestamp is invalid: {error}") from error


def parse_authorities(pem: bytes) -> list[x509.Certificate]:
    """Parse the certificates of trusted timestamp authorities.

    Raises InvalidTimestamp.
    """
    try:
        return x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise InvalidTimestamp(f"not a PEM file of certificates: {error}") from None


def stamped_data(checkpoint: Checkpoint, note: str | None) -> str:
    """The data that a timestamp of `checkpoint` covers: its `note`, or without one its text.

    Checks no signature. Raises InvalidTimestamp for the note of another checkpoint.
    """
    text = f"{checkpoint.origin}\n{checkpoint.size}\n{b64encode(checkpoint.root).decode()}\n"
    if note is None:
        return text
    with _refusing():
        if split_note(note)[0] != text:
            raise ValueError("its note is for another checkpoint")
    return note


def check_stamped(response: bytes, text: str) -> None:
    """Check that a timestamp covers the checkpoint `text`, from any authority. Raises InvalidTimestamp."""
    check_size(response)
    with _refusing():
        found = decode_timestamp_response(response).tst_info.message_imprint.message
    if found not in [hashlib.new(each.name, text.encode()).digest() for each in _DIGESTS.values()]:
        raise InvalidTimestamp("the timestamp is not for this checkpoint")


def stated_by(response: bytes) -> tuple[datetime, str]:
    """The latest time that a timestamp allows, and the name of its signer, without checking either.

    Raises InvalidTimestamp.
    """
    check_size(response)
    with _refusing():
        decoded = decode_timestamp_response(response)
        names = [each.subject for each in _of_signer(decoded)]
        name = [str(each.value) for each in names[0]] if names else ["no name"]
        return _latest(_stated(_signed_data(response))), ", ".join(reversed(name))


def verify_timestamp(
    response: bytes, text: str, authorities: Sequence[x509.Certificate], *, nonce: int | None = None
) -> datetime:
    """The time by which the checkpoint `text` existed: the stated one plus its stated accuracy.

    `response` is a TimeStampResp (DER) of one of `authorities`. Certificates must have been valid at that
    time, not today. `nonce` is that of the request, if it is known. Raises InvalidTimestamp.
    """
    check_size(response)
    with _refusing():
        decoded = decode_timestamp_response(as_granted(response))
        if decoded.status != PKIStatus.GRANTED:
            reason = " ".join(decoded.status_string)
            raise ValueError(f"the authority did not grant the request (status {decoded.status}): {reason!r}")
        # The library could check the signature with one certificate, and the key's purpose with another.
        if len(_of_signer(decoded, authorities)) > 1:
            raise ValueError("several certificates claim to be that of its signer")
        signed = _signed_data(response)
        signer = _signer(signed)
        for certificate in _of_signer(decoded, authorities):
            _check_named(signer, certificate)
        if signer.signature_algorithm[0].parse(x509.ObjectIdentifier) == SignatureAlgorithmOID.RSASSA_PSS:
            _verify_pss(decoded, signer, signed.content.data, text, authorities)
        else:
            VerifierBuilder(roots=list(authorities)).build().verify_message(decoded, text.encode())
        stated = _stated(signed)
        if nonce is not None and stated.nonce != nonce:
            raise ValueError("it lacks the nonce of the request")
        return _latest(stated)


def _signed_data(response: bytes) -> SignedData:
    token = asn1.decode_der(Reply, response).token
    if token is None:
        raise AssertionError("rfc3161_client refuses a reply without a token")
    return token.signed_data


def _stated(signed: SignedData) -> TstInfo:
    return asn1.decode_der(TstInfo, signed.content.data)


def _signer(signed: SignedData) -> SignerInfo:
    """The only signer, which must have signed the content as a timestamp (RFC 3161, section 2.4.2)."""
    signers = signed.signers.as_list()
    if len(signers) != 1:
        raise ValueError(f"it has {len(signers)} signers instead of one")
    types = [each.parse(x509.ObjectIdentifier) for each in _values(signers[0], _CONTENT_TYPE)]
    if types != [_TST_INFO] or signed.content.type != _TST_INFO:
        raise ValueError("its signed attributes lack the content type of a timestamp")
    if not _values(signers[0], *_SIGNING_CERTIFICATES):
        raise ValueError("its signed attributes do not name the signer's certificate")
    return signers[0]


def _check_named(signer: SignerInfo, certificate: x509.Certificate) -> None:
    """Check that the signer meant this certificate, and not another one for its key (RFC 5035)."""
    for attribute, default in _SIGNING_CERTIFICATES.items():
        for value in _values(signer, attribute):
            named = value.parse(SigningCertificate).certificates[0]
            name = (
                _digest(named.algorithm[0].parse(x509.ObjectIdentifier)).name if named.algorithm else default
            )
            if named.hash != hashlib.new(name, certificate.public_bytes(Encoding.DER)).digest():
                raise ValueError("its signed attributes name another certificate than its signer's")


def _values(signer: SignerInfo, *types: str) -> list[asn1.TLV]:
    """The values of the signed attributes of these types."""
    found = [each for each in signer.signed_attributes or () if each.type.dotted_string in types]
    return [value for each in found for value in each.values.as_list()]


def _verify_pss(
    decoded: TimeStampResponse,
    signer: SignerInfo,
    content: bytes,
    text: str,
    authorities: Sequence[x509.Certificate],
) -> None:
    """Verify a timestamp's digests, RSASSA-PSS signature and certificates; rfc3161_client cannot."""
    from stele.verify.timestamp_pss import check_chain, check_signature  # Few authorities use it.

    imprint = decoded.tst_info.message_imprint
    if imprint.message != hashlib.new(_digest(imprint.hash_algorithm).name, text.encode()).digest():
        raise ValueError("it is not for this checkpoint")
    digest = _digest(signer.digest_algorithm[0].parse(x509.ObjectIdentifier))
    signed_digests = [each.parse(bytes) for each in _values(signer, _MESSAGE_DIGEST)]
    if signed_digests != [hashlib.new(digest.name, content).digest()]:
        raise ValueError("its signature covers other content")
    certificate = next(iter(_of_signer(decoded)), None)
    if certificate is None:
        raise ValueError("it lacks the certificate of its signer")
    check_signature(signer, certificate, digest)
    others = [x509.load_der_x509_certificate(each) for each in decoded.signed_data.certificates]
    check_chain(certificate, others, authorities, decoded.tst_info.gen_time)


def _digest(algorithm: x509.ObjectIdentifier) -> hashes.HashAlgorithm:
    if algorithm.dotted_string not in _DIGESTS:
        raise ValueError(f"the hash {algorithm.dotted_string} is not SHA-256, SHA-384 or SHA-512")
    return _DIGESTS[algorithm.dotted_string]


def _latest(stated: TstInfo) -> datetime:
    """The upper limit of a token's time (RFC 3161, section 2.4.2), rounded up to microseconds."""
    time = _generalized_time(bytes(stated.gen_time.data).decode())
    accuracy = stated.accuracy or Accuracy(seconds=None, millis=None, micros=None)
    seconds, millis, micros = accuracy.seconds or 0, accuracy.millis or 0, accuracy.micros or 0
    if time is None or min(seconds, millis, micros) < 0:
        raise ValueError("its time or its accuracy is malformed")
    micros += ceil(Fraction(time[2] or 0) * 1_000_000)
    whole = datetime.strptime(time[1], "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    return whole + timedelta(seconds=seconds, milliseconds=millis, microseconds=micros)


def _of_signer(decoded: TimeStampResponse, others: Sequence[x509.Certificate] = ()) -> set[x509.Certificate]:
    """The certificates with the signer's issuer and serial number.

    Those in the token are not signed, so anybody can add one.
    """
    signers = {(each.issuer, each.serial_number) for each in decoded.signed_data.signer_infos}
    known = [*map(x509.load_der_x509_certificate, decoded.signed_data.certificates), *others]
    return {each for each in known if (each.issuer, each.serial_number) in signers}


def check_size(response: bytes) -> None:
    """Raises InvalidTimestamp if `response` is too large to decode."""
    size_bytes = len(response)
    if size_bytes > TOKEN_SIZE_BYTES_MAX:
        raise InvalidTimestamp(
            "bytes of a timestamp", expected=f"<= {TOKEN_SIZE_BYTES_MAX}", found=size_bytes
        )
