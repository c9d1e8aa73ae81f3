"""Verified reads of ranges of a provable index."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from functools import partial
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from stele.client.documents.open_transaction import ANY_KEY
from stele.client.documents.single import ReadConsistency, view_query
from stele.client.errors import (
    Conflict,
    NotFound,
    NotProvable,
    ServerFailed,
    SteleError,
    VerificationFailed,
    error_of,
    parse_problem,
)
from stele.client.journal.export import lines_of, open_stream
from stele.client.proofs.reads import UNPROVED, Floor, ProvedReads, checked, note_of
from stele.client.session import LedgerSession
from stele.client.tables.retention import Retentions
from stele.client.transport import retry
from stele.client.transport.http import LEDGER_ID, Request, path_segment
from stele.rules.table import TableEntry
from stele.verify.index_range import Groups, ProvenIndex, RangeVerifier, Row, Total
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX, TABLES_CACHED_MAX
from stele.verify.range_shape import RangeRequest

T = TypeVar("T")

_logger = logging.getLogger("stele.client")


class ProvedRanges:
    """A range proof whose head is verified. Its nodes are verified as they are read.

    Methods raise VerificationFailed, and the errors of the connection.
    """

    def __init__(
        self,
        index: ProvenIndex,
        request: RangeRequest,
        head: dict[str, Any],
        lines: AsyncGenerator[bytes, None],
        *,
        keep: bool,
    ) -> None:
        self.index = index
        self.head = head
        self.nodes: list[dict[str, Any]] = []
        """The proof's tree nodes read so far. Filled only if the constructor's `keep` is set."""
        self.is_truncated = False
        self._lines = lines
        self._keep = keep
        self._kept_size_bytes = 0
        self._what = f"the answer is not what index {index.definition.name!r} of {index.table} holds"
        self._note = note_of(head["root"])
        self._verifier = checked(self._what, self._note, partial(RangeVerifier, index, request))

    @property
    def is_cut_short(self) -> bool:
        """Whether the request's limit has ended the proof, so that there may be more rows."""
        return self._verifier.is_cut_short

    @property
    def groups(self) -> list[Groups]:
        """For each range, the requested count and sum per group. Complete only after awaiting `totals`."""
        return self._verifier.groups

    async def next_rows(self) -> list[Row] | None:
        """The next rows; None if it is proved that the answer has no more."""
        async for line in self._lines:
            node = _parsed(line)
            rows = checked(self._what, self._note, partial(self._verifier.take, node))
            if self._keep:
                self._keep_node(node, len(line))
            if rows:
                return rows
        self.is_truncated = not self._verifier.is_finished
        checked(self._what, self._note, self._verifier.finish)
        return None

    def _keep_node(self, node: dict[str, Any], size_bytes: int) -> None:
        self.nodes.append(node)
        self._kept_size_bytes += size_bytes
        if self._kept_size_bytes > RECEIPT_SIZE_BYTES_MAX:
            raise NotProvable(
                f"a receipt holds at most {RECEIPT_SIZE_BYTES_MAX >> 20} MiB: ask for a narrower range",
                code="too-large",
            )

    async def totals(self) -> list[Total]:
        """Read and verify the rest of the proof. Return the count and sum of each fully proved range."""
        while await self.next_rows():
            pass
        return self._verifier.totals


