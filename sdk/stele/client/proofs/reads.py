"""Verified reads of documents, absences and histories."""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple, NoReturn, TypeVar

import msgspec

from stele.client.errors import (
    ClientOutdated,
    Gone,
    NotFound,
    Problem,
    Rollback,
    ServerFailed,
    SteleError,
    VerificationFailed,
)
from stele.client.limits import PAGE_SIZE_MAX
from stele.client.models import Document, Revision, RevisionPage
from stele.client.proofs.authors import with_proved_authors
from stele.client.results.rows import typed_document
from stele.client.session import LedgerSession
from stele.client.tables.key_hints import add_hint, impossible_key_hint
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.client.trust.memory import Remembered
from stele.client.trust.policy import Guard, forget_hint
from stele.rules.declaration import Declaration
from stele.rules.initial_values import with_unseen
from stele.rules.revision_types import revision_declaration
from stele.rules.table import TableEntry
from stele.rules.value_types import declared_types
from stele.verify.checkpoint import Checkpoint
from stele.verify.document import Found, found_in, verify_absence, verify_document
from stele.verify.entry import Fact, Moment
from stele.verify.errors import Incomplete, NewerFormat, VerificationError
from stele.verify.proof import ProofVerifier, Proven
from stele.wire.journal import Consistency

T = TypeVar("T")

_logger = logging.getLogger("stele.client")


@dataclass(frozen=True)
class Question:
    """The document asked for: the current revision, a version, or as of a moment."""

    table: str
    key: str
    version: int | None = None
    moment: Moment | None = None

    def __str__(self) -> str:
        return f"document {self.key!r} of table {self.table!r}"


@dataclass(frozen=True)
class Floor:
    """The oldest ledger state that a response may show, recorded before the request is sent.

    `remembered` is the newest checkpoint that the client has verified. `seq` is a block that the response's
    checkpoint must cover, such as the client's last write. It is sent as `min_seq`, because the newest seal
    may not yet cover a write that was just acknowledged. A read that may be stale (consistency "snapshot")
    is bounded only by the caller's own `min_seq`.
    """

    remembered: Remembered | None = None
    seq: int | None = None

    def query(self) -> dict[str, str]:
        """Query parameters that request a proof that covers at least block `seq`."""
        return {} if self.seq is None else {"min_seq": str(self.seq)}

    def since_query(self) -> dict[str, str]:
        """Query parameters that request the consistency proof from the remembered checkpoint."""
        return {} if self.remembered is None else {"since": self.remembered.note.split("\n", 2)[1]}


class _Table(NamedTuple):
    """A table as a proof shows it. It has had its declaration at least from block `since_seq` on."""

    id: str | None = None
    declaration: Declaration | None = None
    since_seq: int = 0
    entry: TableEntry | None = None

    @classmethod
    def of(cls, proven: Proven) -> _Table:
        return cls(proven.table, proven.declaration, proven.entry_seq, proven.entry)


UNPROVED = ("ledger-unknown", "block-unknown")
"""Error codes that the server sends without a proof. The client can check them only against what it saw."""


