"""Signed webhooks (https://www.standardwebhooks.com). It needs the extra `webhooks`."""

from __future__ import annotations

import asyncio
import base64
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from io import BytesIO
from itertools import groupby
from urllib.parse import urlsplit

import aiohttp
from standardwebhooks.webhooks import Webhook

from stele.client import Invalid, Ledger
from stele.client.transport.proxies import reason_of, service_session
from stele.sink.changes import RawChange
from stele.sink.destination import Progress
from stele.sink.errors import DestinationDown, DestinationRefused
from stele.sink.events import Event, events_of
from stele.sink.position_file import PositionFile

REQUESTS_MAX = 8
REQUEST_TIMEOUT_S = 30.0
RETRY_AFTER_MAX_S = 3600.0
SECRET_SIZE_BYTES_MIN = 24


class WebhookDestination:
    """Posts each event, signed with each of the `secrets`. Errors omit the URL, which may hold a secret."""

    batch_size_bytes = 256 << 10
    _session: aiohttp.ClientSession

    def __init__(self, url: str, secrets: Sequence[str], position: PositionFile) -> None:
        """Check the URL and the signing secrets. Raises Invalid."""
        if not _is_http(url):
            raise Invalid("a webhook needs a URL such as https://example.com/events")
        self._url = url
        self._signers = [_signer(each) for each in secrets or [""]]
        self._position = position
        self._accepted: set[str] = set()
        """The events of the current batch that a retry need not repeat."""

    @asynccontextmanager
    async def open(self, ledger: Ledger, tables: tuple[str, ...]) -> AsyncIterator[Progress]:
        parts = urlsplit(self._url)
        without_login = parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()
        async with (
            self._position.open(ledger, tables, without_login) as progress,
            service_session(timeout=aiohttp.ClientTimeout(REQUEST_TIMEOUT_S)) as self._session,
        ):
            yield progress

    async def write(self, ledger: Ledger, changes: Sequence[RawChange]) -> None:
        events = events_of(ledger.name, changes)
        with self._position.advancing(changes[-1].position):
            # Events of tables and contexts concern many keys, so they must not overtake those of documents.
            for _, group in groupby(events, lambda each: each.type.partition(".")[0]):
                await self._post_all(group)
        self._accepted.clear()

    async def _post_all(self, events: Iterable[Event]) -> None:
        by_key: dict[str, list[Event]] = defaultdict(list)
        for event in events:
            if event.id not in self._accepted:
                by_key[event.key].append(event)
        queues = iter(by_key.values())

        async def work() -> None:
            for queue in queues:
                for event in queue:
                    await self._post(event)

        # A cancelled request could arrive after its successor, so all of them finish before a retry.
        for failure in await asyncio.gather(*(work() for _ in range(REQUESTS_MAX)), return_exceptions=True):
            if failure is not None:
                raise failure

    async def _post(self, event: Event) -> None:
        now, text = datetime.now(UTC), event.body.decode()
        headers = {
            "Content-Type": "application/json",
            "webhook-id": event.id,
            "webhook-timestamp": str(int(now.timestamp())),
            "webhook-signature": " ".join(each.sign(event.id, now, text) for each in self._signers),
        }
        try:
            async with self._session.post(
                self._url, data=BytesIO(event.body), headers=headers, allow_redirects=False
            ) as response:
                status, after = response.status, response.headers.get("Retry-After", "")
        except (aiohttp.ClientError, OSError) as error:
            omits_url = isinstance(error, aiohttp.ClientConnectorError | aiohttp.ClientHttpProxyError)
            reason = reason_of(error) if omits_url else type(error).__name__
            raise DestinationDown(f"the webhook did not answer: {reason}") from error
        if HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
            self._accepted.add(event.id)
            return
        failure = f"the webhook answered event {event.id} ({len(event.body)} bytes) with status {status}"
        if status < HTTPStatus.BAD_REQUEST or status in (
            HTTPStatus.GONE,
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        ):
            raise DestinationRefused(f"{failure}: correct the URL or the receiver, and start the sink again")
        raise DestinationDown(failure, retry_after_s(after, time.time()))


def retry_after_s(header: str, now_s: float) -> float:
    """The pause that a Retry-After header asks for, in seconds or as a date."""
    try:
        wait_s = float(header) if header.isdecimal() else parsedate_to_datetime(header).timestamp() - now_s
    except (ValueError, OverflowError):
        return 0.0
    return min(max(wait_s, 0.0), RETRY_AFTER_MAX_S)


def _is_http(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _signer(secret: str) -> Webhook:
    advice = f"a webhook's secret is whsec_ and at least {SECRET_SIZE_BYTES_MIN} random bytes in base64"
    text = secret.removeprefix("whsec_")
    try:
        key = base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except ValueError:
        raise Invalid(advice) from None
    if len(key) < SECRET_SIZE_BYTES_MIN:
        raise Invalid(advice)
    return Webhook(key)
