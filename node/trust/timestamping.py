"""Timestamps checkpoints with an outside authority (RFC 3161).

The leader requests a timestamp for every ledger that has grown, and records it in the ledger $timestamps, so
that all nodes and backups have it.
"""

from __future__ import annotations

import asyncio
import base64
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import aiohttp
import msgspec
import structlog
from cryptography import x509
from rfc3161_client import TimestampRequestBuilder

from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.config import Config, ConfigInvalid
from node.ledger.committer import CommitError, Committer
from node.ledger.own_ledgers import TIMESTAMPS_LEDGER, WRITTEN_BY, make_table
from node.stamps import Stamps
from node.trust.checkpoints import Checkpoints, LogKeyMissing, Tree
from node.trust.timestamp_reply import in_der_order
from stele.client.route import without_password
from stele.format.canonical import canonicalize
from stele.format.names import OWN_LEDGERS
from stele.pem import plain_pem
from stele.text import NotText
from stele.verify.errors import InvalidTimestamp
from stele.verify.timestamp import TOKEN_SIZE_BYTES_MAX, parse_authorities, verify_timestamp
from storage.commands import Operation, Transact
from storage.errors import LedgerReplaced, LedgerUnknown
from storage.outcomes import Refused
from storage.store import LedgerInfo, Store

TIMESTAMPS_TABLE = "timestamps"
_SIZE_DIGITS = 16

_log = structlog.get_logger("node.timestamping")


class Timestamp(NamedTuple):
    """A TimeStampResp (DER) for the checkpoint of `size` blocks with this root."""

    size: int
    root: bytes
    token: bytes


class _Recorded(msgspec.Struct, frozen=True):
    root: str
    token: str


