"""Endpoint selection. Pure: the clock comes in as an argument, in seconds."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from stele.client.errors import Invalid
from stele.client.limits import CLUSTER_REFRESH_S_MIN, ENDPOINT_DOWN_S, ENDPOINTS_MAX
from stele.wire.cluster import ClusterStatus

OUTAGE_QUIET_S = 2.0
"""How long all endpoints may refuse connections without a warning, as while a node restarts."""

_FOLDERS_NODE = "http://localhost"
"""The URL of requests on the socket of a local ledger."""


def is_folder(endpoint: str) -> bool:
    """Whether the endpoint names the folder of a local ledger."""
    return endpoint.startswith("file:///")


def parse_endpoint(text: str) -> str:
    """ "host:port" or an http(s) URL without a path, as a URL without a trailing slash. Raises Invalid."""
    url = text.strip()
    if "://" not in url:
        url = f"http://{url}"
    try:
        parts = urlsplit(url)
        (parts.hostname or "").encode("idna")
        valid = parts.scheme in {"http", "https"} and bool(parts.hostname) and (parts.port or 1) > 0
    except ValueError:
        raise Invalid(f"{text!r} is not an endpoint; give http://host:port") from None
    if not valid or parts.path not in {"", "/"} or parts.query or parts.fragment or parts.username:
        raise Invalid(f"{text!r} is not an endpoint; give http://host:port")
    return f"{parts.scheme}://{parts.netloc}"


def is_downgrade(endpoints: Iterable[str], url: str) -> bool:
    """Whether `url` lacks the TLS that all these endpoints have, and would expose the client's token."""
    return not url.startswith("https://") and all(each.strip().startswith("https://") for each in endpoints)


def without_password(url: str) -> str:
    """Remove the user name and password from a URL, so that messages can show it."""
    return re.sub("//[^/@]*@", "//", url)


class Route:
    """Chooses the URL for a request, among the configured endpoints and the discovered nodes.

    Order of preference: the leader, the endpoint that answered last, the others in their order. Endpoints
    that refused a connection recently come last, but are still tried. A standby is used only if it is
    one of the given endpoints, because it is far away and may lag.
    """

    def __init__(self, endpoints: Sequence[str], *, learns: bool = True) -> None:
        """Parse the endpoints. With `learns`, nodes that the cluster reports are used too. Raises Invalid."""
        given = tuple(endpoints)
        self.is_local = len(given) == 1 and is_folder(given[0])
        unique = (_FOLDERS_NODE,) if self.is_local else tuple(dict.fromkeys(map(parse_endpoint, given)))
        if not 1 <= len(unique) <= ENDPOINTS_MAX:
            raise Invalid(f"give between 1 and {ENDPOINTS_MAX} endpoints")
        self.endpoints = given if self.is_local else unique
        self._urls = unique
        self._learns = learns and not self.is_local
        self._url_of_node: dict[str, str] = {}
        self._standby_ids: set[str] = set()
        self._leader_url: str | None = None
        self._last_good: str | None = None
        self._down_until_s: dict[str, float] = {}
        self._refresh_wanted = False
        self._refreshed_s: float | None = None
        self._warning_due_s: float | None = None
        """None while some endpoint answers, and infinite after the warning of an outage."""

    def order(self, now_s: float, *, leader_last: bool = False) -> list[str]:
        """All endpoints, best first.

        `leader_last`: for requests that any node can answer, to take load off the leader.
        """
        preferred = [url for url in (self._leader_url, self._last_good) if url is not None]
        urls = dict.fromkeys([*preferred, *self._urls, *self._url_of_node.values()])
        if not self._down_until_s and not leader_last:
            return list(urls)
        return sorted(
            urls,
            key=lambda url: (
                self._down_until_s.get(url, 0.0) > now_s,
                leader_last and url == self._leader_url,
            ),
        )

    def answered(self, url: str, node_id: str | None) -> None:
        """Record that `url` answered.

        `node_id` is the node that did the work (X-Stele-Node), if stated.
        """
        self._last_good = url
        self._warning_due_s = None
        self._down_until_s.pop(url, None)
        if node_id is None or node_id in self._standby_ids:
            return
        known = self._url_of_node.get(node_id)
        if known is None:
            self._refresh_wanted = True
        elif known != url:
            self._leader_url = known

    def led_by(self, node_id: str) -> None:
        """Record the leader that a problem document named."""
        known = self._url_of_node.get(node_id)
        if known is None:
            self._refresh_wanted = True
        else:
            self._leader_url = known

    def failed(self, url: str, now_s: float) -> None:
        """Record that `url` was unreachable or broke off."""
        self._down_until_s[url] = now_s + ENDPOINT_DOWN_S
        if self._leader_url == url:
            self._leader_url = None
            self._refresh_wanted = True
        if self._last_good == url:
            self._last_good = None

    def all_failed(self, now_s: float) -> bool:
        """Record that no endpoint was reached. Returns whether to warn, which is true once in an outage."""
        if self._warning_due_s is None:
            self._warning_due_s = now_s + OUTAGE_QUIET_S
        if now_s < self._warning_due_s:
            return False
        self._warning_due_s = math.inf
        return True

    def refresh_due(self, now_s: float) -> bool:
        """Whether to fetch GET /v1/cluster, because an endpoint or the leader is unknown."""
        if not self._refresh_wanted or not self._learns:
            return False
        return self._refreshed_s is None or now_s - self._refreshed_s >= CLUSTER_REFRESH_S_MIN

    def refresh_failed(self, now_s: float) -> None:
        """Record a failed fetch of the cluster's node list. The next fetch waits the usual interval."""
        self._refreshed_s = now_s

    def learn(self, status: ClusterStatus, now_s: float) -> None:
        """Replace the learned nodes and the leader with those of a cluster status."""
        if not self._learns:
            return
        self._refreshed_s = now_s
        self._refresh_wanted = False
        learned: dict[str, str] = {}
        self._standby_ids = {member.id for member in status.members if member.standby}
        for member in status.members[:ENDPOINTS_MAX]:
            if member.standby or is_downgrade(self.endpoints, member.http):
                continue
            try:
                learned[member.id] = parse_endpoint(member.http)
            except Invalid:
                continue  # Its advertised address is unusable; the other nodes forward to it.
        self._url_of_node = learned
        self._leader_url = learned.get(status.leader) if status.leader is not None else None
        if self._leader_url is not None and self._down_until_s.get(self._leader_url, 0.0) > now_s:
            # The answering node has not yet noticed that its leader is down.
            self._leader_url = None
            self._refresh_wanted = True
