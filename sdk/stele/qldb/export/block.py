"""Check one block of a QLDB journal against its own hashes.

Some data is not covered by a documented hash: `blockTimestamp`, the `transactionId` of a block without
revisions, and the metadata of a deletion. It is compared with data that is covered.

Replacing a revision with just its hash leaves all hashes valid. Such an omission is detected from the
transaction's lists of statements and documents, which a hash covers.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, NamedTuple, cast

import msgspec
from amazon.ion.core import Timestamp
from amazon.ion.simple_types import IonPyDict, IonPyNull

from stele.qldb.export.json_blocks import with_lost_types
from stele.qldb.export.redactions import NONE, Redactions, redacted_by
from stele.qldb.ids import following_id, id_text, is_id, step_id
from stele.qldb.ion import IonValue
from stele.qldb.ion_hash import ion_hash
from stele.qldb.native import ERASED, NATIVE, TABLES, NativeBlock, decode_leaf
from stele.qldb.tree import dot, root
from stele.query.syntax.tokens import DEFINING, first_word
from stele.rules.table import TableEntry
from stele.verify.errors import Malformed, Mismatch

HASH_SIZE_BYTES = 32

_REQUIRED = frozenset(
    (
        "blockAddress",
        "transactionId",
        "blockTimestamp",
        "blockHash",
        "entriesHash",
        "previousBlockHash",
        "entriesHashList",
    )
)
_KNOWN = _REQUIRED | {"transactionInfo", "redactionInfo", "revisions", NATIVE, TABLES}
_KNOWN_OF_REVISION = frozenset(("blockAddress", "hash", "data", "dataHash", "metadata", ERASED))
_KNOWN_OF_METADATA = frozenset(("id", "version", "txTime", "txId"))


class Revision(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A revision of a document.

    Its content is "data", or was removed by a "deletion". Of a "redacted" one, only the hash is known.
    """

    kind: Literal["data", "deletion", "redacted"]
    document: str
    version: int
    table: str
    table_id: str


class Doubt(NamedTuple):
    """A part of a QLDB block that is missing or not covered by its hashes. `document` is an id, or empty."""

    what: str
    document: str = ""


class Block(msgspec.Struct, array_like=True, frozen=True):
    """A QLDB block whose hashes have been verified.

    `doubts` lists each piece of data that is missing or that no hash confirms. `timestamp_us` is the block's
    time, and `at_us` the latest time of its transaction, both in microseconds since the epoch. A hash
    confirms `at_us`, unless `doubts` includes `TIME` or `UNTIMED`.
    """

    strand: str
    sequence_no: int
    transaction: str
    timestamp_us: int
    at_us: int
    hash: bytes
    previous_hash: bytes
    revisions: list[Revision]
    doubts: list[Doubt]
    definitions: list[str]
    """Statements that created or dropped tables and indexes."""

    has_literals: bool = False
    """Whether the text of a statement has values, instead of parameters."""

    tables: list[TableEntry] | None = None
    """The changed table definitions, if the block was written through Stele's own API; otherwise None."""

    system_tables: list[str] = []
    """Ids of tables that the block marks as system tables. Only for blocks written through Stele's API."""


REDACTED = "content that was redacted in QLDB"
OUTDATED = "content that was redacted in QLDB after this file had been exported: it is left out"
OMITTED = "content that another copy of the block lacks, as after a redaction: it is left out"
HASH_ONLY = "content of which only the hash is left, and no block of the export redacts it"
DELETION = "a deletion whose hash does not show that there was no content"
UNTYPED = "a document whose types were lost when it was exported as JSON"
INTERNAL = "a revision of which QLDB shows the hash only"
TRANSACTION = "the transactionId of a block without revisions"
TIME = "a block with a txTime that no hash confirms"
UNTIMED = "the time of a block without statements"
TIMESTAMP = "a blockTimestamp before the transaction's time"
SYSTEM = "a block without transactionInfo: a system block, or its transaction was cut out"
SAME_KEY = "the tables of documents that have the same key in one transaction"
ATTACHED = "a transaction's context or a part of an attachment: it is left out"

