"""Rewrites the replies of timestamp authorities so that all verifiers accept them.

Many authorities send their certificates in the order of the chain. RFC 5652 and OpenSSL accept this, but
strict decoders require the order of DER. No signature covers the order.
"""

from __future__ import annotations

from cryptography.hazmat import asn1

from stele.verify.errors import InvalidTimestamp
from stele.verify.timestamp import check_size
from stele.verify.timestamp_der import Reply, as_granted


def in_der_order(reply: bytes) -> bytes:
    """A TimeStampResp with its certificates and revocation lists sorted. Raises InvalidTimestamp."""
    check_size(reply)
    try:
        decoded = asn1.decode_der(Reply, as_granted(reply))
        if decoded.token is None:
            return reply
        signed_data = decoded.token.signed_data
        for unsigned in (signed_data.certificates, signed_data.revocation_lists):
            if unsigned is not None:
                unsigned.sort(key=asn1.encode_der)
        return asn1.encode_der(decoded)
    except ValueError as error:
        raise InvalidTimestamp(f"the reply is not a timestamp: {error}") from None
