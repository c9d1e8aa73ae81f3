"""ASN.1 structures of timestamps (RFC 3161 and RFC 5652).

The library rfc3161_client does not show the signed attributes, and drops the fraction of a token's time.
"""

from __future__ import annotations

from typing import Annotated

from cryptography.hazmat import asn1
from cryptography.x509 import ObjectIdentifier


@asn1.sequence
class Accuracy:
    seconds: int | None
    millis: Annotated[int | None, asn1.Implicit(0)]
    micros: Annotated[int | None, asn1.Implicit(1)]


@asn1.sequence
class TstInfo:
    version: int
    policy: ObjectIdentifier
    message_imprint: asn1.TLV
    serial_number: asn1.TLV
    gen_time: asn1.TLV
    accuracy: Accuracy | None
    ordering: bool | None
    nonce: int | None
    authority: Annotated[list[asn1.TLV] | None, asn1.Implicit(0)]
    extensions: Annotated[list[asn1.TLV] | None, asn1.Implicit(1)]


@asn1.sequence
class Content:
    type: ObjectIdentifier
    data: Annotated[bytes, asn1.Explicit(0)]


@asn1.sequence
class Attribute:
    type: ObjectIdentifier
    values: asn1.SetOf[asn1.TLV]


@asn1.sequence
class MaskAlgorithm:
    type: ObjectIdentifier
    hash: list[asn1.TLV]


@asn1.sequence
class PssParameters:
    """RSASSA-PSS-params (RFC 4055, section 3.1). Absent algorithms mean SHA-1."""

    hash: Annotated[list[asn1.TLV] | None, asn1.Explicit(0)]
    mask: Annotated[MaskAlgorithm | None, asn1.Explicit(1)]
    salt_size_bytes: Annotated[int | None, asn1.Explicit(2)]
    trailer: Annotated[int | None, asn1.Explicit(3)]


@asn1.sequence
class SignerInfo:
    version: int
    signer: asn1.TLV
    digest_algorithm: list[asn1.TLV]
    signed_attributes: Annotated[list[Attribute] | None, asn1.Implicit(0)]
    signature_algorithm: list[asn1.TLV]
    signature: bytes
    unsigned_attributes: Annotated[list[asn1.TLV] | None, asn1.Implicit(1)]


@asn1.sequence
class Attributes:
    """Wraps a signer's signed attributes for DER, because the library encodes only classes."""

    members: list[Attribute]


@asn1.sequence
class SignedData:
    version: int
    digest_algorithms: asn1.TLV
    content: Content
    certificates: Annotated[list[asn1.TLV] | None, asn1.Implicit(0)]
    revocation_lists: Annotated[list[asn1.TLV] | None, asn1.Implicit(1)]
    signers: asn1.SetOf[SignerInfo]


@asn1.sequence
class Token:
    type: ObjectIdentifier
    signed_data: Annotated[SignedData, asn1.Explicit(0)]


@asn1.sequence
class Reply:
    status: list[asn1.TLV]
    token: Token | None


@asn1.sequence
class CertificateId:
    """ESSCertID and ESSCertIDv2 (RFC 5035). Only the second can name an algorithm."""

    algorithm: list[asn1.TLV] | None
    hash: bytes
    issuer_and_serial: list[asn1.TLV] | None


@asn1.sequence
class SigningCertificate:
    certificates: list[CertificateId]
    policies: list[asn1.TLV] | None


def as_granted(reply: bytes) -> bytes:
    """A reply with the status "granted" in place of "granted with changes", which the library refuses.

    No signature covers the status. Raises ValueError.
    """
    decoded = asn1.decode_der(Reply, reply)
    if not decoded.status or decoded.status[0].parse(int) != 1:
        return reply
    decoded.status[0] = asn1.decode_der(asn1.TLV, asn1.encode_der(0))
    return asn1.encode_der(decoded)
