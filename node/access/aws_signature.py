"""Verification of AWS Signature Version 4, with which Amazon's SDKs sign requests.

https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html
"""

from __future__ import annotations

import hashlib
import hmac
import re
from datetime import UTC, datetime
from functools import reduce
from typing import NamedTuple
from urllib.parse import quote

from multidict import MultiMapping

ALGORITHM = "AWS4-HMAC-SHA256"
SERVICE = "qldb"
AGE_MAX_S = 300
"""The largest difference between a client's clock and this node's."""

_AUTHORIZATION = re.compile(
    rf"{ALGORITHM} Credential=(?P<key_id>[\w-]{{1,128}})/(?P<day>[0-9]{{8}})/(?P<region>[\w-]{{1,64}})"
    rf"/{SERVICE}/aws4_request,\s*SignedHeaders=(?P<headers>[a-z0-9;!#$%&'*+.^_`|~-]{{1,4096}})"
    r",\s*Signature=(?P<signature>[0-9a-f]{64})"
)
_DATE = "X-Amz-Date"
_MUST_BE_SIGNED = frozenset(("host", _DATE.lower()))


class Signature(NamedTuple):
    """The signature in an Authorization header. `scope` is day, region and service."""

    key_id: str
    scope: tuple[str, str, str]
    headers: tuple[str, ...]
    hex: str

    @property
    def region(self) -> str:
        return self.scope[1]


def parse_signature(authorization: str) -> Signature | None:
    """Parse an Authorization header; None for another scheme or service."""
    found = _AUTHORIZATION.fullmatch(authorization)
    if found is None:
        return None
    scope = found["day"], found["region"], SERVICE
    return Signature(found["key_id"], scope, tuple(found["headers"].split(";")), found["signature"])


def is_signed(
    signature: Signature,
    secret: str,
    method: str,
    target: str,
    headers: MultiMapping[str],
    body: bytes,
    now_s: float,
) -> bool:
    """Whether the request was signed with `secret`, within AGE_MAX_S.

    `target` is the path with the query string, as it was sent.
    """
    at = headers.get(_DATE, "")
    try:
        sent_s = datetime.strptime(at, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        return False
    if abs(now_s - sent_s) > AGE_MAX_S or not at.startswith(signature.scope[0]):
        return False
    if not _MUST_BE_SIGNED.issubset(signature.headers):
        return False
    request = _canonical_request(signature.headers, method, target, headers, body)
    scope = "/".join((*signature.scope, "aws4_request"))
    text = "\n".join((ALGORITHM, at, scope, hashlib.sha256(request.encode()).hexdigest()))
    key = reduce(_mac, (*signature.scope, "aws4_request"), f"AWS4{secret}".encode())
    return hmac.compare_digest(_mac(key, text).hex(), signature.hex)


def _canonical_request(
    signed: tuple[str, ...],
    method: str,
    target: str,
    headers: MultiMapping[str],
    body: bytes,
) -> str:
    path, _, query = target.partition("?")
    # Parameters without a value are signed with an equals sign.
    parameters = sorted(each.partition("=")[::2] for each in query.split("&") if each)
    return "\n".join(
        (
            method,
            quote(path, safe="/-_.~"),  # The path is encoded twice: by the client, and for the signature.
            "&".join(map("=".join, parameters)),
            *(f"{name}:{' '.join(','.join(headers.getall(name, ())).split())}" for name in signed),
            "",
            ";".join(signed),
            hashlib.sha256(body).hexdigest(),
        )
    )


def _mac(key: bytes, text: str) -> bytes:
    return hmac.digest(key, text.encode("utf-8", "replace"), "sha256")
