"""Access keys for Amazon's SDKs, one for each API token.

To verify a signature, a server must know the secret. It is not stored, but derived from the token's hash,
which the cluster has, and the log's current key, which every node has and no client does
(docs/internals/decisions.md).

The secret is `HMAC-SHA-256(k, SHA-256(token))`, with `k` from the log key by HKDF.
"""

from __future__ import annotations

import base64
import hmac
import time
from collections.abc import Callable

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from multidict import CIMultiDictProxy

from node.access.aws_signature import Signature, is_signed, parse_signature
from node.access.registry import Registry
from node.access.roles import Principal
from node.trust.checkpoints import LogKeyMissing
from node.trust.hardware import log_secret


class UnknownKey(Exception):
    """There is no valid access key with this id."""


class WrongSignature(Exception):
    """The signature is invalid, or the request was changed or is too old."""


class AwsCredentials:
    """Verifies requests that are signed with an access key.

    `log_key` returns the log's current private key, or None while this node lacks it.
    """

    def __init__(
        self,
        registry: Registry,
        log_key: Callable[[], Ed25519PrivateKey | None],
        clock_us: Callable[[], int] = lambda: time.time_ns() // 1000,
    ) -> None:
        self._registry = registry
        self._log_key = log_key
        self._clock_us = clock_us

    def secret(self, token_sha256: str) -> str:
        """The secret access key of a token. Raises LogKeyMissing."""
        key = log_secret(self._log_key(), b"stele aws secrets")
        if key is None:
            raise LogKeyMissing(
                "access keys need the log's current key, which this node lacks, or whose hardware token it "
                "has not reached yet; see its /readyz, and retry or ask another node"
            )
        return base64.b64encode(hmac.digest(key, token_sha256.encode(), "sha256")).decode()

    def check_key(self, headers: CIMultiDictProxy[str]) -> Principal:
        """The principal of the access key that a request names, whose signature is not checked.

        Raises UnknownKey and LogKeyMissing.
        """
        return self._registry.principal(self._signer(headers)[1])

    def principal(self, method: str, target: str, headers: CIMultiDictProxy[str], body: bytes) -> Principal:
        """The principal that signed a request. Raises UnknownKey, WrongSignature and LogKeyMissing."""
        signature, name, secret = self._signer(headers)
        if not is_signed(signature, secret, method, target, headers, body, self._clock_us() / 1_000_000):
            raise WrongSignature(
                "the signature does not match: check the secret access key, the clock, and that no proxy "
                "changes the header Host. After a rotation of the log key, run `stele token aws` again"
            )
        return self._registry.principal(name)

    def _signer(self, headers: CIMultiDictProxy[str]) -> tuple[Signature, str, str]:
        """A request's signature, and the principal and secret of its access key.

        Raises UnknownKey and LogKeyMissing.
        """
        signature = parse_signature(headers.get("Authorization", ""))
        if signature is None:
            raise UnknownKey("the request is not signed with AWS Signature Version 4 for the service qldb")
        token = self._registry.valid_token(signature.key_id)
        if token is None:
            raise UnknownKey(f"no valid access key {signature.key_id!r}: stele token aws shows yours")
        return signature, token.principal, self.secret(token.sha256)
