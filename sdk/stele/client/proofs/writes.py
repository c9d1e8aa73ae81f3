"""Verified writes: proves that the journal has what a call has sent.

The content comes from the request, never from the response. The proved block must name the request's
idempotency key, so the genuine response to another request is refused, even for equal content.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterable
from functools import partial
from typing import Any, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from stele.client.documents.sent import Sent, paired
from stele.client.documents.updates import typed_revision
from stele.client.errors import Gone, Invalid, NotFound, Rollback, VerificationFailed, WriteUnverified
from stele.client.limits import PROOFS_AT_ONCE, VERIFIED_DOCUMENTS_MAX, VERIFY_GRACE_S
from stele.client.proofs.reads import Floor, ProvedReads, Question, checked, note_of, withhold
from stele.client.proofs.receipts import revision_receipt
from stele.client.session import LedgerSession
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.format.block import commitment
from stele.format.canonical import canonicalize, parse
from stele.format.errors import CanonicalError
from stele.format.names import table_number
from stele.rules.conversion import payload_key
from stele.rules.errors import ConstraintViolated
from stele.rules.redeclaration import dropped_columns
from stele.rules.references import keys_of
from stele.rules.table import TableEntry
from stele.rules.value_types import declared_types
from stele.verify.authors import ShownContext, check_context_leaf
from stele.verify.document import with_data
from stele.verify.entry import Fact, Moment
from stele.verify.shape import Header
from stele.wire.journal import Consistency
from stele.wire.transactions import Committed, RevisionMade, Updated, Written

R = TypeVar("R", bound=Written | Committed | None)
Made = Written | RevisionMade


class _Shown(msgspec.Struct):
    """The evidence in a write's response, in one of its revisions, or in the response to a read."""

    proof: dict[str, Any] | None = None
    previous: dict[str, Any] | None = None
    data: dict[str, Any] | None = None
    info: dict[str, Any] = {}
    context: ShownContext | None = None
    other_context: bool = False
    """The node's claim that a repeat has sent another context than the first request."""
    extends: Consistency | None = None
    revisions: list[_Shown] | None = None


class _Revision(NamedTuple):
    """A revision whose leaf is proved. `entry` defines its table since block `entry_seq`."""

    fact: Fact
    table_id: str
    entry: TableEntry
    entry_seq: int
    proof: dict[str, Any]
    salt: str | None
    """The salt of a put, which is not in `proof`."""

    def commits_to(self, payload: bytes) -> bool:
        found = commitment(bytes.fromhex(self.salt or ""), payload).hex()
        return bool(found == self.proof["document"]["revision"]["leaf"]["commitment"])