LOST = "a revision that transactionInfo names is missing"
CUT = "the content of a revision is missing, and no DELETE statement removed it"
UNREDACTED = "the redactionInfo of a transaction that redacted a revision is missing"
MISSING = frozenset((LOST, CUT, UNREDACTED))
"""The `Doubt.what` values that mean missing data. A block with one is imported only on request."""

_literal = re.compile(r"['`]|\b[0-9]").search

_TRANSACTION_US = 30_000_000
"""QLDB ended transactions after this time."""

CLOCKS_US = 10_000_000
"""How far clocks of QLDB may have differed."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


class _Transaction(NamedTuple):
    """The data collected about a QLDB transaction while its revisions are checked.

    `statements` are texts with their times. `times_us` are the times of revisions that a hash confirms, and
    `unconfirmed_us` the others, with their documents.
    """

    block: dict[str, Any]
    sequence_no: int
    statements: list[tuple[str, int]]
    redactions: Redactions
    is_json: bool
    revisions: list[Revision]
    times_us: list[int]
    unconfirmed_us: list[tuple[str, int]]
    doubts: list[Doubt]


def check_block(value: IonValue, *, is_json: bool = False, redactions: Redactions = NONE) -> Block:
    """Verify every hash of a block. Raises InvalidIon, and VerificationError, which names the mismatch.

    `is_json` means that the block was exported as JSON and decoded by `with_types`. A document's Ion types
    are then restored in `value` if a guess matches its hash; if none does, the mismatch is tolerated.
    `redactions` are those of the whole export.
    """
    members = _members(value, "the block", _KNOWN, _REQUIRED)
    strand, sequence_no = _address(members["blockAddress"], "blockAddress")
    transaction = _id(members["transactionId"], "transactionId")
    timestamp_us = microseconds(members["blockTimestamp"], "blockTimestamp")
    entries = members["entriesHashList"]
    if not isinstance(entries, list):
        raise Malformed("entriesHashList is not a list")
    for each in entries:
        _hash_or_nothing(each, "entriesHashList")
    entries_hash = members["entriesHash"]
    previous = _hash_or_nothing(members["previousBlockHash"], "previousBlockHash")
    _expect("entriesHash", root(entries), entries_hash)
    block_hash = dot(entries_hash, previous)
    _expect("blockHash", block_hash, members["blockHash"])
    block = Block(
        strand, sequence_no, transaction, timestamp_us, timestamp_us, block_hash, previous, [], [], []
    )
    if NATIVE in members:
        return _check_native(block, members, redactions)
    return _check_transaction(block, members, redactions, is_json=is_json)


def _check_native(block: Block, members: dict[str, Any], redactions: Redactions) -> Block:
    """Verify a block written through Stele's API. Return `block` with its revisions and tables added."""
    _members(members, "the block", _REQUIRED | {NATIVE}, _REQUIRED)
    native = NativeBlock.of(members[NATIVE])
    header, tables = native.check(members["entriesHash"])
    tx = bytes.fromhex(header.tx)
    tx = tx if id_text(tx) == block.transaction else step_id(tx, header.seq)
    if (id_text(tx), header.at_us // 1000 * 1000) != (block.transaction, block.timestamp_us):
        raise Mismatch(f"transactionId or blockTimestamp is not that of {NATIVE}.header")
    for index, each in enumerate(native.documents):
        leaf = decode_leaf(each.leaf)
        kind: Literal["data", "deletion", "redacted"] = "data"
        if leaf.op == "delete":
            kind = "deletion"
        elif not each.json or (block.sequence_no, "", index) in redactions:
            kind = "redacted"
            block.doubts.append(Doubt(OMITTED if each.json else HASH_ONLY, leaf.key))
        block.revisions.append(Revision(kind, leaf.key, leaf.version, leaf.table_name, each.table_id))
    block.doubts.extend([Doubt(ATTACHED)] * (len(native.revisions) - len(block.revisions) - len(tables)))
    if any(each.is_creation for each in tables):
        tx = following_id(
            b"block" + tx
        )  # The import needs the id for the transaction that creates the table.
    return msgspec.structs.replace(
        block, transaction=id_text(tx), tables=tables, system_tables=native.system_tables
    )


def _check_transaction(
    block: Block, members: dict[str, Any], redactions: Redactions, *, is_json: bool
) -> Block:
    """Verify a block in QLDB's own format. Return `block` with its revisions and statements added."""
    entries, timestamp_us = members["entriesHashList"], block.timestamp_us
    information = members.get("transactionInfo")
    for name in ("transactionInfo", "redactionInfo"):
        if members.get(name) is not None and ion_hash(members[name]) not in entries:
            raise Mismatch(f"{name}: its hash is not in entriesHashList")
    statements = _statements(information)
    found = _Transaction(
        members, block.sequence_no, statements, redactions, is_json, block.revisions, [], [], block.doubts
    )
    revisions, doubts = found.revisions, found.doubts
    if members.get("revisions") is not None:
        if not isinstance(members["revisions"], list):
            raise Malformed("revisions is not a list")
        hashes = [
            _check_revision(each, f"revisions[{index}]", found)
            for index, each in enumerate(members["revisions"])
        ]
        if hashes and root(hashes) not in entries:
            raise Mismatch("revisions: the root of their hashes is not in entriesHashList")
    if not revisions:
        doubts.append(Doubt(TRANSACTION))
    documents = _get(information, "documents")
    if documents is not None and not isinstance(documents, dict | IonPyDict):
        raise Malformed("transactionInfo.documents is not a struct")
    if information is None:
        doubts.append(Doubt(SYSTEM))
    elif documents and _lacks(documents, revisions, members):
        doubts.append(Doubt(LOST))
    if TABLES in members:
        _assign_tables(found)
    # Stele writes no redactionInfo. Its blocks have no entry that could be the hash of one.
    may_lack = members.get("redactionInfo") is None and len(entries) > 1 + bool(revisions)
    definitions = []
    for text, _ in statements:
        word = first_word(text)
        if word in DEFINING:
            definitions.append(text)
        elif word == "EXEC" and may_lack and "redact_revision" in text.lower():
            doubts.append(Doubt(UNREDACTED))
    if found.unconfirmed_us:
        _check_times(found)
    times_us = [at_us for _, at_us in statements]
    times_us += found.times_us or [at_us for _, at_us in found.unconfirmed_us]
    if not times_us:
        doubts.append(Doubt(UNTIMED))
    at_us = max(times_us, default=timestamp_us)
    if timestamp_us < at_us:
        doubts.append(Doubt(TIMESTAMP))
    literals = any(_literal(text) and first_word(text) not in {*DEFINING, "EXEC"} for text, _ in statements)
    return msgspec.structs.replace(block, at_us=at_us, definitions=definitions, has_literals=literals)


def _assign_tables(found: _Transaction) -> None:
    """Set the table of each revision whose document key occurs again later in the block.

    QLDB's transactionInfo names only the table of a key's last revision.
    """
    last = {each.document: index for index, each in enumerate(found.revisions)}
    try:
        tables = msgspec.convert(found.block[TABLES], list[tuple[str, str]])
        pairs = list(zip(found.revisions, tables, strict=True))
    except (msgspec.ValidationError, ValueError) as error:
        raise Malformed(f"{TABLES} does not name one table for each revision") from error
    for index, (each, (table, table_id)) in enumerate(pairs):
        if index != last[each.document]:
            found.revisions[index] = msgspec.structs.replace(
                each, table=table, table_id=_id(table_id, TABLES)
            )
            found.doubts.append(Doubt(SAME_KEY, each.document))


def _lacks(documents: Iterable[str], revisions: list[Revision], block: IonValue) -> bool:
    """Whether there is no revision of a document that the transaction has changed."""
    found = {each.document for each in revisions}
    if found.issuperset(documents):
        return False
    # Whether QLDB names redacted documents there is not documented.
    return not found.union([document for _, document, _ in redacted_by(block)]).issuperset(documents)


def _check_revision(value: IonValue, what: str, found: _Transaction) -> bytes:
    """Check a revision, append its data to the lists of `found`, and return its hash."""
    members = _members(value, what, _KNOWN_OF_REVISION, frozenset(("hash",)))
    hashed = _hash(members["hash"], f"{what}.hash")
    if "blockAddress" in members and members["blockAddress"] != found.block["blockAddress"]:
        raise Mismatch(f"{what}.blockAddress is not that of the block")
    if "metadata" not in members:
        if "data" in members:
            raise Malformed(f"{what} has data and no metadata")
        found.doubts.append(Doubt(INTERNAL))
        return hashed
    metadata = _members(members["metadata"], f"{what}.metadata", _KNOWN_OF_METADATA, _KNOWN_OF_METADATA)
    transaction = found.block["transactionId"]
    if metadata["txId"] != transaction:
        raise Mismatch(f"{what}.metadata.txId", expected=transaction, found=metadata["txId"])
    version = metadata["version"]
    if type(version) is not int or version < 0:
        raise Malformed(f"{what}.metadata.version is {version!r}")
    document = _key(metadata["id"], f"{what}.metadata.id")
    own, data = ion_hash(members["metadata"]), members.get("data")
    kind: Literal["data", "deletion", "redacted"] = "data"
    doubt = None
    is_confirmed = True  # Whether the hash covers the metadata.
    if data is not None and type(data) is not IonPyNull:
        if "dataHash" in members:
            raise Malformed(f"{what} has data and dataHash")
        if found.is_json:
            members["data"] = data = with_lost_types(data, lambda guess: dot(own, ion_hash(guess)) == hashed)
        computed = dot(own, ion_hash(data))
        if computed != hashed and found.is_json:
            doubt, is_confirmed = UNTYPED, False
        else:
            _expect(f"{what}.hash", computed, hashed)
        if found.redactions and (address := (found.sequence_no, document, version)) in found.redactions:
            kind, doubt = "redacted", OUTDATED if found.redactions[address] else OMITTED
    elif "dataHash" in members:
        _expect(f"{what}.hash", dot(own, _hash(members["dataHash"], f"{what}.dataHash")), hashed)
        is_recorded = found.redactions.get((found.sequence_no, document, version))
        kind, doubt = "redacted", REDACTED if is_recorded else HASH_ONLY
    elif any(dot(own, each) == hashed for each in _HASHES_OF_NOTHING):
        kind = "deletion"
    elif _is_deleted(found, document):
        kind, doubt, is_confirmed = "deletion", DELETION, False
    else:
        kind, doubt, is_confirmed = "redacted", HASH_ONLY if ERASED in members else CUT, False
    if doubt is not None:
        found.doubts.append(Doubt(doubt, document))
    at_us = microseconds(metadata["txTime"], f"{what}.metadata.txTime")
    if is_confirmed:
        found.times_us.append(at_us)
    else:
        found.unconfirmed_us.append((document, at_us))
    table, table_id = _table(found.block.get("transactionInfo"), document)
    found.revisions.append(Revision(kind, document, version, table, table_id))
    return hashed


def _check_times(found: _Transaction) -> None:
    """Check that each unauthenticated `txTime` is near the transaction's other times. Raises Mismatch."""
    started_us = [at_us for _, at_us in found.statements]
    for document, at_us in found.unconfirmed_us:
        if found.times_us and abs(at_us - max(found.times_us)) > CLOCKS_US:
            raise Mismatch(f"the txTime of document {document} does not fit the block's other revisions")
        if started_us and not (
            max(started_us) - CLOCKS_US <= at_us <= min(started_us) + _TRANSACTION_US + CLOCKS_US
        ):
            raise Mismatch(f"the txTime of document {document} does not fit the startTime of its statements")
    unconfirmed = [document for document, at_us in found.unconfirmed_us if at_us not in found.times_us]
    if unconfirmed:
        found.doubts.append(Doubt(TIME, unconfirmed[0]))


_HASHES_OF_NOTHING = b"", hashlib.sha256().digest(), ion_hash(None)
"""Guesses at a deletion's data hash, which QLDB does not document. A match proves there was no content."""


def _is_deleted(found: _Transaction, document: str) -> bool:
    """Whether a DELETE is among the statements that changed a document."""
    documents = _get(found.block.get("transactionInfo"), "documents")
    indexes = _list(_get(documents, document), "statements")
    return any(
        first_word(text) == "DELETE" for index, (text, _) in enumerate(found.statements) if index in indexes
    )


def _table(information: IonValue, document: str) -> tuple[str, str]:
    """Name and id of a document's table, from transactionInfo, whose hash was checked."""
    found = _get(_get(information, "documents"), document)
    table, table_id = _get(found, "tableName"), _get(found, "tableId")
    if type(table) is str and type(table_id) is str:
        return table, table_id
    raise Malformed(f"transactionInfo does not name the table of document {document}")


def _statements(information: IonValue) -> list[tuple[str, int]]:
    """The transaction's statements with their start times, in microseconds since the epoch."""
    what = "transactionInfo.statements.startTime"
    return [
        (str(_get(each, "statement")), microseconds(_get(each, "startTime"), what))
        for each in _list(information, "statements")
    ]


def microseconds(value: IonValue, what: str) -> int:
    if not isinstance(value, Timestamp):
        raise Malformed(f"{what} is not a timestamp")
    at = value if value.tzinfo is not None else value.replace(tzinfo=UTC)
    return int((cast(datetime, at) - _EPOCH) // _MICROSECOND)


def _members(value: IonValue, what: str, known: frozenset[str], required: frozenset[str]) -> dict[str, Any]:
    members = value if type(value) is dict else dict(_items(value, what))
    if not required <= members.keys() <= known:
        wrong = sorted(map(str, members.keys() - known))
        if wrong:
            raise Malformed(f"{what} has a member {wrong[0]!r} that is unknown")
        raise Malformed(f"{what} lacks {min(required - members.keys())!r}")
    return members


def _items(value: IonValue, what: str) -> Iterable[tuple[str, IonValue]]:
    if type(value) is not IonPyDict or value.ion_annotations:
        raise Malformed(f"{what} is not a struct")
    return list(value.items())


def _get(value: IonValue, name: str) -> IonValue:
    """A member of a struct; None for other values."""
    return value.get(name) if type(value) is dict or isinstance(value, IonPyDict) else None


def _list(value: IonValue, name: str) -> list[IonValue]:
    """A list in a struct; empty if the struct lacks it."""
    found = _get(value, name)
    if found is not None and not isinstance(found, list):
        raise Malformed(f"transactionInfo has {name!r}, which is not a list")
    return found or []


def _address(value: IonValue, what: str) -> tuple[str, int]:
    names = frozenset(("strandId", "sequenceNo"))
    members = _members(value, what, names, names)
    sequence_no = members["sequenceNo"]
    if type(sequence_no) is not int or sequence_no < 0:
        raise Malformed(f"{what}.sequenceNo is {sequence_no!r}")
    return _id(members["strandId"], f"{what}.strandId"), sequence_no


def _id(value: IonValue, what: str) -> str:
    if not is_id(value):
        raise Malformed(f"{what} is not an id of 22 letters and digits")
    return str(value)


def _key(value: IonValue, what: str) -> str:
    """Validate a document id. Any non-empty string passes, because Stele's API lets users choose keys."""
    if type(value) is not str or not value:
        raise Malformed(f"{what} is not a string")
    return value


def _hash(value: IonValue, what: str) -> bytes:
    if type(value) is not bytes or len(value) != HASH_SIZE_BYTES:
        raise Malformed(f"{what} is not a hash of {HASH_SIZE_BYTES} bytes")
    return value


def _hash_or_nothing(value: IonValue, what: str) -> bytes:
    """Validate a hash, allowing b"" for no data, such as the revisions of a read-only transaction."""
    return value if type(value) is bytes and not value else _hash(value, what)


def _expect(what: str, expected: bytes, found: object) -> None:
    if expected != found:
        raise Mismatch(what, expected=expected, found=found if isinstance(found, bytes) else None)