class IndexProofs:
    """Fetches proofs of index ranges, and checks that their checkpoints extend those seen before."""

    def __init__(self, session: LedgerSession, reads: ProvedReads, retention: Retentions) -> None:
        self._session, self._reads, self._retention = session, reads, retention

    async def table_guess(
        self,
        table: str,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        *,
        fresh: bool = False,
    ) -> TableEntry | None:
        """Return the table's definition, cached if possible, so that the caller can choose an index.

        It may be outdated: compare it with the definition in the range proof that you then fetch.
        Raises NotFound and VerificationFailed.
        """
        if not fresh and table in self._session.table_entries:
            return self._session.table_entries[table]
        if consistency != "strong":  # A read that may be stale must work without a leader.
            read = partial(self._reads.prove_entry, table, ANY_KEY, strong=False, min_seq=min_seq)
            return (await self._session.with_quorum(read)).entry
        entry = (await self._retention.proved_table(table)).entry
        if entry is None:
            raise VerificationFailed(f"the entry of table {table!r} is not proved")
        self._remember(entry)
        return entry

    def _remember(self, entry: TableEntry) -> None:
        if len(self._session.table_entries) >= TABLES_CACHED_MAX:
            self._session.table_entries.clear()
        self._session.table_entries[entry.name] = entry

    async def demands_signers(self, table: str) -> bool:
        """Whether the trust policy requires authors' signatures in this table.

        If so, a proof must include the rows: a proof of counts and sums has no such signatures.
        """
        return bool((await self._session.guard()).verifier.signers_of(table))

    async def read_ranges(
        self,
        table: str,
        index: str,
        request: RangeRequest,
        read: Callable[[ProvedRanges], Awaitable[T]],
        *,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        keep: bool = False,
    ) -> T:
        """Stream a proof of index ranges to `read`, and return its result.

        If the stream is interrupted, `read` is called again with a new proof. A proof cannot resume, because
        nodes have only the newest tree. Raises VerificationFailed, Rollback and Unavailable. For an index
        without a root hash, the server's NotFound or Conflict is raised without verification.
        """
        floor = await self._reads.floor(strong=consistency == "strong", min_seq=min_seq)
        view = view_query(None, consistency, floor.seq)
        clock, failures, has_broken = asyncio.get_running_loop().time, 0, False
        deadline_s = clock() + self._session.transport.timeout_s
        while True:
            proof = None
            try:
                async with AsyncExitStack() as stack:
                    begin = partial(self._begin_proof, table, index, request, view, floor, stack, keep=keep)
                    proof = await self._session.with_quorum(begin)
                    return await read(proof)
            except (SteleError, *retry.CONNECTION_ERRORS) as error:
                passes = retry.passes(error)
                if proof is not None and not has_broken:
                    # A long stream may outlast the deadline and the token. A proxy that speaks HTTP/1.0 to a
                    # node ends it without an error when the node dies.
                    has_broken, deadline_s = True, clock() + self._session.transport.timeout_s
                    passes |= self._session.transport.may_renew(error) or proof.is_truncated
                if not passes or clock() >= deadline_s:
                    if isinstance(error, SteleError):
                        raise
                    raise retry.final_error(error) from error
                failures += 1
                _logger.info("reading index %s of table %s again: %r", index, table, error)
                await asyncio.sleep(retry.wait_s(error, failures))

    async def _begin_proof(
        self,
        table: str,
        index: str,
        request: RangeRequest,
        view: dict[str, str],
        floor: Floor,
        stack: AsyncExitStack,
        *,
        keep: bool,
    ) -> ProvedRanges:
        guard = await self._session.guard()
        since_seq = max([each.since_seq for each in guard.verifier.signers_of(table)], default=0)
        body = msgspec.json.encode(replace(request, signed_since_seq=since_seq))
        path = f"{self._session.table_path(table)}/indexes/{path_segment(index)}/proof"
        sent = Request("POST", path, view | guard.wait_query(), body, only_reads=True)
        lines = (
            self._streamed_lines(sent) if request.rows or request.group_fields else self._whole_lines(sent)
        )
        stack.push_async_callback(lines.aclose)
        try:
            head = _parsed(await anext(lines, b"{}"))
        except (NotFound, Conflict) as error:
            self._session.table_entries.pop(table, None)
            if error.slug in UNPROVED:
                await self._reads.check_unproved(error.slug, None, floor)
            raise
        note = note_of(head.get("root"))
        guard.check_origin(note)
        what = f"the root of index {index!r} of table {table!r} is not proved"
        proven = checked(what, note, lambda: guard.verifier.index(head, table, index))
        await self._reads.admit_covering(guard, note, proven.checkpoint, floor)
        self._remember(proven.entry)
        return ProvedRanges(proven, request, head, lines, keep=keep)

    async def _whole_lines(self, request: Request) -> AsyncGenerator[bytes, None]:
        for line in (await self._session.call(request)).body.splitlines():
            yield line

    async def _streamed_lines(self, request: Request) -> AsyncGenerator[bytes, None]:
        async with AsyncExitStack() as stack:
            response = await open_stream(self._session.transport, self._session.as_sent(request), stack)
            self._session.note_ledger(response.headers.get(LEDGER_ID))
            try:
                async for line in await stack.enter_async_context(aclosing(lines_of(response))):
                    yield line
            except retry.CONNECTION_ERRORS:
                self._session.transport.broke_off(response)
                raise


def _parsed(line: bytes) -> dict[str, Any]:
    """Decode one line of a range proof.

    Raises ServerFailed, and the error with which the server has ended the proof.
    """
    try:
        found = msgspec.json.decode(line, type=dict)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ServerFailed(f"a line of the proof cannot be read: {error}") from error
    if "problem" in found:
        raise error_of(parse_problem(0, msgspec.json.encode(found["problem"]), ""))
    return found
