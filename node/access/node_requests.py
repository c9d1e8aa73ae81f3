"""Authentication of HTTP requests between nodes.

The header is `Authorization: Stele-Node <principal>:<seconds since the epoch>:<MAC>`. The MAC covers method
and target. Its key is derived from the log's current key, which every node has and no client does. The
principal is `stele` for a node itself, and `root` for a command on its host. A node that forwards a request
sends the principal of its client.

A log key in a file yields another MAC than the same key in hardware. A node with the file computes both,
accepts both, and sends the latter in `X-Stele-Hardware-Mac`. That is a separate header because older versions
accept only one MAC in `Authorization`.
"""

from __future__ import annotations

import hmac
import re
import time
from collections.abc import Callable, Iterator

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.trust.hardware import log_secrets

SCHEME = "Stele-Node"
HARDWARE_MAC = "X-Stele-Hardware-Mac"
_VALID_S = 60
"""The maximum age of a node's Authorization header. Clocks differ by seconds at most (clock_offset_max_s)."""


class NodeRequests:
    """Creates and verifies the authentication headers of requests between nodes.

    `log_key` returns the log's current private key, or None while this node lacks it.
    """

    def __init__(
        self,
        log_key: Callable[[], Ed25519PrivateKey | None],
        clock_us: Callable[[], int] = lambda: time.time_ns() // 1000,
    ) -> None:
        self._log_key = log_key
        self._clock_us = clock_us

    def headers(self, method: str, target: str, principal: str) -> dict[str, str]:
        """Headers that authenticate a request to a node; empty while this node lacks the current log key."""
        said = f"{principal}:{self._clock_us() // 1_000_000}"
        macs = list(self._macs(method, target, said))
        if not macs:
            return {}
        return {"Authorization": f"{SCHEME} {said}:{macs[0]}", HARDWARE_MAC: macs[-1]}

    def principal(
        self, method: str, target: str, credentials: str, age_s: float = 0.0, hardware_mac: str | None = None
    ) -> str | None:
        """The principal of a request that arrived `age_s` ago.

        None without a valid MAC, or for a header that had expired by then.
        """
        said, _, first = credentials.rpartition(":")
        principal, _, at = said.rpartition(":")
        arrived_s = self._clock_us() / 1_000_000 - age_s
        if not re.fullmatch("[0-9]{1,12}", at) or abs(int(at) - arrived_s) > _VALID_S:
            return None
        sent = [each.encode("utf-8", "replace") for each in (first, hardware_mac or "")]
        for mac in self._macs(method, target, said):
            if any(hmac.compare_digest(mac.encode(), each) for each in sent):
                return principal
        return None

    def _macs(self, method: str, target: str, said: str) -> Iterator[str]:
        message = f"{method}\n{target}\n{said}".encode("utf-8", "replace")
        for key in log_secrets(self._log_key(), b"stele node requests"):
            yield hmac.digest(key, message, "sha256").hex()
