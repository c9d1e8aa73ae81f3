"""Timestamps checkpoints with an outside authority (RFC 3161).

The leader requests a timestamp for every ledger that has grown, and records it in the ledger $timestamps, so
that all nodes and backups have it. A timestamp covers the checkpoint's signatures too. Otherwise an attacker
could have a forged text timestamped now, and sign it later with stolen keys.
"""

from __future__ import annotations

import asyncio
import base64
import heapq
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from itertools import groupby, islice
from pathlib import Path
from typing import NamedTuple

import aiohttp
import msgspec
import structlog
from cryptography import x509
from cryptography.hazmat import asn1
from rfc3161_client import HashAlgorithm, TimestampRequestBuilder

from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.config import Config, ConfigInvalid
from node.ledger.committer import CommitError, Committer
from node.ledger.own_ledgers import TIMESTAMPS_LEDGER, WRITTEN_BY, make_table
from node.stamps import Stamps
from node.trust.checkpoints import NO_DEMAND, Demand, LogKeyMissing
from node.trust.quorum import CosignerQuorum
from node.trust.signing import Signing
from node.trust.witnessing import Witnessing
from stele.client.errors import Invalid
from stele.client.transport.proxies import reason_of, service_session
from stele.client.transport.route import without_password
from stele.common.text import NotText
from stele.format.canonical import canonicalize
from stele.format.names import OWN_LEDGERS
from stele.key_files.pem import plain_pem
from stele.verify.checkpoint import parse_checkpoint_text
from stele.verify.errors import InvalidTimestamp, MalformedNote
from stele.verify.note import parse_signature_line
from stele.verify.timestamp import TOKEN_SIZE_BYTES_MAX, check_size, parse_authorities, verify_timestamp
from stele.verify.timestamp_der import Reply, as_granted
from storage.commands import Operation, Transact
from storage.errors import LedgerReplaced, LedgerUnknown
from storage.outcomes import Refused
from storage.store import LedgerInfo, Store

TIMESTAMP_TIMEOUT_S = 20.0
TIMESTAMP_OFFSET_S_MAX = 600.0
"""How far the time of a new timestamp, with its accuracy, may be from the leader's clock."""

SIGNED_TABLE = "signed"
TEXTS_TABLE = "timestamps"
"""The table of timestamps that cover a checkpoint's text, but not its signatures.

Older Stele releases use only this table.
"""
_SIZE_DIGITS = 16
_ROWS_PER_SCAN = 8

_log = structlog.get_logger("node.timestamping")


class Timestamp(NamedTuple):
    """A TimeStampResp (DER) for the checkpoint of `size` blocks with this root.

    `token` covers `note`, the signed checkpoint. In timestamps from earlier versions, `note` is None, and
    `token` covers the checkpoint without its signatures.
    """

    size: int
    root: bytes
    token: bytes
    note: str | None


class _Recorded(msgspec.Struct, frozen=True):
    root: str
    token: str
    note: str | None = None