class ProvedReads:
    """Requests answers with proofs, and returns them only if the proofs hold."""

    def __init__(self, session: LedgerSession) -> None:
        self._session = session

    async def floor(self, *, strong: bool, min_seq: int | None = None) -> Floor:
        """Return the oldest ledger state that the response to a request sent now may show."""
        if not strong:
            return Floor(None, min_seq)
        seqs = [seq for seq in (min_seq, self._session.written.get(self._session.name)) if seq is not None]
        return Floor((await self._session.guard()).newest(), max(seqs, default=None))

    async def get_proved(self, path: str, query: dict[str, str], asked: Question, floor: Floor) -> Document:
        """Fetch a document, and verify its proof.

        Raises NotFound or Gone for a proved absence or erasure, and VerificationFailed for a bad proof.
        """
        document, table = await self._get_with_table(path, query, asked, floor)
        if isinstance(document, NotFound):
            if document.slug == "not-found":
                add_hint(document, impossible_key_hint(table.declaration, asked.key))
            raise document
        if not self._session.typed:
            return document
        then = table if asked.version is None else await self._table_at(document.seq, table, asked)
        return typed_document(
            document, declared_types(revision_declaration(then.declaration, table.declaration))
        )

    async def _table_at(self, seq: int, later: _Table, asked: Question) -> _Table:
        """Return the table's definition as of block `seq`. `later` is its definition then or afterwards."""
        if later.since_seq <= seq:
            return later
        return await self.table_at(seq, later.id, asked)

    async def table_at(self, seq: int, table_id: str | None, asked: Question) -> _Table:
        """Read the definition of the table in which block `seq` has a revision of the document."""
        path, moment = self._session.document_path(asked.table, asked.key), Moment(seq=seq)
        query = {"as_of_seq": str(seq), "consistency": "snapshot"}
        _, found = await self._get_with_table(
            path, query, Question(asked.table, asked.key, None, moment), Floor()
        )
        if found.id != table_id:
            raise VerificationFailed(f"the server shows a revision of {asked} in block {seq}, then denies it")
        return found

    async def get_stored(
        self, path: str, query: dict[str, str], asked: Question, floor: Floor
    ) -> tuple[Document | NotFound, Declaration | None]:
        """Read and verify a document; return its stored form and its table's declaration.

        A proved absence is returned as a NotFound, not raised.
        """
        found, table = await self._get_with_table(path, query, asked, floor)
        return found, with_unseen(table.declaration, table.entry.sql if table.entry else None)

    async def _get_with_table(
        self, path: str, query: dict[str, str], asked: Question, floor: Floor
    ) -> tuple[Document | NotFound, _Table]:
        found = await self._session.with_quorum(lambda: self._get_proved(path, query, asked, floor))
        if isinstance(found[0], NotFound):
            self._session.drop_unproved_guard()
        return found

    async def _get_proved(
        self, path: str, query: dict[str, str], asked: Question, floor: Floor
    ) -> tuple[Document | NotFound, _Table]:
        guard = await self._session.guard()
        query = query | guard.query() | floor.query() | floor.since_query()
        try:
            answer = await self._session.call(Request("GET", path, query))
        except NotFound as error:
            return error, await self._check_absence(error, asked, floor)
        members = answer.decode(dict[str, Any])
        document = _converted(members, Document)
        note = note_of(members.get("proof"))
        guard.check_origin(note)
        verifier = guard.verifier
        proven = checked(
            f"the {asked} is not what the journal holds",
            note,
            lambda: verify_document(
                members, verifier, asked.table, asked.key, version=asked.version, moment=asked.moment
            ),
        )
        extends = _converted(members["extends"], Consistency) if "extends" in members else None
        await self.admit_covering(guard, note, proven.checkpoint, floor, extends)
        return msgspec.structs.replace(document, read_seq=_proved_seq(proven, asked)), _Table.of(proven)

    async def check_absence(self, error: NotFound, asked: Question, floor: Floor) -> Declaration | None:
        """Verify a NotFound answer, and return the table's declaration. Raises VerificationFailed."""
        return (await self._check_absence(error, asked, floor)).declaration

    async def _check_absence(self, error: NotFound, asked: Question, floor: Floor) -> _Table:
        guard = await self._session.guard()
        if error.slug in UNPROVED:
            await self.check_unproved(error.slug, asked.moment, floor)
            return _Table()
        proof = None if error.problem is None else error.problem.proof
        if proof is None:
            raise VerificationFailed(f"the server says there is no {asked}, and does not prove it")
        note = note_of(proof)
        guard.check_origin(note)
        proven = checked(
            f"it is not proved that there is no {asked}",
            note,
            lambda: verify_absence(
                proof, guard.verifier, asked.table, asked.key, version=asked.version, moment=asked.moment
            ),
        )
        _check_absence_reason(error, asked, found_in(proven), note)
        error.read_seq = _proved_seq(proven, asked)
        await self.admit_covering(guard, note, proven.checkpoint, floor)
        return _Table.of(proven)

    async def check_unproved(self, slug: str | None, moment: Moment | None, floor: Floor) -> None:
        """Check an unproved "no such ledger" or "no such block" error against what the client has seen.

        `slug` is in `UNPROVED`. Raises VerificationFailed if the client knows that the ledger or block
        exists, or if the server denies a block although the request named none.
        """
        if slug == "ledger-unknown":
            guard = await self._session.guard()
            self._session.check_denied(guard.newest(), guard.verifier_key)
            return
        named = None if moment is None else moment.seq
        seqs = [seq for seq in (named, floor.seq) if seq is not None]
        if not seqs:
            raise VerificationFailed("the server denies a block, and the request named none")
        if max(seqs) < await self._session.known_size():
            await self.refuse_older(
                f"the server denies block {max(seqs)}, which it has shown or acknowledged before"
            )

    async def refuse_older(self, what: str) -> NoReturn:
        """Raise Rollback for a journal that lacks known blocks; `what` says how that was noticed.

        Raises VerificationFailed instead if the server shows another ledger with this name.
        """
        guard = await self._session.guard()
        try:
            note = await self._session.newest_note()
        except SteleError as error:
            _logger.info("cannot read which ledger %r the server shows: %r", self._session.name, error)
        else:
            guard.check_origin(note)
        advice = forget_hint(self._session.name, guard.verifier_key, self._session.memory)
        if self._session.name in self._session.written:
            advice += ", and open a new client, because this one also remembers its own writes"
        newest = guard.newest()
        raise Rollback(f"{what}. {advice}", remembered=None if newest is None else newest.note)

    async def history_proved(
        self, path: str, asked: Question, limit: int | None
    ) -> AsyncGenerator[Revision, None]:
        """The verified revisions of a document, newest first, without gaps between pages."""
        floor = await self.floor(strong=True)
        table: _Table | None = None
        then: _Table | None = None
        last: Fact | None = None
        after: str | int | None = None
        left = limit
        while left is None or left > 0:
            query = floor.query() | {"limit": str(min(left or PAGE_SIZE_MAX, PAGE_SIZE_MAX))}
            if after is not None:
                query["after"] = str(after)
            read = partial(self._history_page, Request("GET", path, query), asked, floor, table, last)
            today, facts, revisions, note, after = await self._session.with_quorum(read)
            table = today
            for revision in revisions:
                if not self._session.typed or revision.data is None:
                    yield revision
                    continue
                then = await self._table_at(revision.seq, then or today, asked)
                declaration = revision_declaration(then.declaration, today.declaration)
                yield typed_document(revision, declared_types(declaration))
            if not facts and last is not None:
                raise VerificationFailed(
                    f"the history of {asked} ends at version {last.version}, not at 0", seen=note
                )
            last = facts[-1] if facts else None
            if last is None or last.version == 0:
                return
            if after is None:
                raise VerificationFailed(f"the server hides the rest of the history of {asked}", seen=note)
            left = None if left is None else left - len(facts)

    async def _history_page(
        self, request: Request, asked: Question, floor: Floor, table: _Table | None, last: Fact | None
    ) -> tuple[_Table, tuple[Fact, ...], list[Revision], str, str | int | None]:
        """Read and verify one page of a history.

        Returns the table, the proved revisions, the revisions as served, the checkpoint's note, and the
        start of the next page.
        """
        guard = await self._session.guard()
        try:
            answer = await self._session.call(
                replace(request, query={**(request.query or {}), **guard.query()})
            )
        except NotFound as error:
            if table is not None and error.problem is not None and error.slug == "table-dropped":
                await self._check_replaced(error.problem.proof, asked, floor, table.id)
            else:
                await self._check_no_history(error, asked, floor, last)
            raise
        page = answer.decode(RevisionPage)
        proof = with_contents(_proof_of(answer), answer)
        note = note_of(proof)
        table, facts, checkpoint = self._page(guard, proof, asked, table, last)
        _check_page(page.revisions, facts, asked, note)
        authors = partial(with_proved_authors, page.revisions, answer, proof)
        revisions = checked(f"the authors of {asked} are not those in the journal", note, authors)
        await self.admit_covering(guard, note, checkpoint, floor)
        read_seq = checkpoint.size - 1
        return (
            table,
            facts,
            [msgspec.structs.replace(each, read_seq=read_seq) for each in revisions],
            note,
            page.next,
        )

    def _page(
        self, guard: Guard, proof: dict[str, Any], asked: Question, table: _Table | None, last: Fact | None
    ) -> tuple[_Table, tuple[Fact, ...], Checkpoint]:
        def verify() -> tuple[_Table, tuple[Fact, ...], Checkpoint]:
            if last is not None and table is not None and table.id is not None:
                checkpoint, older = guard.verifier.older(proof, table.id, asked.key, last)
                return table, older, checkpoint
            proven = guard.verifier.history(proof, asked.table, asked.key)
            newest = () if proven.revision is None else (proven.revision, *proven.older)
            return _Table.of(proven), newest, proven.checkpoint

        guard.check_origin(note_of(proof))
        return checked(f"the history of {asked} is not what the journal holds", note_of(proof), verify)

    async def _check_replaced(
        self, proof: object, asked: Question, floor: Floor, table_id: str | None
    ) -> None:
        """Verify that a new table has replaced `table_id` under the same name. Raises VerificationFailed."""
        guard, note = await self._session.guard(), note_of(proof)
        guard.check_origin(note)
        what = f"it is not proved that another table has the name {asked.table!r}"
        proven = checked(what, note, lambda: guard.verifier.table(proof, asked.table))
        if proven.table in (None, table_id):
            raise VerificationFailed(f"the server hides the rest of the history of {asked}", seen=note)
        await self.admit_covering(guard, note, proven.checkpoint, floor)

    async def _check_no_history(
        self, error: NotFound, asked: Question, floor: Floor, last: Fact | None
    ) -> None:
        proof = None if error.problem is None else error.problem.proof
        if last is not None or proof is None:
            await self.check_absence(error, asked, floor)
            if last is not None:
                raise VerificationFailed(f"the server hides the rest of the history of {asked}")
            return
        guard = await self._session.guard()
        table, facts, checkpoint = self._page(guard, proof, asked, None, None)
        if facts:
            raise VerificationFailed(f"the server hides the history of {asked}", seen=note_of(proof))
        _check_absence_reason(
            error, asked, "table-unknown" if table.id is None else "not-found", note_of(proof)
        )
        error.read_seq = checkpoint.size - 1
        await self.admit_covering(guard, note_of(proof), checkpoint, floor)

    async def admit_covering(
        self,
        guard: Guard,
        note: str,
        checkpoint: Checkpoint,
        floor: Floor,
        extends: Consistency | None = None,
    ) -> None:
        """Accept and remember a verified checkpoint, unless it is older than `floor`.

        Raises Rollback if it is older, and SplitView.
        """
        if floor.seq is not None and checkpoint.size <= floor.seq:
            raise Rollback(
                f"the server answers from before block {floor.seq}, which it has acknowledged", seen=note
            )
        guard.id_is_proved = True  # Each proof contains a header with the ledger's id.
        await guard.admit(note, checkpoint, floor.remembered, extends)

    async def proved_entry(self, table: str, key: str = "-") -> Proven:
        """Prove a table's catalogue entry, even if dropped, and a document's newest revision.

        A concealed legal hold, which the entry stores as a hash, appears without its reason and scope.
        """
        return await self._session.with_quorum(lambda: self.prove_entry(table, key))

    async def prove_entry(
        self, table: str, key: str, *, strong: bool = True, min_seq: int | None = None
    ) -> Proven:
        floor, guard = await self.floor(strong=strong, min_seq=min_seq), await self._session.guard()
        query = {"table": table, "key": key} | guard.wait_query()
        if not strong:
            query |= {"consistency": "snapshot"} | floor.query()
        answer = await self._session.call(Request("GET", f"{self._session.path}/proofs/state", query))
        proof = answer.decode(dict[str, Any]).get("proof")
        withhold(proof)
        note = note_of(proof)
        guard.check_origin(note)
        # Without the signatures that this client demands as a reader: the newest revision may lack them.
        verifier = ProofVerifier(guard.policy, guard.ledger_id, origin=guard.origin)
        what = f"the newest version of {key!r} in table {table!r} is not proved"
        proven = checked(what, note, lambda: verifier.current(proof, table, key))
        await self.admit_covering(guard, note, proven.checkpoint, floor)
        if proven.table is None:
            detail = f"there is no table {table!r}"
            raise NotFound(
                detail, problem=Problem("urn:stele:problem:table-unknown", status=404, detail=detail)
            )
        return proven


