"""Journal of a ledger: blocks, checkpoints, proofs, import and export."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import aclosing
from itertools import groupby
from typing import Any, Literal

import msgspec
from msgspec import UnsetType

from stele.client.encoding import encode_json
from stele.client.errors import NotFound, NotTrusted, Rollback, ServerFailed, VerificationFailed
from stele.client.journal.export import ExportHead, export_lines
from stele.client.limits import PAGE_SIZE_MAX
from stele.client.models import BlockPage
from stele.client.proofs.receipts import Receipts
from stele.client.queries.changes import ChangeFilter
from stele.client.session import LedgerSession
from stele.client.transport.http import LEDGER_ID, Request, path_segment
from stele.client.transport.response import following_page
from stele.client.trust.policy import SignedCheckpoint
from stele.common.text import restored
from stele.format.canonical import canonicalize
from stele.verify.chain import Chain
from stele.verify.checkpoint import parse_checkpoint_text
from stele.verify.erased_versions import is_named
from stele.verify.errors import UnknownForm, VerificationError
from stele.verify.merkle import leaf_hash
from stele.verify.note import open_note, split_note
from stele.verify.shape import Information
from stele.verify.withheld import LateErasure, WithheldPlaces
from stele.wire.access import Whoami
from stele.wire.acts import ActPage
from stele.wire.journal import CheckpointPage, Inclusion, KeptCheckpoint
from stele.wire.ledgers import Imported, LedgerInfo, MoveStep, QldbImported
from stele.wire.transactions import TransactionStatus


class Journal:
    """Reading the journal."""

    def __init__(self, session: LedgerSession, receipts: Receipts) -> None:
        self._session, self._receipts = session, receipts

    async def block(self, seq: int, *, verify: bool | None = None) -> dict[str, Any]:
        """One block as served: header, info, revisions.

        `verify` is on by default if the client has a trust policy, and proves that the block is in the
        journal. Raises NotFound, VerificationFailed.
        """
        if not self._session.should_verify(verify):
            return await self._session.get(f"/blocks/{seq}", dict[str, Any])
        block = await self._receipts.proved_block(seq)
        leaves = [(each["erased"], each["leaf"]) for each in block["revisions"] if "erased" in each]
        await self.prove_erasures(
            [(erased, leaf["table"], leaf["key"], [leaf["version"]]) for erased, leaf in leaves]
        )
        return block

    async def acts(self, wanted: ChangeFilter) -> ActPage:
        """Fetch a page of the events that `changes()` omits, such as erasures, without proofs.

        Continue with `wanted.resumed(page.next)`.
        """
        return await self._session.get("/acts", ActPage, wanted.acts_query())

    async def is_reader(self) -> bool:
        """Whether the principal's roles include the contents of all tables, as the server says."""
        return may_read(await self._session.whoami(), self._session.name, None)

    async def check_withheld(self, places: WithheldPlaces, size: int) -> list[LateErasure]:
        """Check that contents that the server omitted from the first `size` blocks were really erased.

        Returns the proved erasures, which are in later blocks. The caller must still check that holds and
        retention allowed those erasures, with `ExportVerifier.check_late`. Skips tables that the server says
        the caller may not read, and unfinished imports. Raises VerificationFailed.
        """
        if not places.tables or (await self._session.info()).importing:
            return []
        who = await self._session.whoami()
        late: list[LateErasure] = []
        for table in places.tables:
            if not may_read(who, self._session.name, table):
                continue
            for seq, group in groupby(places.of(table), key=lambda place: place[0]):
                # Unlike an export, a single block names erasures of any later time.
                revisions = (await self._named_block(seq))["revisions"]
                claims = [self._late_erasure(revisions[index], seq, size) for _, index in group]
                hashes = await self.prove_erasures(claims)
                late += [LateErasure(seq, erased_by, hashes[erased_by]) for erased_by, *_ in claims]
        return late

    @staticmethod
    def _late_erasure(revision: dict[str, Any], seq: int, size: int) -> tuple[int, str, str, list[int]]:
        leaf = revision["leaf"]
        # An earlier erasure must be named in the export, where it is checked against retention and holds.
        if revision.get("erased", -1) < size:
            raise VerificationFailed(
                f"block {seq}: content of version {leaf['version']} of {leaf['key']!r} in {leaf['table']} "
                "is missing, although this principal may read it and no later block has erased it. Unless "
                "its roles have just changed, the server hides or has lost it: run steled fsck on the nodes"
            )
        return revision["erased"], leaf["table"], leaf["key"], [leaf["version"]]

    async def _named_block(self, seq: int) -> dict[str, Any]:
        """Fetch and prove a block that the server referred to. Raises VerificationFailed if it is missing."""
        try:
            return await self._receipts.proved_block(seq)
        except NotFound as error:
            raise VerificationFailed(f"the server names block {seq}, and then denies it: {error}") from error

    async def prove_erasures(self, claims: Iterable[tuple[int, str, str, list[int]]]) -> dict[int, str]:
        """Check that blocks have erased the revisions that are shown as erased by them.

        A claim is the block, the table's id, the key and its versions. Returns the leaf hash of each block
        in hex. This does not check holds or retention. Raises VerificationFailed.
        """
        known: dict[int, Information] = {}
        hashes: dict[int, str] = {}
        for seq, table, key, versions in claims:
            if seq not in known:
                block = await self._named_block(seq)
                known[seq] = msgspec.convert(block["info"], Information)
                hashes[seq] = leaf_hash(canonicalize(block["header"])).hex()
            erasure = known[seq].erasure
            if isinstance(erasure, UnsetType) or not all(
                is_named(erasure, table, key, version) for version in versions
            ):
                raise VerificationFailed(f"block {seq} has not erased {key!r} in {table}, as the server says")
        return hashes

    async def blocks(
        self, from_seq: int = 0, *, limit: int | None = None, verify: bool | None = None
    ) -> AsyncGenerator[dict[str, Any], None]:
        """Yield at most `limit` blocks in order, starting at `from_seq`.

        `verify` as for `block`. Erasures made by blocks outside this range are verified only when the
        iteration ends: if you stop earlier, a server may have hidden contents by calling them erased.
        """
        chain: Chain | None = None
        if self._session.should_verify(verify):
            await self.checkpoint()  # A list that ends before this checkpoint is incomplete.
            chain = await self._chain(from_seq)
        left = limit
        start: int | None = from_seq
        while start is not None and (left is None or left > 0):
            known_size = 0 if chain is None else await self._session.known_size()
            query = {"from": str(start), "limit": str(min(left or PAGE_SIZE_MAX, PAGE_SIZE_MAX))}
            try:
                page = await self._session.get("/blocks", BlockPage, query)
            except NotFound as error:
                if chain is None:
                    raise
                raise VerificationFailed(f"the server denies the blocks from {start} on: {error}") from error
            if chain is not None:
                await self._prove(chain, page.blocks)
                if page.next is None and chain.next_seq < known_size:
                    raise Rollback(f"the server hides block {chain.next_seq}, which it has shown before")
            for block in page.blocks:
                yield msgspec.json.decode(block)
            left = None if left is None else left - len(page.blocks)
            start = following_page(start, page.next)
        if chain is not None:
            await self.prove_erasures(chain.erasures.awaited_claims())

    async def _chain(self, first_seq: int) -> Chain:
        guard = await self._session.guard()
        return Chain(
            guard.ledger_id, self._session.name, first_seq=first_seq, history=False, signers=guard.signers
        )

    async def _prove(self, chain: Chain, blocks: Iterable[msgspec.Raw]) -> None:
        """Check the next blocks of a chain, and prove the last one.

        Each block names the hash of the one before, so this proves all of them.
        """
        before = chain.next_seq
        for block in blocks:
            await self._append(chain, bytes(block))
        if chain.next_seq > before:
            await self._prove_last(chain)

    async def _append(self, chain: Chain, block: bytes) -> None:
        try:
            chain.append(block)
        except VerificationError as error:
            if isinstance(error, UnknownForm):
                await self._named_block(chain.next_seq)  # Raises ClientOutdated if the true block is newer.
            raise VerificationFailed(f"the journal does not hold: {error}") from error

    async def _prove_last(self, chain: Chain) -> None:
        last = await self._receipts.proved_block(chain.next_seq - 1)
        if leaf_hash(canonicalize(last["header"])).hex() != chain.previous:
            raise VerificationFailed(f"the server shows two blocks {chain.next_seq - 1}")

    async def transaction(self, tx: str, *, verify: bool | None = None) -> TransactionStatus:
        """The outcome of a transaction: committed, refused, waiting for approvals, or unknown to the cluster.

        `verify` as for `block`: proves that it was committed, and omits `approved`, which is not proved. The
        other outcomes cannot be proved.
        """
        found = await self._session.get(f"/transactions/{path_segment(tx)}", TransactionStatus)
        if found.status == "committed" and self._session.should_verify(verify):
            if found.seq is None:
                raise VerificationFailed(f"transaction {tx} is committed, but the server names no block")
            block = await self._named_block(found.seq)
            if found.tx != tx or block["header"]["tx"] != tx:
                raise VerificationFailed(f"transaction {tx} is not in block {found.seq}, as the server says")
            return msgspec.structs.replace(found, approved=None)
        return found

    async def checkpoint(self, *, cosignatures: int | None = None, cosigners: str = "") -> SignedCheckpoint:
        """The newest checkpoint. In a cluster, it may lack the writes of the last second.

        With a trust policy, its signature is checked and it must extend the checkpoint remembered, which it
        then replaces. The server waits for the cosignatures that the policy requires. To wait for more, give
        a number of replicas as `cosignatures`, or particular keys as `cosigners` (see
        stele.verify.TrustPolicy.cosigners). Raises VerificationFailed, and Unavailable when cosignatures do
        not arrive.
        """
        return await self._session.with_quorum(lambda: self._checkpoint(cosignatures, cosigners))

    async def _checkpoint(self, cosignatures: int | None, cosigners: str) -> SignedCheckpoint:
        guard = None if self._session.trust is None else await self._session.guard()
        floor = None if guard is None else guard.newest()
        query = {} if guard is None else guard.wait_query()
        if cosignatures:
            query["cosignatures"] = str(cosignatures)
        if cosigners:
            query["cosigners"] = cosigners
        answer = await self._session.call(Request("GET", self._session.path + "/checkpoint", query))
        try:
            note = answer.body.decode()
        except UnicodeDecodeError as error:
            raise ServerFailed("the checkpoint is not text") from error
        if guard is None:
            return _unverified(note)
        checkpoint = guard.open(note)
        await guard.admit(note, checkpoint, floor)
        return SignedCheckpoint(note, checkpoint.origin, checkpoint.size, checkpoint.root, verified=True)

    async def checkpoints(self, from_size: int = 0) -> AsyncGenerator[KeptCheckpoint, None]:
        """All checkpoints kept by the answering node, from a size on.

        Smallest first; unverified.
        """
        start: int | None = from_size
        while start is not None:
            page = await self._session.get("/checkpoints", CheckpointPage, {"from_size": str(start)})
            for checkpoint in page.checkpoints:
                yield checkpoint
            start = following_page(start, page.next)

    async def admit(self, note: str) -> SignedCheckpoint:
        """Check a signed checkpoint from any source, and remember it.

        It is compared with the one remembered. Line ends changed by editors and mail programs are restored
        first.

        Raises VerificationFailed: not signed by the trusted key, or not of the same journal.
        """
        if self._session.trust is None:
            raise NotTrusted("nothing can be verified without a trust policy")
        text = restored(note)

        async def read() -> SignedCheckpoint:
            guard = await self._session.guard()
            checkpoint = guard.open(text)
            await guard.admit(text, checkpoint, None)
            return SignedCheckpoint(text, checkpoint.origin, checkpoint.size, checkpoint.root, verified=True)

        return await self._session.with_quorum(read)

    async def verifier_key(self) -> str:
        """The key this client trusts for the ledger.

        It is taken from the server only on first use.
        """
        return str((await self._session.guard()).policy.logs[0])

    async def trusted_signers(self, note: str) -> tuple[str, ...]:
        """The names of the trusted keys that signed a checkpoint: the log's, and those of the policy.

        Includes keys that succeed those of the policy. Raises VerificationFailed if there is none.
        """
        guard = await self._session.guard()
        keys = dict.fromkeys([*guard.policy.keys, *guard.given.keys])
        try:
            return tuple(dict.fromkeys(open_note(note, keys).verified_names))
        except VerificationError as error:
            raise VerificationFailed(
                f"the checkpoint is not signed as trusted: {error}", seen=note
            ) from error

    async def inclusion(self, seq: int, size: int) -> Inclusion:
        """The proof that block `seq` is in the journal of `size` blocks."""
        return await self._session.get("/proofs/inclusion", Inclusion, {"seq": str(seq), "size": str(size)})

    async def import_blocks(
        self, blocks: bytes, *, finish: bool = False, index: bool = False, moved: bool = False
    ) -> int:
        """Append blocks of an export, one per line. Return the ledger's new number of blocks.

        The first block creates the ledger, which accepts other writes only after `finish`. Blocks that the
        ledger already has are skipped. Raises Conflict for blocks that are invalid or do not continue the
        ledger. `index`: build the indexes from now on, not at the end.

        After `finish`, automatic erasure in this ledger is paused until `Client.resume_expiry`. `moved`
        avoids the pause: it states that the ledger has moved here with all its legal holds.
        """
        headers = {"Content-Type": "application/x-ndjson"} | ({"Stele-Move": "true"} if moved else {})
        query = {"finish": str(finish).lower()} | ({"index": "true"} if index else {})
        request = Request("POST", self._session.path + "/import", query, body=blocks, headers=headers)
        imported = (await self._session.transport.call(request)).decode(Imported)
        self._session.is_importing = self._session.is_importing and not finish
        return imported.size

    async def set_move(self, state: MoveStep, target: str, *, size: int = 0) -> LedgerInfo:
        """Set the state of this ledger's move to the cluster `target`.

        This is one step of `stele.journal.move_ledger`. The state "committed" cannot be undone. Raises
        Conflict.
        """
        body = encode_json({"state": state, "target": target, "size": size})
        return await self._session.fetch(Request("PUT", self._session.path + "/move", body=body), LedgerInfo)

    async def import_qldb(self, lines: bytes, *, strand: str, first: int) -> QldbImported:
        """Append transactions of a QLDB journal strand, one per line, starting at QLDB's block `first`.

        stele.qldb.export makes the lines. Transactions that the ledger already has are skipped; send no
        lines to learn which block comes next. At the end, call `import_blocks(b"", finish=True)`. Until
        then, only this Ledger instance can create and drop tables, and create indexes. Raises Conflict for a
        ledger that was not imported from this strand, or was deleted since the first call.
        """
        headers = {"Content-Type": "application/x-ndjson"}
        query = {"strand": strand, "first": str(first)}
        request = Request("POST", self._session.path + "/import/qldb", query, body=lines, headers=headers)
        answer = await self._session.transport.call(self._session.of_import(request))
        self._session.note_ledger(answer.headers.get(LEDGER_ID))
        imported = answer.decode(QldbImported)
        self._session.is_importing = not imported.finished
        return imported

    async def export(
        self,
        from_seq: int = 0,
        to_seq: int | None = None,
        *,
        consistency: Literal["strong", "snapshot"] = "strong",
        verify: bool = False,
    ) -> AsyncGenerator[bytes, None]:
        """The journal as NDJSON lines without line feeds: a head, then one block per line.

        `to_seq` is exclusive, by default the size of the journal when the export begins. A broken connection
        is resumed at the next block. `snapshot`: read the answering node's own disk, also on a follower.
        Check the lines with stele.verify.verify_export.

        `verify`: check each block on arrival and prove the last one at the end, which may raise
        VerificationFailed. The checkpoint of an export up to the present then fulfils the trust policy.
        """
        if verify:
            lines = self._export_proved(from_seq, to_seq)
        else:
            own = consistency == "snapshot"
            lines = export_lines(self._session.transport, self._session.path, from_seq, to_seq, own=own)
        async with aclosing(lines):
            async for line in lines:
                yield line

    async def _export_proved(self, from_seq: int, to_seq: int | None) -> AsyncGenerator[bytes, None]:
        await self.checkpoint()  # If keys were replaced, this updates the policy.
        chain, wait = await self._chain(from_seq), (await self._session.guard()).wait_query()
        head: ExportHead | None = None
        async with aclosing(
            export_lines(self._session.transport, self._session.path, from_seq, to_seq, wait=wait)
        ) as lines:
            async for line in lines:
                if head is None:
                    head = ExportHead.parse(line)
                    if (head.ledger, head.name) != (chain.ledger, self._session.name):
                        raise VerificationFailed("the first line of the export names another ledger")
                    if to_seq is None:
                        await self._check_end(head)
                else:
                    await self._append(chain, line)
                yield line
        if chain.next_seq > from_seq:
            await self._prove_last(chain)
            await self.prove_erasures(chain.erasures.awaited_claims())

    async def _check_end(self, head: ExportHead) -> None:
        """Raise VerificationFailed unless the export ends with a checkpoint that fulfils the policy."""
        guard = await self._session.guard()
        floor, note = guard.newest(), head.checkpoint
        if note is None:
            raise VerificationFailed("the export carries no checkpoint")
        checkpoint = guard.open(note)
        if head.to_seq != checkpoint.size:
            raise VerificationFailed(
                f"the export has blocks up to {head.to_seq}, its checkpoint up to {checkpoint.size}",
                seen=note,
            )
        await guard.admit(note, checkpoint, floor)


def may_read(who: Whoami, ledger: str, table: str | None) -> bool:
    """Whether the principal's roles include the contents of a table (node/access/roles.py)."""
    roles = ("admin",) if ledger == "$access" else ("admin", "reader")
    return ledger == "$system" or has_role(who, roles, ledger, table)


def has_role(who: Whoami, roles: Sequence[str], ledger: str, table: str | None = None) -> bool:
    """Whether `who` has one of `roles` on the table, or on the whole ledger if `table` is None."""
    return not who.access_control or any(
        each.role in roles and each.ledger in (None, ledger) and each.table in (None, table)
        for each in who.grants
    )


def _unverified(note: str) -> SignedCheckpoint:
    try:
        checkpoint = parse_checkpoint_text(split_note(note)[0])
    except VerificationError as error:
        raise ServerFailed(f"the checkpoint cannot be read: {error}") from error
    return SignedCheckpoint(note, checkpoint.origin, checkpoint.size, checkpoint.root, verified=False)