class Timestamps:
    """Reads the RFC 3161 timestamps of checkpoints from this node's database."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def from_size(self, ledger_id: bytes, size: int, limit: int) -> list[Timestamp]:
        """All timestamps of the first `limit` stamped checkpoints of `size` blocks or more.

        Smallest first; those of one checkpoint in the order in which they were made.
        """
        tables = [self._of_table(table, ledger_id, size) for table in (TEXTS_TABLE, SIGNED_TABLE)]
        by_size = groupby(heapq.merge(*tables, key=lambda each: each.size), lambda each: each.size)
        return [each for _, found in islice(by_size, limit) for each in found]

    def _of_table(self, table: str, ledger_id: bytes, size: int) -> Iterator[Timestamp]:
        if self._store.ledger(TIMESTAMPS_LEDGER) is None:
            return
        view = self._store.view(TIMESTAMPS_LEDGER)
        if view.table(table) is None:
            return
        prefix = f"{ledger_id.hex()}-"
        after = f"{prefix}{size - 1:0{_SIZE_DIGITS}}~" if size else ""
        while found := view.scan(table, prefix, after, _ROWS_PER_SCAN).revisions:
            for each in found:
                try:
                    yield _timestamp(each.key, each.payload)
                except (ValueError, MalformedNote) as error:
                    # Skip the row: it cannot be deleted, so an error would stop every leader.
                    _log.warning("ignoring an unreadable timestamp", key=each.key, reason=str(error))
            after = found[-1].key


def _timestamp(key: str, payload: bytes) -> Timestamp:
    """Decode a stored timestamp document. Raises ValueError and MalformedNote."""
    try:
        recorded = msgspec.json.decode(payload, type=_Recorded)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from error
    _signers(recorded.note or "")
    size = int(key.split("-")[1])
    return Timestamp(size, bytes.fromhex(recorded.root), base64.b64decode(recorded.token), recorded.note)


def _signers(note: str) -> set[tuple[str, bytes]]:
    """The (name, key id) of all signatures on a checkpoint, however many. Raises MalformedNote."""
    return {parse_signature_line(line)[:2] for line in note.partition("\n\n")[2].splitlines()}


def _reason(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return f"no complete answer within {TIMESTAMP_TIMEOUT_S:g} s; check the authority"
    return reason_of(error)


def _check_time(existed_at: datetime) -> None:
    """Raise InvalidTimestamp for a time far from this node's clock.

    A recorded timestamp is never replaced, so receipts would keep the wrong time.
    """
    if abs((existed_at - datetime.now(UTC)).total_seconds()) > TIMESTAMP_OFFSET_S_MAX:
        raise InvalidTimestamp(
            f"the timestamp's time, {existed_at.isoformat()} with its accuracy, is more than "
            f"{TIMESTAMP_OFFSET_S_MAX:g} s from this node's clock; correct the clock, or use another "
            "authority"
        )


def read_authorities(path: Path | None) -> list[x509.Certificate]:
    """Load the certificates of `timestamp_ca_file`, if it is set. Raises ConfigInvalid."""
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
        signing: Signing,
        witnessing: Witnessing,
        stamps: Stamps,
    ) -> None:
        """Set up timestamping from the node's settings. Raises ConfigInvalid."""
        self._url = config.timestamp_url
        self._hash = HashAlgorithm(config.timestamp_hash.upper())
        self._interval_s = config.timestamp_interval_s
        self._authorities = read_authorities(config.timestamp_ca_file)
        self._store = store
        self._replica = replica
        self._committer = committer
        self._signing = signing
        self._witnessing = witnessing
        self._stamps = stamps
        self._trouble = ""

    def alarms(self) -> list[str]:
        return [f"checkpoints get no timestamps: {self._trouble}"] if self._trouble else []

    async def run(self) -> None:
        if not self._url:
            return
        timeout = aiohttp.ClientTimeout(total=TIMESTAMP_TIMEOUT_S)
        async with service_session(timeout=timeout) as session:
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
            unstamped = await self._unstamped()
            if unstamped:
                self._witnessing.wanted(self._witnessing.key_ids)
            # All ledgers share one wait, so that a cosigner that is down delays a round only once.
            until_s = asyncio.get_running_loop().time() + limits.COSIGNATURES_TIMEOUT_S
            for info, size in unstamped:
                try:
                    note = await self._best_note(info, size, until_s)
                except (LedgerUnknown, LedgerReplaced):
                    continue  # Deleted while others were being timestamped.
                if note is None:
                    continue
                refused = await self._record(info, note, await self._token(session, note))
                if refused is not None:
                    return refused.detail
        except (aiohttp.ClientError, TimeoutError, UnicodeError, Invalid, InvalidTimestamp) as error:
            return f"{without_password(self._url)}: {_reason(error)}"
        except (NotLeader, CommitError, LogKeyMissing, MalformedNote) as error:
            return str(error)
        return ""

    async def _unstamped(self) -> list[tuple[LedgerInfo, int]]:
        """The ledgers and sizes of the newest checkpoints whose signatures no timestamp covers.

        A checkpoint gets more signatures when a cosigner returns, or a key is rotated. Raises LogKeyMissing.
        """
        found: list[tuple[LedgerInfo, int]] = []
        for info in self._store.ledgers():
            with suppress(LedgerUnknown, LedgerReplaced):
                self._store.check_identity(info.name, info.id)
                sealed = self._store.sealed(info.name)
                if info.name in OWN_LEDGERS or sealed is None:
                    continue
                signers = _signers(await self._signing.checkpoint(info.name, sealed))
                stamped = Timestamps(self._store).from_size(info.id, sealed.size, 1)
                notes = [each.note for each in stamped if each.note and each.size == sealed.size]
                if not any(signers <= _signers(each) for each in notes):
                    found.append((info, sealed.size))
            await asyncio.sleep(0)
        return found

    async def _best_note(self, info: LedgerInfo, size: int, until_s: float) -> str | None:
        """Wait for a fully cosigned checkpoint of at least `size` blocks.

        At `until_s`, return the checkpoint with the most signatures instead. The newest checkpoint would not
        do: in a busy ledger, it has no cosignatures yet. Raises LedgerUnknown and LedgerReplaced.
        """
        timeout_s = until_s - asyncio.get_running_loop().time()
        note = await self._signing.cosigned(
            info.name, info.id, self._all_cosigners(), size, timeout_s, ask=lambda _: None
        )
        if note is not None:
            return note
        self._store.check_identity(info.name, info.id)
        listed = self._signing.checkpoints.listed(info.name, size, limits.CHECKPOINTS_LIMIT_MAX)
        return max((each for _, each in reversed(listed)), key=lambda each: each.count("\n"), default=None)

    def _all_cosigners(self) -> Demand:
        replicas = self._signing.keys.history().replicas
        voters = [key.key_id for each in self._replica.membership.voter_ids for key in replicas.get(each, ())]
        key_ids = {*voters, *self._witnessing.key_ids}
        return Demand(0, CosignerQuorum((*key_ids, (len(key_ids), len(key_ids))))) if key_ids else NO_DEMAND

    async def _token(self, session: aiohttp.ClientSession, note: str) -> bytes:
        request = TimestampRequestBuilder().hash_algorithm(self._hash).data(note.encode()).build()
        headers = {"Content-Type": "application/timestamp-query"}
        async with session.post(
            self._url,
            data=request.as_bytes(),
            headers=headers,
            allow_redirects=False,
        ) as answer:
            if answer.status != 200:  # A redirect is not followed: anybody on the path can send one.
                raise InvalidTimestamp("the authority's HTTP status", expected=200, found=answer.status)
            token = b""
            while len(token) <= TOKEN_SIZE_BYTES_MAX and (part := await answer.content.readany()):
                token += part
        token = in_der_order(token)
        _check_time(verify_timestamp(token, note, self._authorities, nonce=request.nonce))
        return token

    async def _record(self, info: LedgerInfo, note: str, token: bytes) -> Refused | None:
        refused = await make_table(
            self._store, self._committer, self._stamps, TIMESTAMPS_LEDGER, SIGNED_TABLE
        )
        if refused is not None:
            return refused
        checkpoint, at = parse_checkpoint_text(note[: note.index("\n\n") + 1]), self._stamps.now_us()
        key = f"{info.id.hex()}-{checkpoint.size:0{_SIZE_DIGITS}}-{at}"
        encoded = base64.b64encode(token).decode()
        payload = canonicalize({"root": checkpoint.root.hex(), "note": note, "token": encoded})
        operation = Operation("put", SIGNED_TABLE, key, payload, self._stamps.salt())
        tx = self._stamps.transaction_id(at)
        outcome = await self._committer.submit(Transact(TIMESTAMPS_LEDGER, tx, at, WRITTEN_BY, (operation,)))
        return outcome if isinstance(outcome, Refused) else None


def in_der_order(reply: bytes) -> bytes:
    """A TimeStampResp with its certificates and revocation lists sorted. Raises InvalidTimestamp.

    Many authorities send their certificates in the order of the chain. RFC 5652 and OpenSSL accept this, but
    strict decoders require the order of DER. No signature covers the order.
    """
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
