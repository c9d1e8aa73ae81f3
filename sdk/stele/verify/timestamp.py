"""Verify timestamps (RFC 3161), which prove when a checkpoint existed.

The stamped data is the text of the checkpoint (C2SP tlog-checkpoint) without signatures, so that `openssl ts
-verify` can check a token as well.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from rfc3161_client import TimeStampResponse, VerifierBuilder, decode_timestamp_response
from rfc3161_client.tsp import TimeStampTokenInfo

from stele.verify.errors import InvalidTimestamp

TOKEN_SIZE_BYTES_MAX = 64 << 10
AUTHORITIES_SIZE_BYTES_MAX = 1 << 20
_DIGESTS: Final = ("sha256", "sha384", "sha512")


@contextmanager
def _refusing() -> Iterator[None]:
    """Turn every error into InvalidTimestamp.

    The libraries decode parts of a token lazily, and raise errors of many types for malformed ones.
    """
    try:
        yield
    except Exception as error:
        raise InvalidTimestamp(f"the timestamp does not hold: {error}") from error


def parse_authorities(pem: bytes) -> list[x509.Certificate]:
    """Parse the certificates of trusted timestamp authorities.

    Raises InvalidTimestamp.
    """
    try:
        return x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise InvalidTimestamp(f"not a PEM file of certificates: {error}") from None


def check_stamped(response: bytes, text: str) -> None:
    """Check that a timestamp covers the checkpoint `text`, from any authority. Raises InvalidTimestamp."""
    check_size(response)
    with _refusing():
        found = decode_timestamp_response(response).tst_info.message_imprint.message
    if found not in [hashlib.new(name, text.encode()).digest() for name in _DIGESTS]:
        raise InvalidTimestamp("the timestamp is not of this checkpoint")


def stated_by(response: bytes) -> tuple[datetime, str]:
    """The latest time that a timestamp allows, and the name of its signer, without checking either.

    Raises InvalidTimestamp.
    """
    check_size(response)
    with _refusing():
        decoded = decode_timestamp_response(response)
        names = [each.subject for each in _of_signer(decoded)]
        name = [str(each.value) for each in names[0]] if names else ["no name"]
        return _latest(decoded.tst_info), ", ".join(reversed(name))


def verify_timestamp(response: bytes, text: str, authorities: Sequence[x509.Certificate]) -> datetime:
    """The time by which the checkpoint `text` existed: the stated one plus its stated accuracy.

    `response` is a TimeStampResp (DER) of one of `authorities`. Certificates must have been valid at that
    time, not today. Raises InvalidTimestamp.
    """
    check_size(response)
    with _refusing():
        decoded = decode_timestamp_response(response)
        # The library could check the signature with one certificate, and the key's purpose with another.
        if len(_of_signer(decoded, authorities)) > 1:
            raise ValueError("several certificates claim to be that of its signer")
        VerifierBuilder(roots=list(authorities)).build().verify_message(decoded, text.encode())
        return _latest(decoded.tst_info)


def _latest(stated: TimeStampTokenInfo) -> datetime:
    """The upper limit of a token's time (RFC 3161, section 2.4.2)."""
    # The library's types omit that the accuracy and its members are optional.
    parts = [getattr(stated.accuracy, name, None) or 0 for name in ("seconds", "millis", "micros")]
    accuracy = timedelta(seconds=parts[0], milliseconds=parts[1], microseconds=parts[2])
    return stated.gen_time.astimezone(UTC) + accuracy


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
