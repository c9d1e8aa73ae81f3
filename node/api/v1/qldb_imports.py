"""Import of an Amazon QLDB journal with its transaction ids, times and blocks."""

from __future__ import annotations

import asyncio
from hashlib import sha256
from typing import Annotated
from weakref import WeakValueDictionary

import msgspec
from msgspec import Meta, Raw

from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.gate import Gate
from node.api.edge.parameters import Query
from node.api.edge.preconditions import import_named
from node.api.edge.route import IMPORT, NDJSON, Call, Content, Routes
from node.api.v1.imports import exceeds_step
from node.ledger.committer import CommandTooLarge
from node.problems import Problem
from node.service.writer import Writer
from stele.format.block import genesis_header_bytes, parse_header
from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError, FormatError
from stele.format.names import check_ledger_name, check_table_name
from stele.qldb.block_origin import imported_block_hash, previous_block_hash
from stele.qldb.errors import InvalidId
from stele.qldb.ids import following_id, id_bytes
from stele.wire.ledgers import QldbImported
from storage.commands import (
    Command,
    CreateTable,
    DropTable,
    Import,
    ImportedBlock,
    Operation,
    Replay,
    ReplayedTransaction,
)
from storage.limits import IMPORTED_TIME_US_MAX
from storage.outcomes import Committed

ROUTES = Routes("ledgers", "/v1/ledgers")
_MILLISECOND_US = 1_000
"""The ledger is created this long before its first transaction, to leave time for creating tables."""

_Id = Annotated[str, Meta(pattern="^[0-9A-Za-z]{22}$")]


class QldbImports:
    """Serializes import requests by ledger.

    The node goes on with a request after its client has disconnected. Run concurrently with the next client's
    request, it could create the ledger twice, or replace a table that the other one has just created.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock_of(self, ledger: str) -> asyncio.Lock:
        return self._locks.setdefault(ledger, asyncio.Lock())


class QldbQuery(Query, kw_only=True, frozen=True):
    strand: Annotated[_Id, Meta(description="The strandId of the journal.")]
    first: Annotated[int, Meta(ge=0, description="sequenceNo of the first line's block.")] = 0


class _Revision(msgspec.Struct, frozen=True):
    """A revision of the document with this id; without `data`, a deletion."""

    id: str
    table: str
    table_id: _Id
    data: Raw = Raw()


class _Line(msgspec.Struct, frozen=True):
    """A QLDB transaction to import. `at` is in microseconds since the epoch, `block` is Ion text."""

    tx: _Id
    at: Annotated[int, Meta(ge=1, le=IMPORTED_TIME_US_MAX)]
    block: str
    revisions: list[_Revision]


class _Information(msgspec.Struct):
    qldb: str | None = None


_decode_line = msgspec.json.Decoder(_Line).decode
_decode_information = msgspec.json.Decoder(_Information).decode


@ROUTES(
    "POST",
    "/{ledger}/import/qldb",
    "The transactions are imported.",
    permission="define",
    body=Content(NDJSON),
    body_required=False,
    body_size_bytes_max=limits.IMPORT_SIZE_BYTES_MAX,
    headers=(IMPORT,),
    problems=("import-refused", "ledger-limit"),
)
async def import_qldb(
    call: Call, query: QldbQuery, bodies: Bodies, writer: Writer, imports: QldbImports, gate: Gate
) -> WholeAnswer[QldbImported]:
    """Import transactions of a QLDB journal, one a line.

    They keep their ids, times and original blocks. The first one creates the ledger. Transactions that exist
    already are skipped, so requests can be repeated; an empty request returns where to continue. Each block
    must name the hash of the one before it. `stele import qldb` verifies QLDB's hashes and sends such
    requests. The ledger accepts other writes after POST …/import?finish=true. Until then, its tables and
    indexes are changed only by requests with the header Stele-Import.
    """
    call.tx = None
    body = await bodies.read(call)
    lines = [_parsed(line, number) for number, line in enumerate(body.splitlines(), start=1)]
    (ledger,) = call.names
    async with imports.lock_of(ledger):
        await writer.reads.strong()  # After a change of leader, the store may lag behind.
        _check_begun(call, writer)
        importing = _Importing(call, writer, gate, query)
        if lines:
            await importing.begin(lines[0].at)
        elif writer.store.ledger(ledger) is not None:
            importing.check_strand()
        for number, line in enumerate(lines, start=query.first):
            if number < importing.next:
                importing.check_known(line, number)
            else:
                importing.check_follows(line, number)
                await importing.add(line, await _operations(call, bodies, writer, line, number))
        await importing.commit()
        info = writer.store.ledger(ledger)
    if info is None:
        return answer_struct(QldbImported(size=0, next=None, finished=False))
    call.ledger_id = info.id
    return answer_struct(QldbImported(info.size, info.replayed, finished=not info.importing))


def _check_begun(call: Call, writer: Writer) -> None:
    """Raise Problem if the ledger was deleted since the import began.

    A new one would lack the first blocks.
    """
    (ledger,), begun = call.names, import_named(call)
    info = writer.store.ledger(ledger)
    if begun is not None and (info is None or info.id != begun):
        detail = (
            f"ledger {ledger!r} was deleted while it was being imported: repeat the import from the beginning"
        )
        raise Problem("import-refused", detail)


def _parsed(line: bytes, number: int) -> _Line:
    try:
        return _decode_line(line)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Problem(
            "invalid-json", f"line {number} is not a transaction of a QLDB journal: {error}"
        ) from error


async def _operations(
    call: Call, bodies: Bodies, writer: Writer, line: _Line, number: int
) -> tuple[Operation, ...]:
    salts = writer.stamps.salts(len(line.revisions))
    operations = []
    for each, salt in zip(line.revisions, salts, strict=True):
        payload = bytes(each.data)
        if payload and await bodies.canonical(call, payload, limits.DOCUMENT_SIZE_BYTES_MAX) != payload:
            raise Problem("invalid-json", f"block {number}: document {each.id} is not in canonical form")
        operations.append(Operation("put" if payload else "delete", each.table, each.id, payload, salt))
    return tuple(operations)


def _id_bytes(text: str, number: int) -> bytes:
    """The 16 bytes of an id in block `number`. Raises Problem."""
    try:
        return id_bytes(text)
    except InvalidId as error:
        raise Problem("import-refused", f"block {number}: {error}") from error


def _outline(information: bytes) -> str | None:
    """The QLDB block, without documents, that a block's `information` stores; None if there is none."""
    return _decode_information(information).qldb


