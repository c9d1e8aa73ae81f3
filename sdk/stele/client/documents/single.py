"""Documents of a ledger."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from datetime import datetime
from decimal import Decimal
from typing import Literal, cast

from msgspec import Raw
from msgspec.structs import replace

from stele.client.documents.open_transaction import ProvedLookup
from stele.client.documents.read_conditions import read_from
from stele.client.documents.sent import Sent
from stele.client.documents.signed_writes import SignedWrites
from stele.client.documents.updates import change_body, typed_revision, unsignable
from stele.client.encoding import encode_json
from stele.client.errors import Invalid, NotFound, VerificationFailed
from stele.client.limits import PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX
from stele.client.models import (
    Delete,
    Document,
    DocumentPage,
    Json,
    Key,
    Members,
    Put,
    Revision,
    RevisionPage,
    key_text,
)
from stele.client.proofs.reads import UNPROVED, Floor, ProvedReads, Question
from stele.client.proofs.writes import WriteCheck
from stele.client.results.rows import revision_types_in, typed_document, types_in
from stele.client.session import LedgerSession, idempotency_key_of, name_and_id
from stele.client.tables.key_hints import checked_path, hint_at_key
from stele.client.times import moment_of
from stele.client.transport.http import Request
from stele.verify.entry import Moment
from stele.wire.transactions import Updated, Written

ReadConsistency = Literal["strong", "snapshot"]


class Documents:
    """Reading and writing single documents."""

    def __init__(self, session: LedgerSession, reads: ProvedReads, signing: SignedWrites) -> None:
        self._session, self._reads, self._signing = session, reads, signing

    async def put(
        self,
        table: str,
        key: Key,
        data: Json,
        *,
        if_version: int | None = None,
        if_absent: bool = False,
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> Written:
        """Write the next revision of a document.

        The write is durable when the call returns: a majority of voters has synced it.

        With `verify`, the call also proves that the signed journal has this revision with the content that
        was sent, not that it is still the current one. The result's `receipt()` then needs no request. It
        takes a trust policy and the permission to read the table. After the commit, the only errors are
        VerificationFailed and WriteUnverified. The context and a condition on the version or absence of a
        written document are proved too, but not other conditions, the reads of `transact`, or the other
        documents in the block of a `transact` that deletes, which foreign keys may have changed.

        `if_version`: only if the document is at this version. `if_absent`: only if it does not exist. Raises
        VersionMismatch, Invalid, NotFound (no such table), OutcomeUnknown.
        """
        sent = Sent(table, key_text(key), encode_json(data, "data"), (), if_version, if_absent)
        return await self._write(sent, idempotency_key, verify)

    async def add(
        self, table: str, data: Json, *, idempotency_key: Key | None = None, verify: bool = False
    ) -> Written:
        """Write a document under a generated key, or under its primary key.

        Raises VersionMismatch if a document has that primary key, and as `put`.
        """
        repeat_key, body = idempotency_key_of(idempotency_key), encode_json(data, "data")
        if self._session.signer is not None:
            # The key is signed, so it is made here: from the idempotency key, so that it can be repeated.
            derived = await self._signing.primary_key(table, Raw(body))
            key = derived or hashlib.sha256(repeat_key.encode()).hexdigest()[:32]
            return await self._signing.write_signed(
                Put(table, key, Raw(body)),
                self._sender(Sent(table, key, body, if_absent=derived is not None), verify),
                if_absent=derived is not None,
                idempotency_key=repeat_key,
            )
        path = self._session.table_path(table) + "/documents"
        request = Request("POST", path, body=body, idempotency_key=repeat_key)
        return await self._send(request, Sent(table, None, body), verify)

    async def update(
        self,
        table: str,
        key: Key,
        *,
        add: Mapping[str, Decimal | int | float | str] | None = None,
        set: Members | None = None,
        remove: Sequence[str] = (),
        if_version: int | None = None,
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> Updated:
        """Change some fields of a document's newest revision, as `Update`. The result has the new `data`.

        Raises NotFound, ConstraintViolation, and as `put`.

            await ledger.update("accounts", "ada", add={"balance": Decimal("-10.00")})
        """
        key = key_text(key)
        if self._session.signer is not None:
            raise unsignable()
        path, body = checked_path(self._session, table, key), change_body(add, set, remove)
        request = Request(
            "PATCH",
            path,
            body=body,
            headers=_precondition(if_version, False),
            idempotency_key=idempotency_key_of(idempotency_key),
            documents=[(self._session.name, table, key)],
        )
        sender = self._sender(Sent(table, key, None, (body,), if_version), verify)
        try:
            updated = await sender.fetch(request, Updated)
        except NotFound as error:
            hint_at_key(error, key)
            raise
        self._session.note_written(updated.seq)
        return typed_revision(updated) if self._session.typed and not verify else updated

    async def delete(
        self,
        table: str,
        key: Key,
        *,
        if_version: int | None = None,
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> Written:
        """Write a revision without data. The document is then Gone; its history stays. See `put`."""
        sent = Sent(table, key_text(key), if_version=if_version)
        try:
            return await self._write(sent, idempotency_key, verify)
        except NotFound as error:
            hint_at_key(error, key)
            raise

    async def _write(self, sent: Sent, repeat_key: Key | None, verify: bool) -> Written:
        table, key, body = sent.table, cast(str, sent.key), sent.data
        path = checked_path(self._session, table, key)
        documents = [(self._session.name, table, key)]
        if self._session.signer is not None:
            async with self._session.transport.write_turn(documents):
                return await self._signing.write_signed(
                    Delete(table, key) if body is None else Put(table, key, Raw(body)),
                    self._sender(sent, verify),
                    if_version=sent.if_version,
                    if_absent=sent.if_absent,
                    idempotency_key=repeat_key,
                )
        request = Request(
            "DELETE" if body is None else "PUT",
            path,
            body=body,
            headers=_precondition(sent.if_version, sent.if_absent),
            idempotency_key=idempotency_key_of(repeat_key),
            documents=documents,
        )
        return await self._send(request, sent, verify)

    async def _send(self, request: Request, sent: Sent, verify: bool) -> Written:
        written = await self._sender(sent, verify).fetch(request, Written)
        self._session.note_written(written.seq)
        return written

    def _sender(self, sent: Sent, verify: bool) -> LedgerSession | WriteCheck:
        return WriteCheck(self._session, self._reads, [sent]) if verify else self._session

    async def get(
        self,
        table: str,
        key: Key,
        *,
        version: int | None = None,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        verify: bool | None = None,
    ) -> Document:
        """One revision of a document: the current one, a version, or as of a moment.

        `verify` is on by default if the client has a trust policy. It proves that the answer is the current
        revision (or the one asked for) as of a checkpoint that fulfils the policy, extends all those seen
        before, and covers what this object has written. NotFound and Gone are proved in the same way, for a
        document or a table. Raises NotFound, Gone, VerificationFailed.
        """
        key = key_text(key)
        asked = Question(table, key, version, moment_of(as_of_seq, as_of))
        query = view_query(asked.moment, consistency, min_seq)
        if version is not None:
            query["version"] = str(version)
        path = checked_path(self._session, table, key)
        document = self._session.name, table, key
        try:
            if self._session.should_verify(verify):
                floor = await self._reads.floor(strong=consistency == "strong", min_seq=min_seq)
                return read_from(await self._reads.get_proved(path, query, asked, floor), document)
            answer = await self._session.call(Request("GET", path, query))
        except NotFound as error:
            if error.slug in ("not-found", "gone", "erased"):
                read_from(error, document)
            if not self._session.should_verify(verify):  # A proof has given the exact hint.
                hint_at_key(error, key)
            raise
        types = types_in(answer) if self._session.typed else None
        return read_from(typed_document(answer.decode(Document), types), document)

    async def history(
        self, table: str, key: Key, *, limit: int | None = None, verify: bool | None = None
    ) -> AsyncGenerator[Revision, None]:
        """The revisions of a document, newest first.

        Works for deleted documents and dropped tables too. `verify` as for `get`: proves each page, and that
        no revision is missing between the newest one and the last one shown.

        `table` is a name, or an id, which also reaches a dropped table whose name another one has taken. With
        an id, the history cannot be verified.

        Raises Gone when another table takes the name of a dropped one between two pages.
        """
        try:
            async with aclosing(self._history(table, key_text(key), limit, verify)) as revisions:
                async for revision in revisions:
                    yield revision
        except NotFound as error:
            hint_at_key(error, key)
            raise

    async def _history(
        self, table: str, key: str, limit: int | None, verify: bool | None
    ) -> AsyncGenerator[Revision, None]:
        name, table_query = name_and_id(table)
        path = checked_path(self._session, name, key) + "/history"
        document = self._session.name, name, key
        if self._session.should_verify(verify):
            if table_query:
                raise Invalid(f"the history in {table!r} cannot be verified: give the table's name")
            async with aclosing(self._reads.history_proved(path, Question(table, key), limit)) as revisions:
                async for revision in revisions:
                    yield read_from(revision, document)
            return
        left = limit
        after: str | None = None
        while left is None or left > 0:
            query = {"limit": str(min(left or PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX)), **table_query}
            if after is not None:
                query["after"] = after
            answer = await self._session.call(Request("GET", path, query))
            page = answer.decode(RevisionPage)
            for revision, types in zip(page.revisions, revision_types_in(answer), strict=True):
                found = replace(revision, read_seq=page.read_seq)
                yield read_from(typed_document(found, types if self._session.typed else None), document)
            if page.next is None:
                return
            after = str(page.next)
            left = None if left is None else left - len(page.revisions)

    async def scan(
        self,
        table: str,
        *,
        prefix: str = "",
        after: Key | None = None,
        limit: int | None = None,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        on_erased: Callable[[int], object] | None = None,
    ) -> AsyncGenerator[Document, None]:
        """The documents of a table in key order, all as of one block.

        `prefix` selects keys that begin with it, `after` is an exclusive start key, `limit` counts documents.
        If the table has erased documents, `on_erased` gets their number with each page.
        """
        query = view_query(moment_of(as_of_seq, as_of), consistency, min_seq)
        if prefix:
            query["prefix"] = prefix
        path = self._session.table_path(table) + "/documents"
        left = limit
        while left is None or left > 0:
            query["limit"] = str(min(left or PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX))
            if after is not None:
                query["after"] = key_text(after)
            page = await self._session.fetch(Request("GET", path, query), DocumentPage)
            if page.erased and on_erased is not None:
                on_erased(page.erased)
            types = page.types if self._session.typed else None
            for document in page.documents:
                found = typed_document(replace(document, read_seq=page.read_seq), types)
                yield read_from(found, (self._session.name, table, found.key))
            if page.next is None:
                return
            after = page.next
            query.pop("as_of", None)
            query["as_of_seq"] = str(page.read_seq)
            left = None if left is None else left - len(page.documents)

    async def look(
        self, table: str, key: str, moment: Moment, consistency: ReadConsistency, min_seq: int | None = None
    ) -> ProvedLookup:
        """Read a document and its table's declaration as of `moment`, with proofs.

        `moment` must come from an earlier response of the server. If the server now denies that this state
        exists, it contradicts itself, and VerificationFailed is raised.
        """
        floor = await self._reads.floor(strong=consistency == "strong", min_seq=min_seq)
        found, declaration = await self._reads.get_stored(
            self._session.document_path(table, key),
            view_query(moment, consistency, min_seq),
            Question(table, key, moment=moment),
            floor,
        )
        if not isinstance(found, NotFound):
            return ProvedLookup(True, found.data, declaration)
        if found.problem is None or found.problem.slug in UNPROVED:
            raise VerificationFailed(f"the server answers as of {moment}, then denies it") from found
        return ProvedLookup(found.problem.slug not in ("table-unknown", "table-dropped"), None, declaration)

    async def check_recent(self, read_seq: int, floor: Floor) -> None:
        """Raise Rollback for an answer older than a block acknowledged or shown before."""
        remembered = floor.remembered
        known = -1 if remembered is None else (await self._session.guard()).size_of(remembered) - 1
        if read_seq < max(known, -1 if floor.seq is None else floor.seq):
            await self._reads.refuse_older(
                f"the server answers as of block {read_seq}, and has shown or acknowledged a later one"
            )


def _precondition(if_version: int | None, if_absent: bool) -> dict[str, str]:
    if if_version is not None and if_absent:
        raise Invalid("if_version and if_absent exclude each other")
    if if_absent:
        return {"If-None-Match": "*"}
    return {} if if_version is None else {"If-Match": f'"{if_version}"'}


def view_query(moment: Moment | None, consistency: ReadConsistency, min_seq: int | None) -> dict[str, str]:
    """Query parameters that select the block to read."""
    query: dict[str, str] = {}
    if moment is not None:
        query["as_of_seq" if moment.at is None else "as_of"] = moment.at or str(moment.seq)
    if consistency != "strong":
        query["consistency"] = consistency
    if min_seq is not None:
        query["min_seq"] = str(min_seq)
    return query
