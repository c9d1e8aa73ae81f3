"""Verify timestamps that are signed with RSASSA-PSS (RFC 4056), which rfc3161_client refuses."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat import asn1
from cryptography.hazmat.primitives.asymmetric.padding import MGF1, PSS
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.hashes import HashAlgorithm
from cryptography.x509.oid import ExtendedKeyUsageOID, PublicKeyAlgorithmOID
from cryptography.x509.verification import (
    Criticality,
    ExtensionPolicy,
    Policy,
    PolicyBuilder,
    Store,
    VerificationError,
)

from stele.verify.timestamp_der import Attributes, PssParameters, SignerInfo

_MGF1: Final = x509.ObjectIdentifier("1.2.840.113549.1.1.8")
_SALT_SIZE_BYTES_DEFAULT = 20


def _check_issuer_usage(_policy: Policy, _certificate: x509.Certificate, usage: x509.KeyUsage | None) -> None:
    if usage is not None and not usage.key_cert_sign:
        raise ValueError("an issuer's key must be for signing certificates")


def _check_signer_usage(_policy: Policy, _certificate: x509.Certificate, usage: x509.KeyUsage | None) -> None:
    if usage is not None and not (usage.digital_signature or usage.content_commitment):
        raise ValueError("the signer's key must be for signatures")


def _check_purpose(_policy: Policy, _certificate: x509.Certificate, usage: x509.ExtendedKeyUsage) -> None:
    if list(usage) != [ExtendedKeyUsageOID.TIME_STAMPING]:
        raise ValueError("the signer's key must be for timestamps only")


_ISSUERS: Final = (
    ExtensionPolicy.permit_all()
    .require_present(x509.BasicConstraints, Criticality.AGNOSTIC, None)
    .may_be_present(x509.KeyUsage, Criticality.AGNOSTIC, _check_issuer_usage)
)
_SIGNER: Final = (
    ExtensionPolicy.permit_all()
    .require_present(x509.ExtendedKeyUsage, Criticality.CRITICAL, _check_purpose)
    .may_be_present(x509.KeyUsage, Criticality.AGNOSTIC, _check_signer_usage)
)


def check_chain(
    signer: x509.Certificate,
    others: Sequence[x509.Certificate],
    authorities: Sequence[x509.Certificate],
    at: datetime,
) -> None:
    """Check that one of `authorities` had certified `signer` for timestamps at that time.

    Raises ValueError and cryptography's VerificationError.
    """
    builder = PolicyBuilder().store(Store(list(authorities))).time(at)
    verifier = builder.extension_policies(ca_policy=_ISSUERS, ee_policy=_SIGNER).build_client_verifier()
    try:
        verifier.verify(signer, list(others))
    except VerificationError as error:
        # The library refuses issuers with such keys, and has no setting to permit them.
        issuers = {each.issuer for each in (signer, *others)}
        for each in (*authorities, *others):
            if each.subject in issuers and each.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
                raise ValueError(
                    f"the certificate authority {each.subject.rfc4514_string()!r} has a key of the type "
                    "RSA-PSS, which is not supported for timestamps that are signed with RSASSA-PSS: use an "
                    "authority that signs with ECDSA or PKCS #1 v1.5, or has other keys in its chain"
                ) from error
        raise


def _declared_salt_size(info: SignerInfo) -> int:
    """The declared PSS salt length. Raises ValueError unless content, PSS and MGF1 use the same hash."""
    if len(info.signature_algorithm) != 2:
        raise ValueError("it lacks the parameters of RSASSA-PSS")
    declared = info.signature_algorithm[1].parse(PssParameters)
    if declared.hash is None or declared.mask is None or declared.mask.type != _MGF1:
        raise ValueError("its parameters of RSASSA-PSS must name a SHA-2 hash and MGF1")
    hashes = (info.digest_algorithm, declared.hash, declared.mask.hash)
    if len({each[0].parse(x509.ObjectIdentifier) for each in hashes}) != 1:
        raise ValueError("its parameters of RSASSA-PSS name another hash than that of its content")
    if declared.trailer not in (None, 1):
        raise ValueError("its parameters of RSASSA-PSS name an unknown trailer")
    return _SALT_SIZE_BYTES_DEFAULT if declared.salt_size_bytes is None else declared.salt_size_bytes


def check_signature(info: SignerInfo, signer: x509.Certificate, digest: HashAlgorithm) -> None:
    """Check the signature of the signed attributes. Raises ValueError."""
    key = signer.public_key()
    if not isinstance(key, RSAPublicKey):
        raise ValueError("RSASSA-PSS needs an RSA key")
    wrapped = asn1.encode_der(Attributes(members=info.signed_attributes or []))
    # They are signed with the tag of a SET OF (RFC 5652, section 5.4).
    signed = b"\x31" + bytes(asn1.decode_der(asn1.TLV, wrapped).data)[1:]
    padding = PSS(MGF1(digest), _declared_salt_size(info))
    try:
        key.verify(info.signature, signed, padding, digest)
    except InvalidSignature:
        raise ValueError(
            "its signature is wrong, or was not made with the parameters that it names"
        ) from None