def _proved_seq(proven: Proven, asked: Question) -> int:
    """Return the newest block as of which the answer is proved, ignoring what the server states.

    If the read asked for a specific version or a point in time, this is the block of the revision found.
    """
    moment = asked.moment
    if asked.version is None and moment is None:
        return proven.checkpoint.size - 1
    if asked.version is None and moment is not None and moment.seq is not None:
        return moment.seq
    return 0 if proven.revision is None else proven.revision.seq


def checked(what: str, note: str, verify: Callable[[], T]) -> T:
    """Call `verify`; convert its errors to VerificationFailed or ClientOutdated."""
    try:
        return verify()
    except NewerFormat as error:
        raise ClientOutdated(str(error)) from error
    except VerificationError as error:
        raise VerificationFailed(f"{what}: {error}", seen=note) from error


def note_of(proof: object) -> str:
    """The checkpoint's note in a proof. Raises VerificationFailed when there is none."""
    note = proof.get("checkpoint") if isinstance(proof, dict) else None
    if not isinstance(note, str):
        raise VerificationFailed("the server sent no proof")
    return note


def with_contents(proof: dict[str, Any], answer: Answer) -> dict[str, Any]:
    """The proof of a history, completed with the documents in the same answer."""
    listed = answer.decode(dict[str, Any]).get("revisions")
    document = proof.get("document")
    if not isinstance(listed, list) or not isinstance(document, dict):
        raise VerificationFailed("the server sent no proof")
    older = document.get("older", [])
    if not isinstance(older, list):
        raise VerificationFailed("the server sent no proof")
    shown = [document["revision"], *older] if "revision" in document else list(older)
    if len(shown) != len(listed):
        raise VerificationFailed(f"{len(listed)} revisions came with proofs of {len(shown)}")
    for revision, entry in zip(shown, listed, strict=True):
        if isinstance(revision, dict) and isinstance(entry, dict) and "data" in entry:
            revision["data"] = entry["data"]
    return proof


