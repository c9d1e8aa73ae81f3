"""Build and verify receipts: files with the server's proofs, which can be checked offline."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from datetime import datetime
from typing import TYPE_CHECKING, Any

import msgspec

from stele.client.errors import Invalid, NotFound, ServerFailed, VerificationFailed
from stele.client.limits import PAGE_SIZE_MAX
from stele.client.models import Key, Timestamp, TimestampList, key_text
from stele.client.proofs.reads import (
    UNPROVED,
    Floor,
    ProvedReads,
    Question,
    check_shown,
    checked,
    note_of,
    with_contents,
    withhold,
)
from stele.client.session import LedgerSession
from stele.client.tables.key_hints import checked_path, declared_hint
from stele.client.times import moment_of
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.common.observer import Warn, log_warning
from stele.verify.disclosure import hold_warnings
from stele.verify.document import with_data
from stele.verify.entry import Moment
from stele.verify.errors import Unsigned
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import (
    Claim,
    Kind,
    ReceiptReport,
    is_signed,
    parse_receipt,
    verify_proofs,
    verify_receipt,
)

if TYPE_CHECKING:
    from cryptography.x509 import Certificate


class Receipts:
    """The methods of Ledger that fetch receipts: proofs that can be verified offline."""

    def __init__(self, session: LedgerSession, reads: ProvedReads) -> None:
        self._session, self._reads = session, reads

    async def receipt(
        self,
        table: str,
        key: Key,
        *,
        version: int | None = None,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        history: bool = False,
        data: bool = True,
        warn: Warn = log_warning,
    ) -> bytes:
        """A verified receipt of a document, as JSON text.

        It shows the current revision (or its absence), one version, the revision as of a block or time, or
        the complete history. For an erased document, it shows the revision without content and the block that
        erased it.

        Without `data`, the receipt of the current document withholds the content. The role auditor can only
        get such receipts. `warn` is called if no document has `key`, and `key` looks like primary key values
        that would be stored under a different document key.

        The receipt holds for everyone with the same trust policy. If that names no cosigners, the call waits
        a few seconds for a majority of the replicas, and logs a warning if they do not cosign.

        Raises NotFound for a version that does not exist, Invalid for a history of more than 1,000 revisions
        or about 8 MiB, VerificationFailed.
        """
        key = key_text(key)
        moment = moment_of(as_of_seq, as_of)
        if not data:
            if version is not None or moment is not None or history:
                raise Invalid("only the receipt of the current document can be had without its data")
            return await self._issued(lambda: self._receipt_without_data(table, key, warn))
        if sum([version is not None, moment is not None, history]) > 1:
            raise Invalid("version, as_of_seq, as_of and history exclude each other")
        path = checked_path(self._session, table, key)
        members: dict[str, Any] = {"table": table, "key": key}
        query: dict[str, str] = {}
        kind: Kind = "current"
        if history:
            kind, path, query = "history", path + "/history", {"limit": str(PAGE_SIZE_MAX)}
        elif version is not None:
            kind, query = "revision", {"version": str(version)}
            members["version"] = version
        elif moment is not None:
            kind = "as-of"
            name, value = ("as_of_seq", moment.seq) if moment.at is None else ("as_of", moment.at)
            query = {name: str(value)}
            members[name] = value
        floor = await self._reads.floor(strong=True)

        async def read() -> bytes:
            found, proof = await self._proof(path, query, Question(table, key, version, moment), floor)
            shown: Kind = "absence" if kind == "current" and not found else kind
            text, report = await self.checked_receipt(shown, members, proof, floor)
            _warn_of_other_key(report, key, warn)
            return text

        return await self._issued(read)

    async def _issued(self, read: Callable[[], Awaitable[bytes]]) -> bytes:
        return await self._session.for_others(lambda: self._session.with_quorum(read))

    async def timestamps(self, from_size: int = 0) -> AsyncGenerator[Timestamp, None]:
        """All timestamps of the ledger's checkpoints, from a size on.

        Smallest first; unverified. A checkpoint has several if it got more signatures later.
        """
        while True:
            page = await self._session.get("/timestamps", TimestampList, {"from_size": str(from_size)})
            found = sorted([*page.timestamps, *page.signed], key=lambda each: each.size)
            if not found:
                return
            if found[0].size < from_size:
                raise ServerFailed("the server shows timestamps in the wrong order")
            for stamp in found:
                yield stamp
            from_size = found[-1].size + 1

    async def timestamped(
        self, receipt: bytes, authorities: Sequence[Certificate] = (), *, accept_text: bool = False
    ) -> bytes:
        """Add the first timestamp (RFC 3161) that covers the receipt and the policy's signatures.

        With `accept_text`, or if older Stele releases made all the timestamps, the timestamp need not cover
        the signatures. It may then prove only when the checkpoint's unsigned text existed.

        A receipt that has a timestamp is returned as it is: a server could offer a later or forged one.
        With `authorities`, the timestamp must be signed by one of them.

        Raises NotFound while there is none: the cluster requests timestamps at intervals, if configured.
        Raises VerificationFailed for a timestamp that does not hold.
        """
        guard = await self._session.guard()
        of = parse_receipt(receipt).ledger
        if Origin.parse(of).ledger != self._session.name:
            raise Invalid(f"the receipt is of ledger {of}, not of {self._session.name}")
        # Only the log's signature is checked: the receipt may have cosignatures of former replicas.
        try:
            report = verify_proofs(receipt, guard.log)
        except Unsigned:
            guard = await self._session.guard_of_the_past()
            report = verify_proofs(receipt, guard.log)
        if report.receipt.timestamp is not msgspec.UNSET:
            checked(
                "the receipt does not hold",
                report.note,
                lambda: verify_proofs(receipt, guard.log, authorities),
            )
            return receipt
        size = report.checkpoint.size
        # A receipt of former replicas does not meet the present quorum, so its timestamp need not either.
        policy = guard.policy if is_signed(report.note, guard.policy, of) else guard.log
        stamp = await self._first_timestamp(size, None if accept_text else policy, of)
        path = (await self._session.consistency(size, stamp.size)).path if stamp.size > size else []
        members: dict[str, Any] = msgspec.json.decode(receipt)
        members["timestamp"] = {"size": stamp.size, "root": stamp.root, "path": path, "token": stamp.token}
        if stamp.note is not None:
            members["timestamp"]["note"] = stamp.note
        text = msgspec.json.format(msgspec.json.encode(members), indent=1)
        checked("the receipt does not hold", report.note, lambda: verify_proofs(text, guard.log, authorities))
        return text + b"\n"

    async def _first_timestamp(self, size: int, policy: TrustPolicy | None, origin: str) -> Timestamp:
        """Return the first timestamp that covers `size` blocks and the signatures that `policy` requires.

        If `policy` is None, or all timestamps cover only a checkpoint's text without its signatures, returns
        the first timestamp that covers `size` blocks. Raises NotFound.
        """
        first, has_notes = None, False
        async with aclosing(self.timestamps(size)) as stamps:
            async for stamp in stamps:
                if policy is None or (stamp.note is not None and is_signed(stamp.note, policy, origin)):
                    return stamp
                first, has_notes = first or stamp, has_notes or stamp.note is not None
        if first is None:
            raise NotFound(
                f"no timestamp covers the receipt's {size} blocks yet; repeat this after the next one"
            )
        if has_notes:
            raise NotFound(
                f"no timestamp of the receipt's {size} blocks covers the signatures that the policy demands; "
                "repeat this after the next one, or take one that proves only the checkpoint's text "
                "(accept_text, --accept-text-timestamp)"
            )
        return first

    async def _receipt_without_data(self, table: str, key: str, warn: Warn) -> bytes:
        floor = await self._reads.floor(strong=True)
        guard = await self._session.guard()
        members = {"table": table, "key": key}
        request = Request("GET", f"{self._session.path}/proofs/state", members | guard.wait_query())
        try:
            answer = await self._session.call(request)
        except NotFound as error:
            await self._reads.check_absence(error, Question(table, key), floor)
            raise
        proof = answer.decode(dict[str, Any]).get("proof")
        kind: Kind = "absence" if withhold(proof) is None else "current"
        text, report = await self.checked_receipt(kind, members, proof, floor, data=False)
        _warn_of_other_key(report, key, warn)
        return text

    async def block_receipt(self, seq: int) -> bytes:
        """A receipt of a block with all its revisions, as JSON text.

        Raises NotFound, VerificationFailed.
        """
        return await self._issued(lambda: self._block_receipt(seq))

    async def proved_block(self, seq: int) -> dict[str, Any]:
        """A block, proved to be in the journal. Raises NotFound, VerificationFailed."""
        receipt = await self._session.with_quorum(lambda: self._block_receipt(seq))
        block: dict[str, Any] = msgspec.json.decode(receipt)["block"]
        return block

    async def _block_receipt(self, seq: int) -> bytes:
        guard = await self._session.guard()
        # Blocks are immutable, so a checkpoint older than the newest one seen also proves them.
        floor = Floor()
        try:
            answer = await self._session.call(
                Request("GET", f"{self._session.path}/blocks/{seq}", guard.query())
            )
        except NotFound as error:
            if error.slug not in UNPROVED:
                # A proof about a document says nothing about a block.
                raise VerificationFailed(
                    f"the server denies block {seq} without a reason: {error}"
                ) from error
            await self._reads.check_absence(error, Question("", "", moment=Moment(seq)), floor)
            raise
        block = answer.decode(dict[str, Any])
        proof = block.pop("proof", None)
        text, report = await self.checked_receipt("block", {"block": block}, proof, floor)
        if report.block is None or report.block.header.seq != seq:
            raise VerificationFailed(f"the server shows another block than {seq}", seen=report.note)
        return text

    async def _proof(
        self, path: str, query: dict[str, str], asked: Question, floor: Floor
    ) -> tuple[bool, dict[str, Any]]:
        """Return (whether a revision exists, even an erased one; the proof with the document's data)."""
        guard = await self._session.guard()
        try:
            answer = await self._session.call(Request("GET", path, query | guard.query() | floor.query()))
        except NotFound as error:
            proof = None if error.problem is None else error.problem.proof
            erased = error.slug == "erased"
            if proof is None or (asked.version is not None and not erased):
                await self._reads.check_absence(error, asked, floor)
                raise
            return erased, proof
        members = answer.decode(dict[str, Any])
        if "revisions" in members:
            return True, _history_proof(members, answer)
        proof = members.get("proof")
        if not isinstance(proof, dict):
            raise VerificationFailed("the server sent no proof")
        return True, checked("the answer", note_of(proof), lambda: with_data(proof, members.get("data")))

    async def checked_receipt(
        self, kind: Kind, members: dict[str, Any], proof: object, floor: Floor, *, data: bool = True
    ) -> tuple[bytes, ReceiptReport]:
        guard = await self._session.guard()
        text = _text(kind, guard.origin, guard.ledger_id, members | {"proof": proof})
        note = note_of(proof)
        guard.check_origin(note)

        def verify() -> ReceiptReport:
            report = verify_receipt(text, guard.policy, signers=guard.signers)
            # The holder of a receipt may remove contents; the server may not.
            if data and report.proven is not None and report.proven.revision is not None:
                check_shown((report.proven.revision, *report.proven.older))
            return report

        report = checked("the receipt does not hold", note, verify)
        await self._reads.admit_covering(guard, note, report.checkpoint, floor)
        return _handed_out(text), report


def revision_receipt(
    origin: str, ledger_id: str, asked: Question, proof: dict[str, Any], salt: str | None, payload: bytes
) -> bytes:
    """The receipt of a verified version. A put's `salt` and `payload` were withheld from `proof`."""
    if salt is not None:
        revision = proof["document"]["revision"] | {"salt": salt, "data": msgspec.Raw(payload)}
        proof = proof | {"document": {"revision": revision}}
    members = {"table": asked.table, "key": asked.key, "version": asked.version, "proof": proof}
    return _handed_out(_text("revision", origin, ledger_id, members))


def _text(kind: Kind, origin: str, ledger_id: str, members: dict[str, Any]) -> bytes:
    head = Claim(receipt=1, kind=kind, ledger=origin, ledger_id=ledger_id)
    return msgspec.json.format(msgspec.json.encode(msgspec.to_builtins(head) | members), indent=1)


def _handed_out(text: bytes) -> bytes:
    for warning in hold_warnings(text):
        log_warning(warning)
    return text + b"\n"


def _history_proof(members: dict[str, Any], answer: Answer) -> dict[str, Any]:
    if "next" in members:
        raise Invalid(
            f"a receipt holds at most {PAGE_SIZE_MAX} revisions of a document, with contents of about 8 MiB: "
            "ask for receipts of single versions"
        )
    proof = members.get("proof")
    if not isinstance(proof, dict):
        raise VerificationFailed("the server sent no proof")
    return with_contents(proof, answer)


def _warn_of_other_key(report: ReceiptReport, key: str, warn: Warn) -> None:
    proven = report.proven
    if proven is not None and proven.revision is None and (hint := declared_hint(proven.declaration, key)):
        warn(f"the receipt proves that there is no document {key!r}; {hint}")
