"""Make and verify erasure lists (files that prove erasures), and find what to erase again after a restore."""

from __future__ import annotations

import hashlib
from base64 import b64encode
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from stele.client.erasure.inventory import Inventories, concurrently
from stele.client.erasure.lost_holds import LostHolds
from stele.client.erasure.plans import (
    REASON_LENGTH_MAX,
    Only,
    Place,
    SubjectErasure,
    has_version,
    system_table,
)
from stele.client.erasure.reused_proofs import ReusedProofs
from stele.client.errors import ClientOutdated, Conflict, Invalid, NotFound, ServerFailed, VerificationFailed
from stele.client.proofs.reads import checked, note_of, withhold
from stele.client.proofs.receipts import Receipts
from stele.client.session import LedgerSession
from stele.client.times import time_text
from stele.client.transport.http import Request, routed_to
from stele.client.trust.key_changes import _history
from stele.client.trust.policy import parse_key
from stele.common.observer import log_warning
from stele.format.attachment import FileKeys
from stele.format.names import split_table_id, table_name
from stele.rules.system import ATTACHMENTS_TABLE, system_kind
from stele.verify import shape
from stele.verify.checkpoint import parse_checkpoint_text
from stele.verify.disclosure import hold_warnings
from stele.verify.erasure_list import (
    PROVED_RULES,
    Erased,
    ErasureList,
    HoldTerms,
    Kept,
    ListReport,
    RuleUnproved,
    WritingBlock,
    parse_erasure_list,
    verify_erasure_list,
)
from stele.verify.errors import NewerFormat, Unsigned, VerificationError
from stele.verify.merkle import leaf_hash
from stele.verify.note import split_note
from stele.verify.policy import TrustPolicy
from stele.verify.proof_shape import ShownBlock, ShownErasure
from stele.verify.receipt import Claim, Kind
from stele.verify.succession import carry_over, successor
from stele.wire.cluster import ClusterStatus
from stele.wire.inventory import ErasureBlock, ErasureBlocks
from stele.wire.journal import Inclusion

OTHER_KEYS = (
    "The likely cause is a key rotation or a recovery between the list and the policy, or a list of another "
    "cluster. If the policy of its time refuses it too, the list is forged"
)


class _Claim(NamedTuple):
    """An erasure to repeat after a restore.

    `common_seq` is the last block known to be the same in the original journal and the restored journal.
    """

    erased: Erased
    common_seq: int


class _Followed(NamedTuple):
    """Trust policies found by following key rotations back (`earlier`) and on (`later`) from trusted keys."""

    earlier: list[TrustPolicy]
    later: list[TrustPolicy]


class _Position(msgspec.Struct, frozen=True):
    """The blocks that were searched for one list. `last_hash` ties them to one history of the journal."""

    list_sha256: str
    expiries: bool
    from_seq: shape.Count
    last_seq: shape.Count
    last_hash: str


LISTED_ERASURES_MAX = 250_000
"""The most erasures in a list for a time or block range. Keeps the file below the verifier's size limit."""

_ANY_KEY = "-"


