"""Authentication of HTTP requests between nodes.

The header is `Authorization: Stele-Node <principal>:<seconds since the epoch>:<MAC>`. The MAC covers method
and target. Its key is derived from the log's current key, which every node has and no client does. The
principal is `stele` for a node itself, and `root` for a command on its host. A node that forwards a request
sends the principal of its client.
"""

from __future__ import annotations

import hmac
import re
import time
from collections.abc import Callable

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.trust.hardware import log_secret

SCHEME = "Stele-Node"
_VALID_S = 60
"""How old a header may be. The clocks of nodes differ by a few seconds at most (clock_offset_max_s)."""


class NodeRequests:
    """Creates and verifies these headers.

    `log_key` returns the log's current private key, or None while this node lacks it.
    """

    def __init__(
        self,
        log_key: Callable[[], Ed25519PrivateKey | None],
        clock_us: Callable[[], int] = lambda: time.time_ns() // 1000,
    ) -> None:
        self._log_key = log_key
        self._clock_us = clock_us

    def header(self, method: str, target: str, principal: str) -> str | None:
        """Create a header; None while this node lacks the log's current key."""
        said = f"{principal}:{self._clock_us() // 1_000_000}"
        mac = self._mac(method, target, said)
        return None if mac is None else f"{SCHEME} {said}:{mac}"

    def principal(self, method: str, target: str, credentials: str, age_s: float = 0.0) -> str | None:
        """The principal of a request that arrived `age_s` ago.

        None for an invalid MAC, or a header that had expired by then.
        """
        said, _, sent = credentials.rpartition(":")
        principal, _, at = said.rpartition(":")
        arrived_s = self._clock_us() / 1_000_000 - age_s
        if not re.fullmatch("[0-9]{1,12}", at) or abs(int(at) - arrived_s) > _VALID_S:
            return None
        mac = self._mac(method, target, said)
        if mac is None or not hmac.compare_digest(mac.encode(), sent.encode("utf-8", "replace")):
            return None
        return principal

    def _mac(self, method: str, target: str, said: str) -> str | None:
        key = log_secret(self._log_key(), b"stele node requests")
        if key is None:
            return None
        return hmac.digest(key, f"{method}\n{target}\n{said}".encode("utf-8", "replace"), "sha256").hex()