class WriteCheck:
    """Sends one call's write with a request for proofs, and verifies the response."""

    def __init__(self, session: LedgerSession, reads: ProvedReads, sent: Iterable[Sent] = ()) -> None:
        """Raises Invalid if the writes cannot be verified."""
        if not session.verifies:
            raise Invalid("a write cannot be verified without a trust policy, so nothing was written")
        self._session, self._reads = session, reads
        self.sent = list(sent)
        self._floor, self._deadline_s = Floor(), 0.0
        self._body, self._info_hash = b"{}", ""
        self._shown, self._may_cascade = _Shown(), False
        self._header: dict[str, Any] = {}
        self._admitted: set[str] = set()

    async def fetch(self, request: Request, kind: type[R]) -> R:
        """As LedgerSession.fetch, for a write. Raises as `verified` after the commit."""
        return await self.verified((await self.call(request)).decode(kind), request.idempotency_key)

    async def call(self, request: Request) -> Answer:
        """Send the request that commits, and keep its response for `verified`."""
        if len(self.sent) > VERIFIED_DOCUMENTS_MAX:
            raise Invalid(f"a verified write has at most {VERIFIED_DOCUMENTS_MAX} documents: split it")
        session = self._session
        guard = await session.guard()
        self._floor = Floor(guard.newest())
        self._deadline_s = self._deadline_s or asyncio.get_running_loop().time() + session.transport.timeout_s
        self._may_cascade = any(each.may_cascade for each in self.sent)
        request.query = guard.query() | self._floor.since_query()
        answer = await session.call(request)
        self._body = answer.body
        return answer

    async def verified(self, result: R, key: str | None) -> R:
        """Verify the acknowledged `result`, and return it with receipts. `key` is its idempotency key.

        Raises only VerificationFailed and WriteUnverified, which no caller may take for a refusal.
        """
        block = "" if result is None else f" as block {result.seq}"
        fact = f"the server has acknowledged the write{block}: repeat it only with the idempotency key {key}"
        try:
            async with asyncio.timeout_at(self._deadline_s + VERIFY_GRACE_S):
                offers = [self._evidence(result, key)]
                # If the keys have changed, the second attempt reads proofs with the present signatures.
                proved: R = await self._session.with_quorum(
                    lambda: self._checked(result, offers.pop() if offers else _Shown())
                )
                if result is not None:
                    self._check_block(len(result.revisions) if isinstance(result, Committed) else 1)
                return proved
        except asyncio.CancelledError as cancellation:
            cancellation.add_note(fact)
            raise
        except Exception as cause:
            error = cause if isinstance(cause, VerificationFailed) else WriteUnverified("")
            error = WriteUnverified("") if _is_denial(cause) else error
            error.args = (f"{fact}. It is not verified: {str(cause) or 'the time is over'}",)
            error.may_have_happened, error.idempotency_key, error.written = True, key, result
            raise error from (cause.__cause__ if error is cause else cause)

    def _evidence(self, result: Written | Committed | None, idempotency_key: str | None) -> _Shown:
        if result is None:
            return _Shown()
        self._session.note_written(result.seq)
        self._floor = Floor(self._floor.remembered, result.seq)
        try:
            shown = self._shown = msgspec.json.decode(self._body, type=_Shown)
            self._info_hash = hashlib.sha256(canonicalize(shown.info)).hexdigest()
        except (msgspec.DecodeError, CanonicalError) as error:
            raise VerificationFailed(f"the proofs are malformed: {error}") from error
        if shown.info.get("idempotency_key") != idempotency_key:
            raise VerificationFailed("the response is not for this request")
        return shown

    def _check_block(self, count: int) -> None:
        """Verify that the block has the sent context, and otherwise only the `count` verified revisions."""
        if not self._header:
            return  # All that was sent is proved to have vanished.
        shown, sent = self._shown.context, self._session.context_header
        if shown is not None:
            header = msgspec.convert(self._header, Header)
            checked("the context is not proved", "", partial(check_context_leaf, header, shown))
        if self._header["revision_count"] != count + (shown is not None) and not self._may_cascade:
            raise VerificationFailed("the block has revisions that were not sent")
        if shown is None or sent is None:
            is_sent = shown is None and sent is None
        elif shown.salt is None:
            raise Gone("the context of the block was erased")
        else:
            opened = commitment(bytes.fromhex(shown.salt), parse(sent.encode())[1])
            is_sent = opened.hex() == shown.leaf.commitment
        if not is_sent and self._shown.other_context:
            raise WriteUnverified("the first request with this key had another context, or it was erased")
        if not is_sent:
            raise VerificationFailed("the block has another context than was sent")

    async def _checked(self, result: Written | Committed | None, shown: _Shown) -> Any:
        if isinstance(result, Written):
            (sent,) = self.sent
            if result.table != sent.table or sent.key not in (None, result.key):
                raise VerificationFailed(f"the server has written {Question(result.table, result.key)}")
            return await self._checked_revision(result, result, sent, shown, shown.extends)
        causes, missing = paired(self.sent, [] if result is None else result.revisions)
        for sent in missing:
            asked = Question(sent.table, sent.key or "")
            may_vanish = sent.may_vanish if sent.is_delete else self._may_cascade
            if not (may_vanish and await self._is_absent(asked)):
                raise VerificationFailed(f"the block lacks the write of {asked}")
            if not sent.is_delete:
                raise WriteUnverified(f"a foreign key may have deleted {asked}")
        if result is None:
            return None

        async def check(made: RevisionMade, sent: Sent | None, own: _Shown) -> Any:
            if sent is None:
                return await self._checked_cascade(result, made, own, shown.extends)
            return await self._checked_revision(result, made, sent, own, shown.extends)

        evidence = shown.revisions or [_Shown() for _ in causes]
        work = list(zip(result.revisions, causes, evidence, strict=True))
        if all(each.proof is not None for each in evidence):
            return replace(result, revisions=[await check(*each) for each in work])
        found: list[RevisionMade] = []
        for start in range(0, len(work), PROOFS_AT_ONCE):
            found += await asyncio.gather(*[check(*each) for each in work[start : start + PROOFS_AT_ONCE]])
        return replace(result, revisions=found)

    async def _checked_revision(
        self, block: Written | Committed, made: Made, sent: Sent, shown: _Shown, extends: Consistency | None
    ) -> Made:
        """Verify that a revision is in `block`, and is the result of `sent`."""
        asked = Question(made.table, made.key, made.version)
        found = await self._proved(asked, shown.proof, extends)
        self._check_place(block, asked, found)
        fact, entry, signer = found.fact, found.entry, self._session.signer
        if found.entry_seq > fact.seq:
            entry = (await self._reads.table_at(fact.seq, found.table_id, asked)).entry or entry
        hint = getattr(made, "data", None) if sent.changes else None
        stale = () if hint is None else dropped_columns(entry.declaration, entry.sql) - hint.keys()
        previous = await self._previous(asked, fact, shown) if sent.changes and sent.data is None else b""
        try:
            payload = sent.payload(entry, previous, stale)
            is_sent = fact.op == "delete" if sent.is_delete else found.commits_to(payload)
        except (CanonicalError, ConstraintViolated, ValueError):
            is_sent = False
        if not is_sent and self._may_cascade and keys_of(entry):
            raise WriteUnverified(f"a foreign key may have changed {asked}")
        if is_sent and sent.key is None:
            derived = payload_key(entry.declaration, payload)
            is_sent = fact.version == 0 if derived is None else derived == made.key
        if is_sent and (sent.if_absent or sent.key is None):
            is_sent = await self._was_absent(asked, fact)
        if not is_sent or sent.if_version not in (None, fact.version - 1):
            raise VerificationFailed(f"version {fact.version} of {asked} is not what was sent")
        if signer is not None and signer.verifier_key() not in fact.signers:
            raise VerificationFailed(f"version {fact.version} of {asked} lacks the author's signature")
        if isinstance(made, Updated | RevisionMade):
            made = replace(made, data=None, types=None)
            if hint is not None or isinstance(made, Updated):
                types = declared_types(entry.declaration) or None
                made = replace(made, data=msgspec.json.decode(payload), types=types)
                made = typed_revision(made) if self._session.typed else made
        return await self._with_receipt(made, found, payload)

    async def _checked_cascade(
        self, block: Written | Committed, made: RevisionMade, shown: _Shown, extends: Consistency | None
    ) -> Made:
        """Verify that a revision that was not sent is in `block`. None is read, as they can be very many."""
        made = replace(made, data=None, types=None)
        if shown.proof is None:
            return made._with_receipt(_refuse_receipt)
        asked = Question(made.table, made.key, made.version)
        found = await self._proved(asked, shown.proof, extends)
        self._check_place(block, asked, found)
        payload = b"" if shown.data is None else canonicalize(shown.data)
        if found.fact.op == "put" and not found.commits_to(payload):
            raise VerificationFailed(f"version {made.version} of {asked} has another content")
        return await self._with_receipt(made, found, payload)

    def _check_place(self, block: Written | Committed, asked: Question, found: _Revision) -> None:
        fact, at = found.fact, block.at.isoformat(timespec="microseconds").replace("+00:00", "Z")
        header = self._header = found.proof["document"]["revision"]["place"]["header"]
        if (fact.seq, fact.tx, fact.at, header["info"]) != (block.seq, block.tx, at, self._info_hash):
            raise VerificationFailed(f"version {fact.version} of {asked} was written by another request")

    async def _with_receipt(self, made: Made, found: _Revision, payload: bytes) -> Made:
        guard, asked = await self._session.guard(), Question(made.table, made.key, made.version)
        head = guard.origin, guard.ledger_id
        return made._with_receipt(partial(revision_receipt, *head, asked, found.proof, found.salt, payload))

    async def _previous(self, asked: Question, fact: Fact, shown: _Shown) -> bytes:
        """The proved content of the revision before `fact`."""
        before = Question(asked.table, asked.key, fact.version - 1)
        data = None
        if fact.version > 0:
            previous = (await self._proved(before, shown.previous, None, has_data=True)).fact
            if previous.seq == fact.seq and self._may_cascade:  # Otherwise `_check_block` notices.
                raise VerificationFailed(f"version {previous.version} of {asked} was not sent")
            data = previous.data
        if data is None:
            raise VerificationFailed(f"the update of {asked} follows no document")
        return canonicalize(data)

    async def _was_absent(self, asked: Question, fact: Fact) -> bool:
        """Whether the document was new, deleted or erased when `fact` was written."""
        if fact.version == 0:
            return True
        before = Question(asked.table, asked.key, fact.version - 1)
        previous = (await self._proved(before, None, None, may_be_erased=True)).fact
        return previous.op == "delete" or (previous.erased_by or fact.seq) < fact.seq

    async def _proved(
        self,
        asked: Question,
        proof: dict[str, Any] | None,
        extends: Consistency | None,
        *,
        has_data: bool = False,
        may_be_erased: bool = False,
    ) -> _Revision:
        """Verify the proof of a version, which is read if it is None. Content is checked if `has_data`."""
        guard, what = await self._session.guard(), f"version {asked.version} of {asked} is not proved"
        is_read = proof is None
        if proof is None:
            proof, data, extends = await self._read(asked)
            if has_data and data is not None:
                proof = checked(what, note_of(proof), partial(with_data, proof, data))
        note = note_of(proof)
        guard.check_origin(note)
        salt = None if has_data else withhold(proof)
        verify = partial(guard.verifier.revision, proof, asked.table, asked.key, asked.version or 0)
        proven = checked(what, note, verify)
        if note not in self._admitted:
            await self._reads.admit_covering(guard, note, proven.checkpoint, self._floor, extends)
            self._admitted.add(note)
        fact = proven.revision
        if is_read and proven.table is not None and table_number(proven.table) > (self._floor.seq or 0):
            raise Gone(f"another table has the name {asked.table!r} by now")
        if fact is None or proven.table is None or proven.entry is None:
            raise VerificationFailed(f"the journal has no version {asked.version} of {asked}", seen=note)
        if fact.erased_by is not None and not may_be_erased:
            raise Gone(f"block {fact.erased_by} has erased version {fact.version} of {asked}")
        return _Revision(fact, proven.table, proven.entry, proven.entry_seq, proof, salt)

    async def _read(self, asked: Question) -> tuple[dict[str, Any], object, Consistency | None]:
        """Read a version. Returns its unverified proof, content and consistency proof."""
        guard, floor = await self._session.guard(), self._floor
        query = {"version": str(asked.version)} | guard.query() | floor.query() | floor.since_query()
        path = self._session.document_path(asked.table, asked.key)
        try:
            shown = await self._session.fetch(Request("GET", path, query), _Shown)
        except NotFound as error:  # A delete has its proof in the error.
            if error.problem is None or not error.problem.proof:
                raise
            shown = _Shown(error.problem.proof)
        return shown.proof or {}, shown.data, shown.extends

    async def _is_absent(self, asked: Question) -> bool:
        """Whether it is proved that the document did not exist after the write."""
        seq = self._floor.seq
        asked = Question(asked.table, asked.key, None, None if seq is None else Moment(seq=seq))
        path, query = self._session.document_path(asked.table, asked.key), {"as_of_seq": str(seq)}
        found, _ = await self._reads.get_stored(path, {} if seq is None else query, asked, self._floor)
        if isinstance(found, NotFound) and found.slug not in ("not-found", "gone"):
            raise found
        return isinstance(found, NotFound)


def _refuse_receipt() -> bytes:
    raise Invalid("this revision has no receipt: a foreign key wrote it, and the response had no proof of it")


def _is_denial(error: Exception) -> bool:
    """Whether a read failed because a server denies the ledger or a block. That refutes no write."""
    if isinstance(error, Rollback):
        return error.seen is None
    return isinstance(error.__cause__, NotFound) and error.__cause__.slug == "ledger-unknown"