class _Importing:
    """One import request.

    `next` is the number of the first transaction that the ledger lacks.
    """

    def __init__(self, call: Call, writer: Writer, gate: Gate, query: QldbQuery) -> None:
        self._call = call
        (self.ledger,) = call.names
        self._writer = writer
        self._gate = gate
        self._by = call.principal.name
        self._strand = query.strand
        info = writer.store.ledger(self.ledger)
        self.next = query.first if info is None or info.replayed is None else info.replayed
        self._first = self.next
        self._pending: list[ReplayedTransaction] = []
        self._pending_size_bytes = self._pending_rows = 0
        self._head: str | None = None
        """QLDB's hash of the newest transaction's block, in base64; None until it is needed."""

        self._tables: dict[str, str] = {}
        """Maps the name of each existing table to its QLDB table id."""

    async def _submit(self, command: Command) -> None:
        """Check the sender's permission again, and commit an import command. Raises Problem."""
        await self._gate.check(self._call)
        await self._writer.submit_step(command, lambda: self._gate.check_known(self._call))

    async def begin(self, first_at_us: int) -> None:
        """Create the ledger unless it exists. Raises Problem.

        `first_at_us` is the time of the first transaction.
        """
        info = self._writer.store.ledger(self.ledger)
        if info is None:
            await self._create(first_at_us)
        else:
            self.check_strand()
        if info is None or info.replayed is None:  # An earlier request may have failed between the two.
            await self._submit(Replay(self.ledger, self._first, ()))

    async def _create(self, first_at_us: int) -> None:
        stamps = self._writer.stamps
        information = canonicalize({"by": self._by, "qldb": f'{{strandId:"{self._strand}"}}'})
        try:
            check_ledger_name(self.ledger)
            header = genesis_header_bytes(
                ledger=stamps.ledger_id(),
                name=self.ledger,
                at_us=max(0, first_at_us - _MILLISECOND_US),
                tx=stamps.transaction_id(stamps.now_us()),
                information_hash=sha256(information).digest(),
            )
        except FormatError as error:
            raise Problem("import-refused", str(error)) from error
        await self._gate.check(self._call)
        await self._writer.act(Import(self.ledger, (ImportedBlock(header, information),)), self._by)

    def check_strand(self) -> None:
        """Raise Problem unless the existing ledger was imported from the same QLDB journal (strand)."""
        information = self._writer.store.journal(self.ledger).block(0).information
        if self._strand.encode() not in information:
            detail = (
                f"ledger {self.ledger!r} exists, and was not imported from this journal: choose another name"
            )
            raise Problem("import-refused", detail)

    def check_known(self, line: _Line, number: int) -> None:
        """Raise Problem unless the ledger has this transaction, with the same hash of its block."""
        store = self._writer.store
        found = store.transaction(self.ledger, _id_bytes(line.tx, number))
        if isinstance(found, Committed):
            known = _outline(store.journal(self.ledger).block(found.seq).information)
            if known is not None and imported_block_hash(known) == imported_block_hash(line.block):
                return
        detail = (
            f"ledger {self.ledger!r} has a different block {number} than this journal: choose another name"
        )
        raise Problem("import-refused", detail)

    def check_follows(self, line: _Line, number: int) -> None:
        """Raise Problem unless this is the next transaction, and its block names the hash of the last one."""
        # For the first one of a request. `Replay` is refused if the import is finished afterwards.
        info = self._writer.store.ledger(self.ledger) if self._head is None else None
        if info is not None and not info.importing:
            detail = (
                f"ledger {self.ledger!r} has the blocks of this journal up to {self.next - 1}, and its "
                "import is finished: import all blocks into a ledger with another name"
            )
            raise Problem("import-refused", detail)
        if number != self.next:
            detail = f"ledger {self.ledger!r} continues with block {self.next} of this journal, not {number}"
            raise Problem("import-refused", detail)
        found, previous = imported_block_hash(line.block), previous_block_hash(line.block)
        if found is None or previous is None:
            raise Problem("import-refused", f"block {number} has no blockHash or no previousBlockHash")
        head = self._head or self._newest_hash()
        if head is not None and previous != head:
            detail = (
                f"block {number} does not follow block {number - 1} of ledger {self.ledger!r}, which has the "
                f"hash {head}, not {previous}: choose another name"
            )
            raise Problem("import-refused", detail)
        self._head = found

    def _newest_hash(self) -> str | None:
        """QLDB's hash of the newest imported block, skipping later schema changes and seals."""
        journal = self._writer.store.journal(self.ledger)
        outlines = (_outline(journal.block(seq).information) for seq in range(journal.size - 1, 0, -1))
        return next((imported_block_hash(each) for each in outlines if each is not None), None)

    async def add(self, line: _Line, operations: tuple[Operation, ...]) -> None:
        """Add the next transaction. Raises Problem."""
        for each in line.revisions:
            if self._tables.get(each.table) != each.table_id:
                await self.commit()
                await self._make_table(each.table, each.table_id)
        tx = _id_bytes(line.tx, self.next)
        try:
            information = canonicalize({"by": self._by, "qldb": line.block})
        except CanonicalError as error:
            raise Problem("import-refused", f"block {self.next}: {error}") from error
        size_bytes = len(information) + sum(len(each.payload) for each in operations)
        rows = 1 + len(operations)
        if self._pending and exceeds_step(
            self._writer, self._pending_size_bytes + size_bytes, self._pending_rows + rows
        ):
            await self.commit()
        self._pending.append(ReplayedTransaction(tx, line.at, information, operations))
        self._pending_size_bytes += size_bytes
        self._pending_rows += rows
        self.next += 1

    async def commit(self) -> None:
        """Commit the added transactions. Raises Problem."""
        if self._pending:
            try:
                await self._submit(Replay(self.ledger, self._first, tuple(self._pending)))
            except CommandTooLarge as error:  # A large transaction is sent alone.
                size_bytes, limit = self._pending_size_bytes, limits.COMMAND_SIZE_BYTES_MAX
                detail = (
                    f"block {self._first}: its transaction has {size_bytes} bytes, with its documents as "
                    f"JSON, and {limit} is the limit: the journal can only be imported up to this block"
                )
                raise Problem("import-refused", detail, limit=limit) from error
        self._first, self._pending = self.next, []
        self._pending_size_bytes = self._pending_rows = 0

    async def _make_table(self, name: str, table_id: str) -> None:
        """Create a table, and drop an earlier one with its name. Raises Problem."""
        try:
            check_table_name(name)
        except FormatError as error:
            raise Problem("import-refused", f"block {self.next}: {error}") from error
        tx = _id_bytes(table_id, self.next)
        store, stamps = self._writer.store, self._writer.stamps
        known = store.view(self.ledger).table(name)
        created = None
        if known is not None and known.state == "active":
            created = parse_header(store.journal(self.ledger).header(known.created_seq)).tx
        while tx.hex() != created and isinstance(store.transaction(self.ledger, tx), Committed):
            tx = following_id(tx)
        if created is not None:
            if created == tx.hex():
                self._tables[name] = table_id
                return
            now_us = stamps.now_us()
            drop = DropTable(
                self.ledger, name, stamps.transaction_id(now_us), now_us, self._by, stamps.salt()
            )
            await self._submit(drop)
        create = CreateTable(self.ledger, name, tx, stamps.now_us(), self._by, stamps.salt())
        await self._submit(create)
        self._tables[name] = table_id
