"""Bulk loads of signed lines.

A signature names the version that a line writes. Lines are first signed as if their documents were new, which
is safe without a proof. The node refuses those whose documents exist; these are signed for the next version,
and their chunk is sent again under the same line numbers, so that nothing is written twice.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections import Counter, deque
from collections.abc import Iterable
from contextlib import suppress
from typing import Literal, TypeAlias

import msgspec

from stele.client.bulk.lines import Acknowledgement, Chunk
from stele.client.bulk.load import BulkLoad, Load, LoadEnded, OnAcknowledged, Refusal, parse_refusal
from stele.client.documents.reruns import Reruns
from stele.client.documents.signed_writes import SignedWrites
from stele.client.errors import Problem
from stele.client.limits import (
    BULK_LINE_SIZE_BYTES_MAX,
    BULK_REFUSALS_KEPT_MAX,
    SIGNED_CHUNKS_WAITING_MAX,
    SIGNED_LOOKUPS_MAX,
)
from stele.client.session import LedgerCopy, LedgerSession
from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.format.limits import SALT_SIZE_BYTES
from stele.rules.conversion import payload_key, stored_payload
from stele.rules.declaration import Declaration

_Place: TypeAlias = tuple[str, str]
"""Table and key of a document."""

_REFUSED = b"null"
"""Sent in place of a line that cannot be signed. The node refuses it, and counts it."""


class _Line(msgspec.Struct, forbid_unknown_fields=True):
    """One parsed input line of a bulk load, before it is signed: a put or a delete."""

    key: str | None = None
    data: msgspec.Raw | msgspec.UnsetType = msgspec.UNSET
    table: str | None = None
    op: Literal["put", "delete"] = "put"


_decode_line = msgspec.json.Decoder(_Line).decode


class SignedLoad(Load):
    """A bulk load that signs each line. With a trust policy, it verifies each document's version first."""

    def __init__(
        self,
        session: LedgerSession,
        signing: SignedWrites,
        table: str,
        key: str,
        acknowledged: OnAcknowledged | None,
    ) -> None:
        super().__init__(session, table, key, acknowledged)
        self._signing = signing
        self._key_stem = hashlib.sha256(key.encode()).hexdigest()[:18]
        self._waiting: deque[Chunk] = deque()
        self._table_ids: dict[str, str] = {}
        self._declarations: dict[str, Declaration | None] = {}

    def _add(self, chunk: Chunk) -> None:
        self._waiting.append(chunk)

    def _has_room(self) -> bool:
        return len(self._waiting) <= SIGNED_CHUNKS_WAITING_MAX

    async def _send_all(self) -> None:
        while True:
            async with self._changed:
                await self._changed.wait_for(lambda: self._waiting or self._finished)
                if self._source_error is not None:
                    raise self._source_error
                if not self._waiting:
                    return
                chunk = self._waiting.popleft()
                self._changed.notify_all()
            await self._send(chunk)

    async def _send(self, chunk: Chunk) -> None:
        """Sign and send a chunk. Re-sign and resend lines that are refused for a stale document version."""
        texts = dict(enumerate(chunk.data.split(b"\n")[:-1], chunk.first))
        lines: dict[int, _Line] = {}
        reasons: dict[int, str] = {}
        for number, text in texts.items():
            if text:
                try:
                    lines[number] = await self._read(number, text)
                except (CanonicalError, msgspec.ValidationError) as error:
                    reasons[number], texts[number] = str(error), _REFUSED
        final: dict[int, Acknowledgement] = {}

        def note(acknowledgements: list[Acknowledgement]) -> None:
            for each in acknowledgements:
                known = final.get(each.line)
                if known is None or known.error is not None:  # Later, it is a duplicate.
                    final[each.line] = each

        # A document's later line must not be written while the node refuses the earlier one.
        counts = Counter(map(_place, lines.values()))
        versions = await self._next_versions([place for place, count in counts.items() if count > 1])
        stale, signed_for = list(lines), dict[int, int]()
        reruns = Reruns(self._session.transport.timeout_s)
        while True:
            before = dict(signed_for)
            texts |= await self._sign(lines, stale, versions, signed_for)
            if signed_for == before:
                break
            await self._attempt(Chunk(b"\n".join([*texts.values(), b""]), *chunk[1:]), note)
            stale = [number for number in lines if _is_outdated(final[number])]
            wait_s = reruns.next_wait_s() if stale else None
            if wait_s is None:
                break
            await asyncio.sleep(wait_s)
            versions = (
                {} if self._session.verifies else _stated_versions(lines, [final[each] for each in stale])
            )
            places = {_place(lines[number]) for number in stale}
            versions |= await self._next_versions(places - versions.keys())
        self._settle(final, reasons)

    async def _read(self, number: int, text: bytes) -> _Line:
        """Parse a line as the node does. Raises CanonicalError and ValidationError."""
        line = _decode_line(parse_object(text, BULK_LINE_SIZE_BYTES_MAX)[1])
        if (line.op == "put") != (line.data is not msgspec.UNSET):
            raise msgspec.ValidationError("a put has data, and a delete has none")
        line.table = line.table or self._table
        if line.key is None:
            if isinstance(line.data, msgspec.UnsetType):
                raise msgspec.ValidationError("a delete needs a key")
            if line.table not in self._declarations:
                _, self._declarations[line.table] = await self._signing.next_revision(line.table, "-")
            data = bytes(line.data)
            derived = payload_key(self._declarations[line.table], data) if data[:1] == b"{" else None
            # The same for a repeated line, as if the node had made it.
            line.key = derived or f"{self._key_stem}{number:014x}"
        return line

    async def _sign(
        self,
        lines: dict[int, _Line],
        numbers: Iterable[int],
        versions: dict[_Place, int],
        signed_for: dict[int, int],
    ) -> dict[int, bytes]:
        """Sign the lines with these `numbers`, and return their JSON texts by number.

        `versions` has each document's next version, 0 by default. `signed_for` receives each line's version.
        """
        following = dict(versions)
        for number in numbers:
            place = _place(lines[number])
            signed_for[number] = following.get(place, 0)
            following[place] = signed_for[number] + 1
            if place[0] not in self._table_ids:
                found, self._declarations[place[0]] = await self._signing.next_revision(*place)
                self._table_ids[place[0]] = found.table_id
        copy = await self._session.copy()

        def sign() -> dict[int, bytes]:
            return {number: self._signed_text(copy, lines[number], signed_for[number]) for number in numbers}

        return await asyncio.to_thread(sign)

    def _signed_text(self, copy: LedgerCopy, line: _Line, version: int) -> bytes:
        table, key = _place(line)
        payload = b"" if isinstance(line.data, msgspec.UnsetType) else bytes(line.data)
        if payload[:1] == b"{" and (declaration := self._declarations[table]) is not None:
            payload = stored_payload(declaration, payload)
        signed = self._signing.signatures(
            copy, self._table_ids[table], key, version, line.op, payload, secrets.token_bytes(SALT_SIZE_BYTES)
        )
        members: dict[str, object] = {"op": line.op, "table": table, "key": key, "signed": signed}
        if payload:
            members["data"] = msgspec.Raw(payload)
        return msgspec.json.encode(members)

    async def _attempt(self, chunk: Chunk, note: OnAcknowledged) -> None:
        load = BulkLoad(self._session, self._table, self._key, note, chunk.first)
        running = asyncio.create_task(load.run(), name="stele signed chunk")
        try:
            with suppress(LoadEnded):  # Then run() raises the reason.
                await load.offer(chunk)
                await load.finish()
            self._reconnections += (await running).reconnections
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

    async def _next_versions(self, places: Iterable[_Place]) -> dict[_Place, int]:
        asked = list(places)
        found: dict[_Place, int] = {}
        for start in range(0, len(asked), SIGNED_LOOKUPS_MAX):
            part = asked[start : start + SIGNED_LOOKUPS_MAX]
            answers = await asyncio.gather(*[self._signing.next_version(*place) for place in part])
            found |= {place: each.version for place, each in zip(part, answers, strict=True)}
        return found

    def _settle(self, final: dict[int, Acknowledgement], reasons: dict[int, str]) -> None:
        acknowledgements = [final[number] for number in sorted(final)]
        for each in acknowledgements:
            if each.error is None:
                self._accepted += 1
                self._duplicates += each.duplicate
                self._replaced += bool(each.version)
                continue
            self._refused += 1
            if len(self._refusals) < BULK_REFUSALS_KEPT_MAX:
                problem: Problem = parse_refusal(each.error)
                if each.line in reasons:
                    problem = msgspec.structs.replace(problem, detail=reasons[each.line])
                self._refusals.append(Refusal(each.line, problem))
        if self._acknowledged is not None and acknowledgements:
            self._acknowledged(acknowledgements)


def _place(line: _Line) -> _Place:
    return line.table or "", line.key or ""


def _stated_versions(lines: dict[int, _Line], refused: Iterable[Acknowledgement]) -> dict[_Place, int]:
    """Derive documents' next versions from the current versions that refusals report."""
    found = {}
    for each in refused:
        present = None if each.error is None else parse_refusal(each.error).current_version
        if present is not None:
            found[_place(lines[each.line])] = present + 1
    return found


def _is_outdated(acknowledgement: Acknowledgement) -> bool:
    """Whether a line was refused because its document has another version than was signed."""
    error = acknowledgement.error
    return error is not None and parse_refusal(error).slug == "condition-failed"
