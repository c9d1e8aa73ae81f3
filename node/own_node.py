"""HTTP requests from `steled` commands to the running node on the same host."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import aiohttp
from cryptography.hazmat.primitives.hashes import SHA256

from consensus.errors import CredentialsInvalid
from consensus.wire.credentials import read_certificate
from node import limits
from node.config import Config

OWN_NODE_TIMEOUT_S = 30.0
"""How long commands such as `steled keys` wait for a leader or for recorded keys."""

OWN_NODE_POLL_S = 0.1
"""How often commands such as `steled keys` retry while they wait for their node."""

T = TypeVar("T")

_PASSES_SOON = ("starting", "no-leader", "leader-not-ready")
"""Temporary errors that stop once the node has started or a leader is ready. Nothing was written."""


class NotDone(Exception):
    """The node refused or did not answer; the message says why."""


class _NotDoneYet(NotDone):
    """The node is starting, or the cluster elects a leader."""


def repeated(work: Callable[[], T], passing: type[Exception]) -> T:
    """Return the result of `work`, called again while it raises `passing`.

    Raises that error if it is still there after OWN_NODE_TIMEOUT_S.
    """
    deadline_s = time.monotonic() + OWN_NODE_TIMEOUT_S
    while True:
        try:
            return work()
        except passing:
            if time.monotonic() > deadline_s:
                raise
        time.sleep(OWN_NODE_POLL_S)


def ask_own_node(
    config: Config,
    method: str,
    path: str,
    body: str | None = None,
    headers: Mapping[str, str] | None = None,
) -> Any:
    """Send a request to the own node and return its JSON answer.

    The node forwards to the leader if necessary. Waits while there is none. Raises NotDone.
    """
    try:
        trusted = _own_certificate_only(config)
    except CredentialsInvalid as error:
        raise NotDone(str(error)) from error
    url = config.own_http_url
    return repeated(lambda: asyncio.run(_ask(url, trusted, method, path, body, headers)), _NotDoneYet)


async def _ask(
    url: str,
    trusted: aiohttp.Fingerprint | bool,
    method: str,
    path: str,
    body: str | None,
    headers: Mapping[str, str] | None,
) -> Any:
    timeout = aiohttp.ClientTimeout(total=limits.FORWARD_ANSWER_TIMEOUT_S)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout, headers=headers) as session,
            session.request(method, url + path, data=body, ssl=trusted) as response,
        ):
            answer = await response.json(content_type=None)
    except (aiohttp.ClientError, TimeoutError, ValueError) as error:
        raise NotDone(f"{url} does not answer: {error}") from error
    if not 200 <= response.status < 300:
        passes = str(answer.get("type")).rpartition(":")[2] in _PASSES_SOON
        error_type = _NotDoneYet if passes else NotDone
        raise error_type(f"{url} answered {response.status}: {answer.get('detail')}")
    return answer


def _own_certificate_only(config: Config) -> aiohttp.Fingerprint | bool:
    """aiohttp's `ssl` argument that pins the node's own certificate, whichever hosts it names.

    Returns True, aiohttp's default, if the node has no certificate. Raises CredentialsInvalid.
    """
    if config.http_certificate_file is None:
        return True
    return aiohttp.Fingerprint(read_certificate(config.http_certificate_file).fingerprint(SHA256()))
