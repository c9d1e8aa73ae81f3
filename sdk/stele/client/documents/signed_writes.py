"""Writes signed by their author."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import compress
from typing import Any, Literal, NamedTuple

from msgspec import Raw

from stele.client.documents.reruns import Reruns
from stele.client.encoding import encode_json
from stele.client.errors import ConditionFailed, Gone, Invalid, NotFound, VerificationFailed
from stele.client.limits import SIGNATURE_VALID_S, SIGNED_LOOKUPS_MAX
from stele.client.models import Delete, Json, Key, Operation, key_text
from stele.client.proofs.writes import WriteCheck
from stele.client.session import LedgerCopy, LedgerSession, idempotency_key_of
from stele.client.tables.retention import Retentions
from stele.client.transport.http import Request
from stele.format.block import commitment
from stele.format.errors import CanonicalError
from stele.format.limits import SALT_SIZE_BYTES
from stele.format.names import table_name, table_number
from stele.format.signed_write import transaction_nonce, write_statement
from stele.format.signing import sign_statement
from stele.format.times import format_time
from stele.rules.conversion import payload_key, stored_document
from stele.rules.declaration import Declaration
from stele.verify.proof import Proven
from stele.wire.ledgers import TableInfo
from stele.wire.transactions import Committed, Written


class NextVersion(NamedTuple):
    """The next revision of a document. `replaces`: there is a live document now."""

    table_id: str
    version: int
    replaces: bool


class _Write(NamedTuple):
    """A write to sign. `payload` is canonical."""

    table_id: str
    key: str
    version: int
    op: Literal["put", "delete"]
    payload: bytes
    salt: bytes
    replaces: bool


class SignedWrites:
    """Signs writes with the key given to Client.ledger."""

    def __init__(self, session: LedgerSession, retention: Retentions) -> None:
        self._session, self._retention = session, retention

    async def write_signed(
        self,
        operation: Operation,
        sender: LedgerSession | WriteCheck,
        *,
        if_version: int | None = None,
        if_absent: bool = False,
        idempotency_key: Key | None = None,
    ) -> Written:
        """Write one document with the author's signature. Raises as Ledger.put."""
        condition = {"table": operation.table, "key": operation.key, "version": if_version}
        conditions = [] if if_version is None and not if_absent else [condition]
        key = idempotency_key_of(idempotency_key)

        async def write() -> Committed:
            signed = await self.signed_operations([(operation, None)])
            body = {"operations": signed, "conditions": conditions}
            request = Request(
                "POST", self._session.path + "/transactions", body=encode_json(body), idempotency_key=key
            )
            return await sender.fetch(request, Committed)

        made = await (write() if conditions else self.sign_until_current(write))
        self._session.note_written(made.seq)
        place = operation.table, key_text(operation.key)
        revision = next(
            (each for each in made.revisions if (each.table, each.key) == place), made.revisions[0]
        )
        return Written(*place, revision.version, made.seq, made.tx, made.at)._with_receipt(revision.receipt)

    async def sign_until_current(self, write: Callable[[], Awaitable[Committed]]) -> Committed:
        """Call `write`, which signs and sends a transaction, and retry it after version conflicts.

        A signature covers the document's next version number, so a concurrent write invalidates it. Retries
        use the same idempotency key, and end with ConditionFailed after the client's timeout. The transaction
        must have no preconditions set by the application.
        """
        reruns = Reruns(self._session.transport.timeout_s)
        while True:
            try:
                return await write()
            except ConditionFailed as error:
                wait_s = reruns.wait_s(error, error)
            await asyncio.sleep(wait_s)

    async def signed_operations(
        self, operations: Sequence[tuple[Operation, int | None]], *, interactive: bool = False
    ) -> list[dict[str, Any]]:
        """Sign a transaction's operations for their documents' next versions; return them in request form.

        The signatures are valid only together. Each operation is paired with the block at which its document
        was read, or None. With `interactive`, deletes of documents that the transaction itself created are
        dropped. Raises the same errors as `next_version`.
        """
        writes: list[_Write] = []
        for start in range(0, len(operations), SIGNED_LOOKUPS_MAX):
            part = operations[start : start + SIGNED_LOOKUPS_MAX]
            writes += await asyncio.gather(*[self._write_to_sign(*each) for each in part])
        if interactive:
            kept = [each.op == "put" or each.replaces for each in writes]
            operations, writes = list(compress(operations, kept)), list(compress(writes, kept))
        copy = await self._session.copy()
        if len(writes) > 1:
            statements = [
                write_statement(
                    copy.ledger_id, *each[:4], commitment(each.salt, each.payload).hex(), None, copy.copy_id
                )
                for each in writes
            ]
            copy = copy._replace(copy_id=transaction_nonce(statements))
        # In a thread, because hardware keys are slow.
        signed = await asyncio.to_thread(lambda: [self.signatures(copy, *each[:-1]) for each in writes])
        made = []
        for (operation, _), write, signatures in zip(operations, writes, signed, strict=True):
            data = {} if isinstance(operation, Delete) else {"data": Raw(write.payload)}
            place = {"op": write.op, "table": operation.table, "key": operation.key}
            made.append({**place, **data, "signed": signatures})
        return made

    async def _write_to_sign(self, operation: Operation, read_seq: int | None) -> _Write:
        following, declaration = await self.next_revision(operation.table, operation.key, read_seq)
        table_id, version, replaces = following
        salt = secrets.token_bytes(SALT_SIZE_BYTES)
        if isinstance(operation, Delete):
            return _Write(table_id, key_text(operation.key), version, "delete", b"", salt, replaces)
        payload = canonical(operation.data, declaration)
        return _Write(table_id, key_text(operation.key), version, "put", payload, salt, replaces)

    async def signatures_of(self, operations: Sequence[tuple[Operation, int | None]]) -> list[dict[str, Any]]:
        """The signatures of an interactive transaction's writes, for the request that commits it.

        As `signed_operations`.
        """
        made = await self.signed_operations(operations, interactive=True)
        return [{**each["signed"], "table": each["table"], "key": each["key"]} for each in made]

    def signatures(
        self,
        copy: LedgerCopy,
        table_id: str,
        key: str,
        version: int,
        op: Literal["put", "delete"],
        payload: bytes,
        salt: bytes,
    ) -> dict[str, Any]:
        """Sign the write of a canonical `payload` as `version`; return the operation's `signed` field."""
        if self._session.signer is None:
            raise Invalid("the ledger was opened without a key to sign with")
        committed = commitment(salt, payload).hex()
        expires = format_time(int((time.time() + SIGNATURE_VALID_S) * 1_000_000))
        ledger_id, nonce = copy
        statement = write_statement(ledger_id, table_id, key, version, op, committed, expires, nonce)
        signature = sign_statement(statement, self._session.signer)
        made = {"version": version, "salt": salt.hex(), "signatures": [signature], "expires": expires}
        return made if nonce is None else {**made, "nonce": nonce}

    async def primary_key(self, table: str, data: Json) -> str | None:
        """The key of a new document, if the table derives one. Replicas refuse a wrong key."""
        info = await self._session.fetch(Request("GET", self._session.table_path(table)), TableInfo)
        declaration = info.declaration
        if declaration is None or not declaration.primary_key:
            return None
        with suppress(CanonicalError):  # The write reports it.
            return payload_key(declaration, stored_document(declaration, encode_json(data)))
        return None

    async def next_version(self, table: str, key: Key, read_seq: int | None = None) -> NextVersion:
        """Return (table id, version of the document's next revision, whether the document exists).

        Raises NotFound and VerificationFailed. With a trust policy, the values are verified, and a document
        that changed after block `read_seq` raises ConditionFailed. Otherwise a node could serve stale
        content, and get an update of that content signed as the next version.
        """
        return (await self.next_revision(table, key, read_seq))[0]

    async def next_revision(
        self, table: str, key: Key, read_seq: int | None = None
    ) -> tuple[NextVersion, Declaration | None]:
        """Look up a document's next version, as `next_version` does, and its table's declaration.

        The declaration is needed to convert the document to its stored form before signing.
        """
        key = key_text(key)
        changed_seq = -1
        if self._session.trust is None:
            info = await self._session.fetch(Request("GET", self._session.table_path(table)), TableInfo)
            declaration = info.declaration
            table_id, version, replaces = await self._reported_next_version(info.id, table, key)
        else:
            proven = await self.proved_state(table, key)
            table_id, declaration = proven.table or "", proven.declaration
            newest = proven.revision
            version = 0 if newest is None else newest.version + 1
            replaces = newest is not None and newest.op == "put" and newest.erased_by is None
            changed_seq = table_number(table_id) if proven.revision is None else proven.revision.seq
        if table_name(table_id) != table:
            # One node could otherwise collect signatures for other tables.
            raise VerificationFailed(f"the server asks to sign for another table: {table_id}")
        if read_seq is not None and changed_seq > read_seq:
            raise ConditionFailed(f"{key!r} in table {table!r} has changed since the transaction began")
        return NextVersion(table_id, version, replaces), declaration

    async def _reported_next_version(self, table_id: str, table: str, key: str) -> NextVersion:
        """Ask the server for a document's next version, without a proof."""
        try:
            found = await self._session.fetch(
                Request("GET", self._session.document_path(table, key)), dict[str, Any]
            )
        except NotFound as error:
            before = None if error.problem is None else error.problem.current_version
            if error.slug == "not-found":
                return NextVersion(table_id, 0, replaces=False)
            if not isinstance(error, Gone) or before is None:
                raise
            return NextVersion(table_id, before + 1, replaces=False)
        return NextVersion(table_id, found["version"] + 1, replaces=True)

    async def proved_state(self, table: str, key: Key = "-") -> Proven:
        """Fetch and verify a table's current state and approval rules, and a document's newest revision.

        The document need not exist. Without this proof, a node could obtain a signature for a future
        revision, and use it later. Raises NotFound, VerificationFailed.
        """
        proven = await self._retention.proved_table(table, key)
        if proven.table_state != "active":
            raise Gone(f"table {table!r} was dropped")
        return proven


def canonical(data: Json, declaration: Declaration | None = None) -> bytes:
    """The canonical JSON of a document, in the stored form of its table. Raises Invalid."""
    try:
        return stored_document(declaration, encode_json(data, "data"))
    except CanonicalError as error:
        raise Invalid(f"data: {error}") from error