class Timestamps:
    """Reads the timestamps that this node has applied."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def from_size(self, ledger_id: bytes, size: int, limit: int) -> list[Timestamp]:
        """Timestamps of checkpoints of `size` blocks or more, smallest first."""
        if self._store.ledger(TIMESTAMPS_LEDGER) is None:
            return []
        view = self._store.view(TIMESTAMPS_LEDGER)
        if view.table(TIMESTAMPS_TABLE) is None:
            return []
        prefix = f"{ledger_id.hex()}-"
        after = f"{prefix}{size - 1:0{_SIZE_DIGITS}}" if size else ""
        found = view.scan(TIMESTAMPS_TABLE, prefix, after, limit).revisions
        return [_timestamp(each.key, each.payload) for each in found]


def _timestamp(key: str, payload: bytes) -> Timestamp:
    recorded = msgspec.json.decode(payload, type=_Recorded)
    return Timestamp(int(key[-_SIZE_DIGITS:]), bytes.fromhex(recorded.root), base64.b64decode(recorded.token))


def _reason(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return f"no complete answer within {limits.TIMESTAMP_TIMEOUT_S:g} s; check the authority"
    return str(error) or type(error).__name__


def _check_time(existed_at: datetime) -> None:
    """Raise InvalidTimestamp for a time far from this node's clock.

    A recorded timestamp is never replaced, so receipts would keep the wrong time.
    """
    if abs((existed_at - datetime.now(UTC)).total_seconds()) > limits.TIMESTAMP_OFFSET_S_MAX:
        raise InvalidTimestamp(
            f"the timestamp's time, {existed_at.isoformat()} with its accuracy, is more than "
            f"{limits.TIMESTAMP_OFFSET_S_MAX:g} s from this node's clock; correct the clock, or use another "
            "authority"
        )


def read_authorities(path: Path | None) -> list[x509.Certificate]:
    """Raises ConfigInvalid."""
    if path is None:
        return []
    try:
        return parse_authorities(plain_pem(path.read_bytes()))
    except (OSError, NotText, InvalidTimestamp) as error:
        raise ConfigInvalid(f"timestamp_ca_file: {path}: {error}") from error


class Timestamping:
    """Requests timestamps regularly, as a background task of the leader."""

    def __init__(
        self,
        config: Config,
        store: Store,
        replica: Replica,
        committer: Committer,
        checkpoints: Checkpoints,
        stamps: Stamps,
    ) -> None:
        """Raises ConfigInvalid."""
        self._url = config.timestamp_url
        self._interval_s = config.timestamp_interval_s
        self._authorities = read_authorities(config.timestamp_ca_file)
        self._store = store
        self._replica = replica
        self._committer = committer
        self._checkpoints = checkpoints
        self._stamps = stamps
        self._trouble = ""

    def alarms(self) -> list[str]:
        return [f"checkpoints get no timestamps: {self._trouble}"] if self._trouble else []

    async def run(self) -> None:
        if not self._url:
            return
        timeout = aiohttp.ClientTimeout(total=limits.TIMESTAMP_TIMEOUT_S)
        async with aiohttp.ClientSession(timeout=timeout) as session:
            while True:
                trouble = await self._round(session) if self._replica.is_leader else ""
                if trouble != self._trouble:
                    self._trouble = trouble
                    if trouble:
                        _log.warning("cannot get timestamps; retrying", reason=trouble)
                    else:
                        _log.info("timestamps work again")
                # Other nodes check often, so that a new leader starts soon. It finds existing timestamps in
                # the journal.
                is_done = self._replica.is_leader and not trouble
                pause_s = self._interval_s if is_done else limits.TIMESTAMP_RETRY_S
                await asyncio.sleep(min(pause_s, self._interval_s))

    async def _round(self, session: aiohttp.ClientSession) -> str:
        """Timestamp all ledgers that have grown; return the error, if any."""
        try:
            for info in self._store.ledgers():
                try:
                    tree = self._unstamped(info)
                except (LedgerUnknown, LedgerReplaced):
                    continue  # Deleted while others were being timestamped.
                if tree is None:
                    continue
                refused = await self._record(tree, await self._token(session, tree.text))
                if refused is not None:
                    return refused.detail
        except (aiohttp.ClientError, TimeoutError, UnicodeError, InvalidTimestamp) as error:
            return f"{without_password(self._url)}: {_reason(error)}"
        except (NotLeader, CommitError, LogKeyMissing) as error:
            return str(error)
        return ""

    def _unstamped(self, info: LedgerInfo) -> Tree | None:
        """The newest sealed tree of a ledger; None if it has a timestamp.

        Raises LedgerUnknown and LedgerReplaced.
        """
        self._store.check_identity(info.name, info.id)
        sealed = self._store.sealed(info.name)
        if info.name in OWN_LEDGERS or sealed is None:
            return None
        if Timestamps(self._store).from_size(info.id, sealed.size, 1):
            return None
        return self._checkpoints.tree(info, sealed.size)

    async def _token(self, session: aiohttp.ClientSession, text: str) -> bytes:
        request = TimestampRequestBuilder().data(text.encode()).build()
        headers = {"Content-Type": "application/timestamp-query"}
        async with session.post(
            self._url, data=request.as_bytes(), headers=headers, allow_redirects=False
        ) as answer:
            if answer.status != 200:  # A redirect is not followed: anybody on the path can send one.
                raise InvalidTimestamp("the authority's HTTP status", expected=200, found=answer.status)
            token = b""
            while len(token) <= TOKEN_SIZE_BYTES_MAX and (part := await answer.content.readany()):
                token += part
        token = in_der_order(token)
        _check_time(verify_timestamp(token, text, self._authorities, nonce=request.nonce))
        return token

    async def _record(self, tree: Tree, token: bytes) -> Refused | None:
        refused = await make_table(
            self._store, self._committer, self._stamps, TIMESTAMPS_LEDGER, TIMESTAMPS_TABLE
        )
        if refused is not None:
            return refused
        key = f"{tree.info.id.hex()}-{tree.size:0{_SIZE_DIGITS}}"
        payload = canonicalize({"root": tree.root.hex(), "token": base64.b64encode(token).decode()})
        at = self._stamps.now_us()
        operation = Operation("put", TIMESTAMPS_TABLE, key, payload, self._stamps.salt())
        tx = self._stamps.transaction_id(at)
        outcome = await self._committer.submit(Transact(TIMESTAMPS_LEDGER, tx, at, WRITTEN_BY, (operation,)))
        return outcome if isinstance(outcome, Refused) else None