class ErasureLists:
    """Proving many erasures in one file, and reading such files after a restore."""

    def __init__(
        self, session: LedgerSession, receipts: Receipts, inventories: Inventories, holds: LostHolds
    ) -> None:
        self._session, self._receipts, self._inventories = session, receipts, inventories
        self._holds = holds

    async def erasure_list(
        self,
        *,
        from_seq: int = 0,
        to_seq: int | None = None,
        since: datetime | str | None = None,
        extend: bytes | None = None,
        expiries: bool = True,
        position: bytes | None = None,
    ) -> SubjectErasure:
        """List, with proofs, the erasures from block `from_seq` or after the time `since`, before `to_seq`.

        `plan_repeat` applies the list to a restored ledger. Committed attachments are not listed, because
        they are erased with their documents. Each entry is proved, but the server could leave entries out.
        The result includes the earlier list `extend`. With the `position` of that list's result, only newer
        blocks are searched. `expiries=False` adds no expiries, which a restored ledger repeats by itself.
        Raises Conflict, Forbidden, Invalid, VerificationFailed.
        """
        if since is not None:
            try:
                from_seq = max(
                    from_seq, (await self._inventories.inventory({"as_of": time_text(since)})).read_seq + 1
                )
            except NotFound as error:
                if error.slug != "not-found":  # Otherwise the ledger is younger than that.
                    raise
        earlier = await self._extended(extend)
        seqs, written = _blocks_in(earlier)
        inventory = await self._inventories.inventory()
        size = inventory.read_seq + 1
        end_seq = size if to_seq is None else min(size, to_seq)
        last = await self.included(max(end_seq - 1, 0), size)
        start_seq = await self._first_unsearched(position, extend, from_seq, expiries=expiries)
        files = {each.id for each in inventory.tables if system_kind(each.id, each.system) == "attachments"}
        room = LISTED_ERASURES_MAX - sum(from_seq <= each < end_seq for each in seqs)
        places: dict[int, Place] = {}
        async for each in self._erasures(start_seq, end_seq, expiries=expiries):
            if each.seq not in seqs and (
                each.table not in files or await self._is_uncommitted_upload(each.table, each.key)
            ):
                if len(places) >= room:
                    raise _too_many(each.seq, expiries=expiries)
                places[each.seq] = each.table, each.key
        stored = await concurrently(lambda place: self._inventories.stored(*place), set(places.values()))
        written.update(each.seq for revisions in stored for each in revisions if each.erased in places)
        result = await self.listed(seqs.union(places), written, [], earlier)
        reached = _Position(hashlib.sha256(result.proof).hexdigest(), expiries, from_seq, last.seq, last.hash)
        return replace(result, position=msgspec.json.encode(reached))

    async def _first_unsearched(
        self, position: bytes | None, earlier: bytes | None, from_seq: int, *, expiries: bool
    ) -> int:
        """The block after `position`; `from_seq` if it is of another list, selection or history."""
        if not position or earlier is None:
            return from_seq
        try:
            found = msgspec.json.decode(position, type=_Position)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return from_seq  # A position only saves time.
        size = (await self._inventories.inventory()).read_seq + 1
        fits = (
            (found.list_sha256, found.expiries) == (hashlib.sha256(earlier).hexdigest(), expiries)
            and found.from_seq <= from_seq <= found.last_seq < size
            and (await self.included(found.last_seq, size)).hash == found.last_hash
        )
        return found.last_seq + 1 if fits else from_seq

    async def _erasures(self, from_seq: int, to_seq: int, *, expiries: bool) -> AsyncIterator[ErasureBlock]:
        following: int | None = from_seq
        while following is not None and following < to_seq:
            query = {"from": str(following)} | ({} if expiries else {"expiries": "false"})
            page = await self._session.get("/erasures", ErasureBlocks, query)
            if page.next is not None and page.next <= following:
                raise ServerFailed("the server lists erasures in the wrong order")
            for each in page.erasures:
                if each.seq < to_seq:
                    yield each
            following = page.next

    async def _is_uncommitted_upload(self, table: str, key: str) -> bool:
        """Whether `key` holds the metadata of a file upload that has not been attached to a document."""
        file = FileKeys.of(key)
        return (
            file is not None
            and key == file.record
            and not await self._inventories.stored(table, file.manifest)
        )

    async def blocks_of(self, earlier: bytes | None) -> tuple[set[int], set[int]]:
        """Return the block numbers in the erasure list `earlier`: of erasures, and of writes.

        Raises Invalid, and Conflict unless the list belongs to this journal.
        """
        return _blocks_in(await self._extended(earlier))

    async def _extended(self, earlier: bytes | None) -> ErasureList | None:
        """Parse a list that is to be extended. Raises as `blocks_of`."""
        if earlier is None:
            return None
        try:
            listed = parse_erasure_list(earlier)
        except VerificationError as error:
            raise Invalid(f"the list to extend is not an erasure list: {error}") from error
        hashes = {each.header.seq: leaf_hash(shape.canonical(each.header)) for each in listed.erasures}
        if listed.ledger_id != await self._session.ledger_id() or await self._last_common(hashes) < max(
            hashes, default=-1
        ):
            raise Conflict(
                "the list to extend is of another ledger, or from before a restore. Keep it, and write a "
                "new list to another file. After a restore, first give the old list to stele erasure repeat"
            )
        return listed

    async def _last_common(self, hashes: dict[int, bytes]) -> int:
        """Return the highest block number in `hashes`, {number: hash}, that matches the journal; else -1.

        Binary search works because each block's hash covers all earlier blocks.
        """
        size = (await self._inventories.inventory()).read_seq + 1
        seqs = sorted(each for each in hashes if each < size)
        if seqs and (await self.included(seqs[-1], size)).hash == hashes[seqs[-1]].hex():
            return seqs[-1]
        low, high = 0, len(seqs)
        while low < high:
            middle = (low + high) // 2
            if (await self.included(seqs[middle], size)).hash == hashes[seqs[middle]].hex():
                low = middle + 1
            else:
                high = middle
        return seqs[low - 1] if low else -1

    async def included(self, seq: int, size: int) -> WritingBlock:
        found = await self._session.get("/proofs/inclusion", Inclusion, {"seq": str(seq), "size": str(size)})
        try:
            return WritingBlock(seq, found.leaf_hash, b64encode(bytes.fromhex("".join(found.path))).decode())
        except ValueError as error:
            raise ServerFailed(f"the path of block {seq} is not hex") from error

    async def listed(
        self,
        erasures: Collection[int],
        written: Iterable[int],
        kept: list[Kept],
        earlier: ErasureList | None = None,
    ) -> SubjectErasure:
        """Build and verify an erasure list: the file that proves the erasures in the blocks `erasures`.

        The blocks `written` wrote the erased revisions. Without a trust policy, the server's key is trusted.
        The proofs in the list `earlier` are not fetched again.
        """
        note = note_of(msgspec.json.decode(await self._receipt_of_block(max(erasures, default=0)))["proof"])
        checkpoint = checked("the checkpoint", note, lambda: parse_checkpoint_text(split_note(note)[0]))
        reused = None
        if earlier is not None and earlier.erasures:
            last = await self.included(max(each.header.seq for each in earlier.erasures), checkpoint.size)
            reused = checked("the list's last erasure", note, lambda: ReusedProofs(earlier, last, checkpoint))

        async def writing(seq: int) -> WritingBlock:
            if reused and (found := reused.written(seq)):
                return found
            return await self.included(seq, checkpoint.size)

        async def shown(seq: int) -> ShownErasure:
            if reused and (found := reused.erasure(seq)):
                return found
            block = await self._session.get(f"/blocks/{seq}", ShownBlock)
            return ShownErasure(block.header, block.info, (await self.included(seq, checkpoint.size)).path)

        listed = ErasureList(
            erasure_list=1,
            ledger=checkpoint.origin,
            ledger_id=await self._session.ledger_id(),
            checkpoint=note,
            erasures=await concurrently(shown, sorted(erasures)),
            written=await concurrently(writing, sorted(written)),
            kept=kept,
            rules=[msgspec.Raw(each) for each in await self._rules(kept) + await self._hold_terms(kept)],
        )
        text = msgspec.json.encode(listed) + b"\n"
        trust = (
            (await self._session.guard()).policy
            if self._session.verifies
            else parse_key((await self._session.info()).verifier_key)
        )

        def verify() -> ListReport:
            try:
                return verify_erasure_list(text, trust)
            except RuleUnproved as error:
                raise Conflict(f"{error}. It may have ended just now: repeat this") from error

        report = checked("the list of erasures does not hold", note, verify)
        for warning in (
            () if self._session.verifies else hold_warnings(text)
        ):  # Verified receipts have warned.
            log_warning(warning)
        return SubjectErasure(report.erased, report.kept, report.rules, text)

    async def _hold_terms(self, kept: list[Kept]) -> list[bytes]:
        """Fetch the terms of those legal holds in `kept` that table receipts show only as a hash commitment.

        Returns only the terms, because a hold's whole block could disclose other holds stored in plain text.
        """
        ids = sorted({each.hold for each in kept if each.hold is not None})
        blocks = await concurrently(lambda seq: self._session.get(f"/blocks/{seq}", ShownBlock), ids)
        terms = [HoldTerms(2, each.header.seq, each.info) for each in blocks if each.info.statements]
        return [*map(msgspec.json.encode, terms)]

    async def _rules(self, kept: list[Kept]) -> list[bytes]:
        """Fetch receipts that prove the rules which prevented the erasure of the `kept` documents."""
        ruled = {(each.table, each.by) for each in kept if each.by in PROVED_RULES}
        names = sorted({table_name(table) for table, _ in ruled})
        receipts = await concurrently(self._receipt_of_table, names)
        retained = sorted(table for table, by in ruled if by == "retention")
        tables = (
            [split_table_id(each.id) for each in (await self._inventories.inventory()).tables]
            if retained
            else []
        )
        for table in retained:
            name, number = split_table_id(table)
            later = [int(seq) for each, seq in tables if each == name and int(seq) > int(number)]
            if later:
                # The entry before that of its successor is the last one of this table.
                created = await self._session.get(f"/blocks/{min(later)}", ShownBlock)
                receipts.append(await self._receipt_of_block(created.revisions[0].leaf.prev_seq or 0))
        return receipts

    async def _receipt_of_block(self, seq: int) -> bytes:
        if self._session.verifies:
            return await self._receipts.block_receipt(seq)
        block = await self._session.get(
            f"/blocks/{seq}", dict[str, Any], {"proof": "true"} | await self._majority()
        )
        proof = block.pop("proof", None)
        return await self._unchecked_receipt("block", {"block": block}, proof)

    async def _receipt_of_table(self, name: str) -> bytes:
        if self._session.verifies:
            return await self._receipts.receipt(name, _ANY_KEY, data=False)
        members = {"table": name, "key": _ANY_KEY}
        proof = (
            await self._session.get("/proofs/state", dict[str, Any], members | await self._majority())
        ).get("proof")
        return await self._unchecked_receipt(
            "absence" if withhold(proof) is None else "current", members, proof
        )

    async def _majority(self) -> dict[str, str]:
        """Query parameters that request cosignatures of a majority of voters, as most policies require."""
        request = Request("GET", "/v1/cluster", headers=routed_to(self._session.name))
        status = (await self._session.transport.call(request)).decode(ClusterStatus)
        return {"cosignatures": str(sum(each.voter for each in status.members) // 2 + 1)}

    async def _unchecked_receipt(self, kind: Kind, members: dict[str, Any], proof: object) -> bytes:
        origin = note_of(proof).partition("\n")[0]
        head = Claim(receipt=1, kind=kind, ledger=origin, ledger_id=await self._session.ledger_id())
        return msgspec.json.encode({**msgspec.to_builtins(head), **members, "proof": proof})

    async def verified_lists(
        self, lists: Iterable[tuple[str, bytes]], policies: Sequence[TrustPolicy]
    ) -> list[ListReport]:
        """Verify erasure lists, given as (file name, content) pairs; return a report for each.

        Raises VerificationFailed, and Conflict if a list belongs to another ledger.
        """
        reports = []
        followed: _Followed | None = None
        for name, text in lists:
            report = _verified(name, text, policies)
            if report is None:
                followed = followed or await self._followed(name, policies)
                report = await self._verified_by_other_keys(name, text, followed)
            if report.ledger_id != await self._session.ledger_id():
                raise Conflict(
                    f"{name} is of ledger {report.ledger} with id {report.ledger_id}, not of this one"
                )
            reports.append(report)
        return reports

    async def _verified_by_other_keys(self, name: str, text: bytes, followed: _Followed) -> ListReport:
        if report := _verified(name, text, followed.later):
            return report
        # Keys may have been replaced because they were stolen, so they cannot order new erasures.
        report = _verified(name, text, followed.earlier)
        if report and await self._last_common(report.hashes) == max(report.hashes, default=-1):
            return report
        raise _unsigned(name)

    async def _followed(self, name: str, policies: Sequence[TrustPolicy]) -> _Followed:
        """Derive trust policies for the keys that the cluster used before and after those in `policies`.

        Uses only the part of the key history that the signers required by each policy have confirmed.
        """
        earlier: dict[str, TrustPolicy] = {}
        later: dict[str, TrustPolicy] = {}
        for policy in policies:
            replay, notes = await _history(self._session.transport, policy, 0)
            try:
                proved = carry_over(policy, replay.standings, notes)
            except VerificationError as error:
                raise _unsigned(name, f", and the cluster has another history of keys ({error})") from error
            if proved is None:
                continue
            last = replay.standings[proved.size]
            own = last.known & {each.key for each in policy.witnesses.values()}
            for each in (each for each in replay.standings.values() if each.size <= proved.size):
                if own <= each.known and (found := successor(policy, each, policy)):
                    later[str(found)] = found
                    continue
                # `successor` only leads forwards, so present the earlier keys as the next change.
                reverted = replace(each, logs=(*last.logs, each.logs[-1]), known=last.known)
                if found := successor(policy, reverted, policy):
                    earlier[str(found)] = found
        return _Followed([*earlier.values()], [*later.values()])

    async def to_repeat(self, reports: Sequence[ListReport]) -> tuple[Only, list[str]]:
        """Find the versions in this ledger that the erasure lists name, to erase them again.

        Also returns warnings, for example about listed holds that this ledger lacks.
        """
        inventory = await self._inventories.inventory()
        claims: dict[Place, list[_Claim]] = {}
        for report in reports:
            common_seq = await self._last_common(report.hashes)
            for erased in report.erased:
                claims.setdefault((erased.table, erased.key), []).append(_Claim(erased, common_seq))
        files = system_table(inventory.tables, ATTACHMENTS_TABLE)
        tables = {each.id for each in inventory.tables} - {files}
        places = sorted(each for each in claims if each[0] in tables)
        only = {} if files is None else await self._listed_uploads(files, claims)
        reused = 0
        for place, revisions in zip(
            places, await concurrently(lambda each: self._inventories.stored(*each), places), strict=True
        ):
            versions: set[int] = set()
            reasons: dict[str, None] = {}
            for each in revisions:
                named = [one for one in claims[place] if has_version(one.erased.versions, each.version)]
                if same := [one.erased for one in named if each.seq <= one.common_seq]:
                    versions.add(each.version)
                    if each.erased is None:
                        reasons[same[-1].reason] = None
                elif named and each.erased is None:
                    reused += 1
            if versions:
                reason = "; ".join(reasons)[:REASON_LENGTH_MAX] or claims[place][-1].erased.reason
                only[place] = frozenset(versions), reason
        warning = f"{reused} listed versions stay: their numbers were reused for other contents"
        return only, [*await self._holds.of_lists(reports), *([warning] if reused else [])]

    async def _listed_uploads(self, files: str, claims: dict[Place, list[_Claim]]) -> Only:
        """Find unfinished uploads that had been erased, and that a restore has brought back.

        `files` is the table that stores uploads. `claims` has the erasures to repeat, by (table, key). An
        upload is selected if one of those erasures removed the upload itself, or the attachment that the
        upload created when it finished. Returns {(table, key): (versions to erase, reason)}.
        """
        found: Only = {}
        for upload in await self._inventories.unfinished_uploads():
            place, owner = (files, upload.record), (upload.table, upload.key)
            ending = [each.erased for each in claims.get(place, ())]
            if not ending and owner in claims:
                (record,) = await self._inventories.stored(*place)
                version = max(
                    (each.version for each in await self._inventories.stored(*owner, record.seq)), default=0
                )
                # The list may have no block of this journal, so times tell an upload since the restore.
                ending = [
                    each
                    for each, _ in claims[owner]
                    if record.at <= datetime.fromisoformat(each.at)
                    and any(last >= version for _, last in each.versions)
                ]
            if ending:
                found[place] = frozenset((0,)), ending[-1].reason
        return found


def _blocks_in(listed: ErasureList | None) -> tuple[set[int], set[int]]:
    if listed is None:
        return set(), set()
    return {each.header.seq for each in listed.erasures}, {each.seq for each in listed.written}


def _too_many(seq: int, *, expiries: bool) -> Invalid:
    shorter = ". Or begin a new list with --without-expiries (`expiries=False`)" if expiries else ""
    return Invalid(
        f"a list has at most {LISTED_ERASURES_MAX} erasures: end it with --to-seq {seq}, and begin another "
        f"list with --from-seq {seq} (`to_seq`, `from_seq`){shorter}"
    )


def _verified(name: str, text: bytes, policies: Iterable[TrustPolicy]) -> ListReport | None:
    """Verify an erasure list under the first policy whose keys signed it; None if no policy's keys did."""
    for policy in policies:
        try:
            return verify_erasure_list(text, policy)
        except Unsigned:
            continue
        except NewerFormat as error:
            raise ClientOutdated(f"{name}: {error}") from error
        except VerificationError as error:
            raise VerificationFailed(f"{name} is damaged or forged: {error}") from error
    return None


def _unsigned(name: str, detail: str = "") -> VerificationFailed:
    return VerificationFailed(
        f"{name} lacks the signatures that the given policies demand{detail}: add the policy of its time "
        f"(--list-policy, or `trust`). {OTHER_KEYS}"
    )