def withhold(proof: object) -> str | None:
    """Remove the document's salt from a proof that is to omit the content.

    Returns the salt, or "" without one, if the proof shows a put. Returns None for a delete or an absence.
    """
    document = proof.get("document") if isinstance(proof, dict) else None
    revision = document.get("revision") if isinstance(document, dict) else None
    leaf = revision.get("leaf") if isinstance(revision, dict) else None
    if not isinstance(revision, dict) or not isinstance(leaf, dict) or leaf.get("op") != "put":
        return None
    return str(revision.pop("salt", ""))


def _proof_of(answer: Answer) -> dict[str, Any]:
    proof = answer.decode(dict[str, Any]).get("proof")
    if not isinstance(proof, dict):
        raise VerificationFailed("the server sent no proof")
    return proof


def _check_page(revisions: list[Revision], facts: tuple[Fact, ...], asked: Question, note: str) -> None:
    """Check that the revisions served equal the revisions proved. Times are compared as moments."""
    same = len(revisions) == len(facts) and all(
        (shown.version, shown.seq, shown.tx, shown.op, shown.data, shown.erased, shown.signers)
        == (fact.version, fact.seq, fact.tx, fact.op, fact.data, fact.erased_by, fact.signers)
        and shown.at.isoformat(timespec="microseconds").replace("+00:00", "Z") == fact.at
        for shown, fact in zip(revisions, facts, strict=True)
    )
    if not same:
        raise VerificationFailed(f"the history of {asked} is not the one that was proved")
    checked(f"the history of {asked} is incomplete", note, lambda: check_shown(facts))


def check_shown(facts: Iterable[Fact]) -> None:
    """Raise Incomplete for a revision without content and without a proved erasure."""
    for fact in facts:
        if fact.op == "put" and not fact.opened and fact.erased_by is None:
            raise Incomplete(f"the content of version {fact.version} is withheld")


def _check_absence_reason(error: NotFound, asked: Question, found: Found, note: str) -> None:
    """Check that the reason given for a missing document is the proved one."""
    slug = error.slug
    # A dropped table shows its versions, so one that never existed is not hidden by it.
    proved = "not-found" if found == "table-dropped" and asked.version is not None else found
    if slug != proved or isinstance(error, Gone) != (proved in ("erased", "gone", "table-dropped")):
        raise VerificationFailed(f"the server answers {slug!r} for {asked}, but it is {proved!r}", seen=note)


def _converted(members: dict[str, Any], kind: type[T]) -> T:
    try:
        return msgspec.convert(members, kind)
    except msgspec.ValidationError as error:
        raise ServerFailed(f"the answer is not what this client expects: {error}") from error
