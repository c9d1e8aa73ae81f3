"""Erasure: permanent removal of contents, with its progress on each replica."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from functools import partial
from typing import Literal

import msgspec

from stele.client.encoding import encode_json
from stele.client.erasure.inventory import Inventories
from stele.client.errors import (
    Conflict,
    Forbidden,
    Invalid,
    LedgerReadOnly,
    NotFound,
    OutcomeUnknown,
    SteleError,
    Unavailable,
    VerificationFailed,
)
from stele.client.journal.blocks import Journal
from stele.client.models import Key, key_text
from stele.client.proofs.reads import ProvedReads, Question
from stele.client.proofs.receipts import Receipts
from stele.client.session import LedgerSession, idempotency_key_of
from stele.client.tables.retention import Retentions
from stele.client.transport.http import Request
from stele.common.observer import Warn, log_warning
from stele.format.erasure import version_ranges
from stele.format.names import is_table_id, table_name
from stele.format.signed_write import Signed
from stele.verify.proof import Proven
from stele.wire.retention import Erasure

_Versions = list[int] | Literal["all"]


class Erasures:
    """Erasing contents, and monitoring erasures."""

    def __init__(
        self,
        session: LedgerSession,
        receipts: Receipts,
        retention: Retentions,
        inventories: Inventories,
        journal: Journal,
    ) -> None:
        self._session, self._receipts, self._retention = session, receipts, retention
        self._inventories, self._journal = inventories, journal

    async def erase(
        self,
        table: str,
        key: Key,
        versions: Sequence[int] | Literal["all"],
        *,
        reason: str,
        idempotency_key: Key | None = None,
        verify: bool | None = None,
        warn: Warn = log_warning,
    ) -> Erasure:
        """Erase the content of revisions of a document, permanently and on every replica.

        `table` may be the id of a dropped table ("books@1"). `reason` is stored in the journal permanently.
        The erasure is committed when this returns; `erasure` reports when the contents are gone from all
        disks.

        With a trust policy, it proves the erasure, and that no requested version has its content. `warn`
        is told what cannot be proved. If the server refuses proofs beforehand, for lack of a role or of
        cosignatures, nothing is erased; `verify=False` erases without a proof. `verify=True` also refuses a
        repeated `idempotency_key` if the document was written since the first erasure.

        Raises Conflict (already erased, or not allowed by the cluster), Invalid, NotFound, OutcomeUnknown,
        VerificationFailed.
        """
        key = key_text(key)
        if not isinstance(key, str):
            raise Invalid(f"a document's key is a str or a UUID, not {type(key).__name__}")
        wanted = versions if isinstance(versions, str) else list(versions)
        repeat_key = idempotency_key_of(idempotency_key)
        if not self._session.should_verify(verify):
            return await self.send_erasure(table, key, wanted, reason, repeat_key)
        before = await self._state_before(table, key)
        size, check = before.checkpoint.size, partial(self._check_erased, key, wanted, before, warn)
        try:
            made = await self.send_erasure(table, key, wanted, reason, repeat_key)
        except Conflict as error:
            if error.slug == "already-erased":
                await check(table, size)
            raise
        if idempotency_key is None and made.seq < size:
            raise VerificationFailed(f"the server answers with an earlier erasure, in block {made.seq}")
        try:
            recorded_key = await self._prove_erasure(made, made.seq)
            is_repeat = not verify and made.seq < size and recorded_key == repeat_key
            if made.table != before.table and not is_table_id(table) and not is_repeat:
                raise VerificationFailed(f"the server has erased from {made.table}, not from {before.table}")
            if wanted == "all":
                is_covered = before.revision is not None and made.versions == [(0, before.revision.version)]
            else:
                is_covered = tuple(made.versions) == version_ranges(wanted)
            if not is_covered or wanted == "all" or made.table != before.table:
                await check(made.table, made.seq if is_repeat else max(made.seq, size), is_covered=is_covered)
        except SteleError as error:
            warn(f"the server reports the erasure in block {made.seq}, but that is not proved")
            if not isinstance(error, Unavailable):
                raise
            unknown = OutcomeUnknown(str(error), problem=error.problem)
            unknown.tx, unknown.idempotency_key = made.tx, repeat_key
            raise unknown from error
        return made

    async def send_erasure(
        self,
        table: str,
        key: str,
        wanted: _Versions,
        reason: str,
        repeat_key: str,
        signed: Signed | None = None,
        *,
        is_listed: bool = False,
    ) -> Erasure:
        """Send one erasure, and check that the response matches the request.

        `is_listed` says that the erasure is replayed from an erasure list, a file that proves past erasures.
        A cluster accepts such a replay even if the ledger has moved to another cluster.
        """
        members = {"table": table, "key": key, "versions": wanted, "reason": reason}
        body = encode_json(members if signed is None else members | {"signed": signed})
        headers = {"Stele-Repeat": "true"} if is_listed else None
        request = Request(
            "POST", self._session.path + "/erasures", body=body, headers=headers, idempotency_key=repeat_key
        )
        made = await self._session.fetch(request, Erasure)
        if not _is_requested(made, table, key, wanted, reason):
            raise VerificationFailed(f"the server answers with block {made.seq}, which is another erasure")
        self._session.note_written(made.seq)
        return made

    async def _state_before(self, table: str, key: str) -> Proven:
        """Prove a document's state before its erasure. Raises Forbidden, Unavailable."""
        try:
            # Tests the right to read blocks.
            await self._session.call(Request("GET", self._session.path + "/blocks/0"))
            return await self._retention.proved_table(table_name(table), key)
        except Forbidden as error:
            error.args = (
                "nothing was erased, because the proof of an erasure needs the role auditor or eraser on "
                f"all of ledger {self._session.name!r}: ask for that role, or erase without a policy and key",
            )
            raise

    async def _check_erased(
        self,
        key: str,
        wanted: _Versions,
        before: Proven,
        warn: Warn,
        table: str,
        size: int,
        *,
        is_covered: bool = False,
    ) -> None:
        """Raise VerificationFailed if the document's history still has content for a version in `wanted`.

        `table` is a name or an id. If `wanted` is "all", the versions in the journal's first `size` blocks
        must be erased, and later versions cause a warning. If the history cannot be read, blocks prove the
        same, unless the proved erasure already names all wanted versions (`is_covered`).
        """
        name = table_name(table)
        if table not in (name, before.table):
            if wanted == "all":
                warn("for a replaced table, it is not proved that the document has no further versions")
            await self._check_by_blocks(table, key, wanted, size, None)
            return
        own, trust = self._session, copy(self._session.trust)
        if trust is not None:
            trust.signers = ()  # A document without the signatures that reads require can be erased.
        session = LedgerSession(own.transport, own.name, trust, own.memory, own.written)
        history = ProvedReads(session).history_proved(
            session.document_path(name, key) + "/history", Question(name, key), None
        )
        later: int | None = None
        try:
            async for each in history:
                if each.data is None or (wanted != "all" and each.version not in wanted):
                    continue
                if wanted != "all" or each.seq < size:
                    raise _not_erased(each.version)
                later = each.version
        except (Forbidden, LedgerReadOnly):
            if not is_covered:
                newest = await self._retention.proved_table(name, key)
                later = await self._check_by_blocks(before.table or table, key, wanted, size, newest)
        present = (await self._retention.proved_table(name, key)).table
        if present != before.table:
            raise VerificationFailed(
                f"{present} has replaced {before.table} meanwhile: erase by the table's id"
            )
        if later is not None:
            warn(f"version {later} and later ones are newer than the erasure, and are not erased")

    async def _check_by_blocks(
        self, table: str, key: str, wanted: _Versions, size: int, newest: Proven | None
    ) -> int | None:
        """Prove without reading contents that each wanted version is erased, or is a delete.

        The inventory only says which block to prove. `newest` proves how many versions there are. For "all",
        returns the first version with content after the first `size` blocks. Raises VerificationFailed.
        """
        read_seq = None if newest is None else newest.checkpoint.size - 1
        stored = {each.version: each for each in await self._inventories.stored(table, key, read_seq)}
        last = (
            max(stored, default=0) if newest is None or newest.revision is None else newest.revision.version
        )
        later: int | None = None
        erased: list[tuple[int, str, str, list[int]]] = []
        for version in range(last + 1) if wanted == "all" else wanted:
            if (each := stored.get(version)) is None:
                raise _not_erased(version)
            if each.erased is not None:
                erased.append((each.erased, table, key, [version]))
                continue
            if not (each.is_delete or (wanted == "all" and each.seq >= size)):
                raise _not_erased(version)
            claim = {
                "table": table,
                "key": key,
                "version": version,
                "op": "delete" if each.is_delete else "put",
            }
            revisions = (await self._receipts.proved_block(each.seq))["revisions"]
            if not any(claim.items() <= revision["leaf"].items() for revision in revisions):
                raise VerificationFailed(f"block {each.seq} lacks version {version} as the server shows it")
            if later is None and not each.is_delete:
                later = version
        await self._journal.prove_erasures(erased)
        return later

    async def erasure(self, seq: int, *, verify: bool | None = None) -> Erasure:
        """The erasure in block `seq`, and its progress on each replica.

        `verify` is on by default if the client has a trust policy, and proves the erasure. The progress that
        replicas report cannot be proved. Raises NotFound, VerificationFailed.
        """
        verify = self._session.should_verify(verify)
        try:
            found = await self._session.get(f"/erasures/{seq}", Erasure)
        except NotFound as error:
            if verify and "erasure" in (await self._receipts.proved_block(seq))["info"]:
                raise VerificationFailed(f"the server denies the erasure in block {seq}") from error
            raise
        if verify:
            await self._prove_erasure(found, seq)
        return found

    async def _prove_erasure(self, found: Erasure, seq: int) -> object:
        """Prove that block `seq` is this erasure. Returns the idempotency key that the block records."""
        block = await self._receipts.proved_block(seq)
        header, stated = block["header"], block["info"].get("erasure", {})
        proved = {"ledger": self._session.name, "seq": seq, "tx": header["tx"], "at": header["at"], **stated}
        if not stated or msgspec.convert(msgspec.to_builtins(found) | proved, Erasure) != found:
            raise VerificationFailed(f"block {seq} is not the erasure that the server shows")
        return block["info"].get("idempotency_key")


def _not_erased(version: int) -> VerificationFailed:
    return VerificationFailed(
        f"the server has not erased version {version}. A repeated idempotency key returns the earlier "
        "erasure; a new key also erases the versions written since"
    )


def _is_requested(made: Erasure, table: str, key: str, versions: _Versions, reason: str) -> bool:
    """Whether the erasure `made` matches the request. `made` may omit versions, if erased earlier."""
    if table not in (made.table, table_name(made.table)) or (made.key, made.reason) != (key, reason):
        return False
    if isinstance(versions, str):
        return True
    wanted = version_ranges(versions)
    return all(any(low <= first and last <= high for low, high in wanted) for first, last in made.versions)
