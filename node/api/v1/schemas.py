"""Schemas of request and response bodies, for decoding, encoding and OpenAPI.

Some answers are built from stored bytes instead (answers.py). Their Structs only document them, and tests
decode the answers into them.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from node.api.edge.parameters import NUMBER_MAX
from node.limits import ERASURE_REASON_LENGTH_MAX, ERASURE_VERSIONS_MAX, QUERY_SIZE_BYTES_MAX
from node.problems import ProblemDocument
from stele.format.errors import InvalidSignedWrite, InvalidTime
from stele.format.limits import (
    BATCH_TRANSACTIONS_MAX,
    PASSKEY_DATA_SIZE_BYTES_MAX,
    SIGNATURES_PER_WRITE_MAX,
    VERIFIER_KEY_LENGTH_MAX,
)
from stele.format.signed_write import Signature, Signed, check_new_assertion
from stele.format.times import parse_time
from stele.rules.updates import FIELDS_MAX as UPDATE_FIELDS_MAX
from stele.verify.authors import AuthorProof, ShownContext
from stele.verify.proof_shape import BlockProof, DocumentProof, ShownBlock
from stele.verify.receipt import Claim
from stele.wire import cluster, documents, transactions
from stele.wire.documents import Signers, Types
from stele.wire.journal import Consistency
from stele.wire.ledgers import IndexInfo
from stele.wire.members import Data, Omitted
from storage.limits import (
    CONDITIONS_PER_TRANSACTION_MAX,
    INDEX_FIELD_LENGTH_MAX,
    INDEX_FIELDS_MAX,
    INDEXES_PER_TABLE_MAX,
    OPERATIONS_PER_TRANSACTION_MAX,
)

Hex32 = Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
Nonce = Annotated[str, Meta(pattern="^(?:r[0-9a-f]{32})?[0-9a-f]{32}$")]
Hash = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
Moment = Annotated[str, Meta(extra_json_schema={"format": "date-time"})]
Count = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
ReadSeq = Annotated[
    int,
    Meta(ge=0, le=NUMBER_MAX, description="The block as of which this was read; a transaction's `read_seq`."),
]
Name = Annotated[str, Meta(pattern="^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}$")]
NAME_OR_ID_PATTERN = "^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}(@(0|[1-9][0-9]{0,15}))?$"
LedgerName = Annotated[str, Meta(pattern="^([A-Za-z0-9_][A-Za-z0-9_-]{0,127}|[$](system|access))$")]
# The part of the key rule that JSON Schema can express: no control characters, slashes or surrogates.
Key = Annotated[
    str,
    Meta(
        min_length=1,
        max_length=512,
        pattern=r"^[^\u0000-\u001f/\u007f-\u009f\ud800-\udfff]+$",
        description="1 to 512 bytes of UTF-8 without control characters or '/', and not '.' or '..'.",
    ),
]


class Strict(msgspec.Struct, kw_only=True, frozen=True, forbid_unknown_fields=True):
    """Base of request bodies. Unknown members are refused."""


# --- ledgers and tables -----------------------------------------------------------------------


QuotaSize = Annotated[
    Count,
    Meta(description="The largest total size of the ledger's contents and blocks in bytes; 0: no limit."),
]


class LedgerSettings(Strict, kw_only=True, frozen=True):
    deletion_protection: bool | UnsetType = UNSET
    quota_size_bytes: QuotaSize | UnsetType = UNSET


class KnownFile(Strict, frozen=True):
    """A file of an earlier backup. `modified_us` is microseconds since the epoch."""

    name: str
    size_bytes: Count
    modified_us: Count


class BackupRequest(Strict, kw_only=True, frozen=True):
    """A request for a backup. `files` lists what the client has from an earlier backup of `database`."""

    database: str = ""
    files: list[KnownFile] = []


class TimeCorrectionBody(Strict, kw_only=True, frozen=True):
    """A request to correct a ledger's time.

    `now` is the time by the operator's own clock, which must agree with the leader's.
    """

    reason: Annotated[str, Meta(min_length=1, max_length=ERASURE_REASON_LENGTH_MAX)]
    now: Moment


IndexFields = Annotated[
    list[
        Annotated[
            str,
            Meta(
                min_length=1,
                max_length=INDEX_FIELD_LENGTH_MAX,
                description='A path in documents: `vin`, `address.city`, or `"a.b".c` for names with dots.',
            ),
        ]
    ],
    Meta(min_length=1, max_length=INDEX_FIELDS_MAX),
]


class IndexSettings(Strict, kw_only=True, frozen=True):
    name: Name
    fields: IndexFields
    unique: Annotated[
        bool,
        Meta(description="Refuse documents with equal values, unless one of the values is missing or null."),
    ] = False
    provable: Annotated[
        bool, Meta(description="Prove complete ranges and their totals. All fields must be declared.")
    ] = False
    sum: (
        Annotated[
            str,
            Meta(
                min_length=1,
                max_length=INDEX_FIELD_LENGTH_MAX,
                description="The INT or DECIMAL field whose sums a provable index keeps.",
            ),
        ]
        | None
    ) = None


class Index(IndexInfo, frozen=True):
    """An index of a table. Queries use it once it is `ready`. Only readers of the table get `detail`."""

    read_seq: Omitted[ReadSeq] = -1


class DeclarationSettings(Strict, kw_only=True, frozen=True):
    fields: (
        Annotated[
            list[str],
            Meta(
                description="Fields and checks as in CREATE TABLE: `balance DECIMAL(38, 2) NOT NULL CHECK "
                "(balance >= 0)`. They must include those that the table has."
            ),
        ]
        | UnsetType
    ) = UNSET
    closed: Annotated[bool, Meta(description="Refuse fields that are not declared.")] | UnsetType = UNSET
    write_once: (
        Annotated[bool, Meta(description="Never update or delete a document. This cannot be undone.")]
        | UnsetType
    ) = UNSET
    like: (
        Annotated[
            Name,
            Meta(
                description="A ledger with a table of this name, from which `fields` get their types and "
                "defaults of PostgreSQL's dialect. A new table also gets its labels."
            ),
        ]
        | UnsetType
    ) = UNSET


class TableSettings(DeclarationSettings, kw_only=True, frozen=True):
    indexes: Annotated[
        list[IndexSettings],
        Meta(
            max_length=INDEXES_PER_TABLE_MAX,
            description="Indexes to create if they are missing. Other indexes stay.",
        ),
    ] = []


# --- documents --------------------------------------------------------------------------------


BlockInformation = Annotated[Data, Meta(description="With `proof=true`: the block's information.")]


class ProvedRevision(transactions.RevisionMade, frozen=True):
    """With `proof=true`, `proof` proves this version, and an update's `previous` the one before it.

    A put then has `data` if its table may have changed the document.
    """

    proof: DocumentProof | UnsetType = UNSET
    previous: DocumentProof | UnsetType = UNSET


class ProvedCommitted(transactions.Committed, frozen=True):
    """A committed transaction, with one entry per operation, in order."""

    revisions: list[ProvedRevision]  # type: ignore[assignment]  # Lists are invariant.
    info: BlockInformation | UnsetType = UNSET
    context: ShownContext | UnsetType = UNSET
    other_context: bool | UnsetType = UNSET
    extends: Consistency | UnsetType = UNSET


class SessionCommitted(transactions.SessionCommitted, frozen=True):
    """A committed interactive transaction. Without `seq`, it had no writes and made no block."""

    revisions: list[ProvedRevision]  # type: ignore[assignment]  # Lists are invariant.
    info: BlockInformation | UnsetType = UNSET
    context: ShownContext | UnsetType = UNSET
    other_context: bool | UnsetType = UNSET
    extends: Consistency | UnsetType = UNSET


class Written(transactions.Written, frozen=True):
    """A committed put or delete of one document. The members for proofs are as in a transaction's."""

    ledger: Name
    data: Omitted[Data | None] = None
    types: Omitted[Types | None] = None
    proof: DocumentProof | UnsetType = UNSET
    info: BlockInformation | UnsetType = UNSET
    context: ShownContext | UnsetType = UNSET
    other_context: bool | UnsetType = UNSET
    extends: Consistency | UnsetType = UNSET


class Updated(Written, frozen=True):
    """The response to a committed update. On a retry, `data` is omitted if it has been erased meanwhile."""

    previous: DocumentProof | UnsetType = UNSET


class DocumentAnswer(documents.Document, kw_only=True, frozen=True):
    """A revision of a document. `seq` is the block that wrote it."""

    types: Types | UnsetType = UNSET
    proof: DocumentProof | UnsetType = UNSET  # type: ignore[assignment]  # Clients keep it as JSON.
    extends: Consistency | UnsetType = UNSET


class DocumentReceipt(Claim, kw_only=True):
    """A document's receipt. The content, unless absent or erased, is `proof.document.revision.data`."""

    table: str
    key: str
    proof: DocumentProof


class ListedDocument(msgspec.Struct, kw_only=True, frozen=True):
    key: str
    version: Count
    seq: Count
    at: Moment
    data: Data


class Documents(msgspec.Struct, kw_only=True, frozen=True):
    """A page of documents. Both `seq` and `read_seq` give the block whose state the page shows.

    `erased` counts the erased documents of the whole table, if it has any as of that block.
    """

    documents: list[ListedDocument]
    erased: Count | UnsetType = UNSET
    types: Types | UnsetType = UNSET
    seq: Count
    read_seq: ReadSeq
    next: str | UnsetType = UNSET


class ListedRevision(msgspec.Struct, kw_only=True, frozen=True):
    """A revision. `erased` is the block of the erasure that removed its `data`.

    `principal` is its author. `context_erased` is the block that erased the `context` of its transaction.
    `types` overrides the page's `types` if the revision was written with different field types.
    """

    version: Count
    seq: Count
    tx: Hex32
    at: Moment
    op: Literal["put", "delete"]
    data: Data | UnsetType = UNSET
    types: Types | UnsetType = UNSET
    erased: Count | UnsetType = UNSET
    signers: Signers = ()
    principal: str
    context: Data | UnsetType = UNSET
    context_erased: Count | UnsetType = UNSET
    author_proof: AuthorProof | UnsetType = UNSET


class Revisions(msgspec.Struct, kw_only=True, frozen=True):
    revisions: list[ListedRevision]
    types: Types | UnsetType = UNSET
    read_seq: ReadSeq
    next: str | UnsetType = UNSET
    proof: DocumentProof | UnsetType = UNSET
    extends: Consistency | UnsetType = UNSET


# --- signatures -------------------------------------------------------------------------------

_VerifierKey = Annotated[str, Meta(max_length=VERIFIER_KEY_LENGTH_MAX)]
_Base64 = Annotated[str, Meta(max_length=PASSKEY_DATA_SIZE_BYTES_MAX)]


class SignatureBody(Strict, kw_only=True, frozen=True):
    """A signature in base64, and its verifier key (docs/reference/formats.md).

    `authenticator_data` and `client_data`, in base64, are only for passkeys.
    """

    key: _VerifierKey
    signature: _Base64
    authenticator_data: _Base64 = ""
    client_data: _Base64 = ""

    def __post_init__(self) -> None:
        """Validate a passkey's signed data. Raises ValueError; msgspec adds the field's path."""
        try:
            if self.client_data:  # Without it, replicas refuse the signature of a passkey.
                check_new_assertion(self.signature_of())
        except InvalidSignedWrite as error:
            raise ValueError(str(error)) from error

    def signature_of(self) -> Signature:
        return Signature(self.key, self.signature, self.authenticator_data, self.client_data)


class SignedBody(Strict, kw_only=True, frozen=True):
    """Signatures that authorize a change, and the time when they expire, if any.

    `nonce` is the ledger's `copy_id`, if it has one. It binds the signatures to this copy of the ledger.
    """

    signatures: Annotated[tuple[SignatureBody, ...], Meta(min_length=1, max_length=SIGNATURES_PER_WRITE_MAX)]
    expires: Moment | None = None
    nonce: Nonce | None = None

    def __post_init__(self) -> None:
        """Validate `expires`. Raises ValueError, to which msgspec adds the field's path."""
        try:
            _ = self.signed().expires_us
        except InvalidSignedWrite as error:
            raise ValueError(str(error)) from error

    def signed(self) -> Signed:
        return Signed(tuple([each.signature_of() for each in self.signatures]), self.expires, self.nonce)


class SignedWriteBody(SignedBody, kw_only=True, frozen=True):
    """Signatures of a write, with its `version` and its commitment's 32-byte salt."""

    version: Count
    salt: Hash


class SignedDocument(SignedWriteBody, kw_only=True, frozen=True):
    """Signatures of the transaction's write of a document."""

    table: Name
    key: Key


SignedDocuments = Annotated[tuple[SignedDocument, ...], Meta(max_length=OPERATIONS_PER_TRANSACTION_MAX)]


# --- transactions and bulk --------------------------------------------------------------------


class ConditionBody(Strict, kw_only=True, frozen=True):
    """A condition of a transaction.

    With `version`, the document must have this version (null: it must not exist). Without it, the document,
    or all with the prefix, must be unchanged since `read_seq`.
    """

    table: Name
    key: Key | UnsetType = UNSET
    prefix: Annotated[str, Meta(max_length=512)] | UnsetType = UNSET
    version: Annotated[int, Meta(ge=0, le=NUMBER_MAX)] | UnsetType | None = UNSET


class PutBody(Strict, kw_only=True, frozen=True, tag_field="op", tag="put"):
    table: Name
    key: Key
    data: Data
    signed: SignedWriteBody | UnsetType = UNSET


class DeleteBody(Strict, kw_only=True, frozen=True, tag_field="op", tag="delete"):
    table: Name
    key: Key
    signed: SignedWriteBody | UnsetType = UNSET


class ChangeBody(Strict, kw_only=True, frozen=True):
    """A change of some fields. Each is named by its path: `balance`, `address.city`, or `"a.b".c`.

    `add` increases each field by an amount, which is given as a number or a numeric string.
    """

    add: Annotated[dict[str, int | float | str], Meta(max_length=UPDATE_FIELDS_MAX)] = {}
    set: Annotated[dict[str, msgspec.Raw], Meta(max_length=UPDATE_FIELDS_MAX)] = {}
    remove: Annotated[list[str], Meta(max_length=UPDATE_FIELDS_MAX)] = []


class UpdateBody(ChangeBody, kw_only=True, frozen=True, tag_field="op", tag="update"):
    table: Name
    key: Key


class TransactionBody(Strict, kw_only=True, frozen=True):
    operations: Annotated[
        list[PutBody | DeleteBody | UpdateBody], Meta(min_length=1, max_length=OPERATIONS_PER_TRANSACTION_MAX)
    ]
    conditions: Annotated[list[ConditionBody], Meta(max_length=CONDITIONS_PER_TRANSACTION_MAX)] = []
    read_seq: (
        Annotated[
            int,
            Meta(
                ge=0,
                le=NUMBER_MAX,
                description="The smallest `read_seq` of the answers that the transaction is based on.",
            ),
        ]
        | UnsetType
    ) = UNSET


class BatchedTransaction(TransactionBody, kw_only=True, frozen=True):
    idempotency_key: Annotated[str, Meta(pattern="^[!-~]{1,255}$")]
    context: (
        Annotated[dict[str, Any], Meta(description="Replaces the header Stele-Context for this transaction.")]
        | UnsetType
    ) = UNSET


class BatchBody(Strict, kw_only=True, frozen=True):
    transactions: Annotated[list[BatchedTransaction], Meta(min_length=1, max_length=BATCH_TRANSACTIONS_MAX)]


class BatchOutcome(msgspec.Struct, kw_only=True, frozen=True):
    """The outcome of one transaction of a batch: either `committed` or `problem`."""

    committed: transactions.Committed | UnsetType = UNSET
    problem: ProblemDocument | UnsetType = UNSET


class BatchOutcomes(msgspec.Struct, kw_only=True, frozen=True):
    outcomes: list[BatchOutcome]


# --- erasures ---------------------------------------------------------------------------------


class ErasureBody(Strict, kw_only=True, frozen=True):
    table: Annotated[
        str,
        Meta(
            pattern=NAME_OR_ID_PATTERN,
            description="A table's name or id. Use the id for a dropped table whose name is in use again.",
        ),
    ]
    key: Key
    versions: (
        Annotated[
            list[Annotated[int, Meta(ge=0, le=NUMBER_MAX)]],
            Meta(min_length=1, max_length=ERASURE_VERSIONS_MAX),
        ]
        | Literal["all"]
    )
    reason: Annotated[str, Meta(min_length=1, max_length=ERASURE_REASON_LENGTH_MAX)]
    signed: Annotated[
        SignedBody | UnsetType, Meta(description="Signatures of an erasure that lists its versions.")
    ] = UNSET


# --- journal ----------------------------------------------------------------------------------


class Block(ShownBlock, kw_only=True):
    proof: BlockProof | UnsetType = UNSET


class Blocks(msgspec.Struct, kw_only=True, frozen=True):
    blocks: list[Block]
    next: Count | UnsetType = UNSET


class ProvedState(msgspec.Struct, kw_only=True, frozen=True):
    table: str
    key: str
    proof: DocumentProof


# --- queries ----------------------------------------------------------------------


class SessionNumbers(Strict, kw_only=True, frozen=True):
    """The latest number of each counter, by `table.column`, and the key of the very latest."""

    current: dict[str, Annotated[str, Meta(pattern="^-?[0-9]{1,19}$")]]
    last: str


class QueryBody(Strict, kw_only=True, frozen=True):
    """A PartiQL statement.

    `parameters` replace the question marks in order, and `types` has their types by index. A value of a
    wrong type is an error, unless a query begins with `/*+ permissive */`. With `strict`, so is a missing
    field.

    In the `dialect` "postgres", the statement has $1, $2 and so on, and `parameters` are texts or nulls.
    `parameter_types` are names of PostgreSQL's types; the node infers those that are null or left out.
    `time_zone` is a value of PostgreSQL's setting TimeZone, by default UTC, and `interval_style` is one of
    IntervalStyle. `numbers` has the session's state for currval and lastval, merged from the `numbers` of
    earlier responses.
    """

    statement: Annotated[str, Meta(min_length=1, max_length=QUERY_SIZE_BYTES_MAX)]
    parameters: Annotated[
        tuple[Any, ...], Meta(extra_json_schema={"items": {"$ref": "#/components/schemas/Value"}})
    ] = ()
    types: Types | UnsetType = UNSET
    strict: bool = False
    dialect: Literal["partiql", "postgres"] = "partiql"
    parameter_types: tuple[Annotated[str, Meta(max_length=63)] | None, ...] = ()
    time_zone: Annotated[str, Meta(min_length=1, max_length=63)] | UnsetType = UNSET
    interval_style: Literal["postgres", "iso_8601"] | UnsetType = UNSET
    numbers: SessionNumbers | UnsetType = UNSET


class StatementBody(QueryBody, kw_only=True, frozen=True):
    """A PartiQL statement, and its author's signatures if it writes.

    A signed statement is committed only if it makes exactly the changes in `signed`. To make them
    predictable, `now` fixes the statement's time, and `new_keys` has the keys for documents that are inserted
    without a key, in the order of their canonical JSON.
    """

    signed: SignedDocuments = ()
    now: Moment | None = None
    new_keys: Annotated[tuple[Hex32, ...], Meta(max_length=OPERATIONS_PER_TRANSACTION_MAX)] = ()

    def __post_init__(self) -> None:
        """Reject an unsigned statement that sets its own time, `now`.

        Raises ValueError, to which msgspec adds the field's path.
        """
        if self.now_us is not None and not self.signed:
            raise ValueError("now: only a signed statement can have another time")

    @property
    def now_us(self) -> int | None:
        """The time that the client fixed for the statement, if any, in microseconds since the epoch."""
        try:
            return None if self.now is None else parse_time(self.now)
        except InvalidTime as error:
            raise ValueError(f"now: {error}") from error


# --- operations -------------------------------------------------------------------


class Liveness(msgspec.Struct, kw_only=True, frozen=True):
    status: Literal["ok"] = "ok"


class VersionAnswer(msgspec.Struct, kw_only=True, frozen=True):
    version: str
    api: str


# --- keys -------------------------------------------------------------------------------------


class KeyStatement(msgspec.Struct, kw_only=True, frozen=True):
    seq: Count
    statement: str


class ClusterKeys(cluster.ClusterKeys, kw_only=True, frozen=True):
    """The verifier keys of the cluster, sorted by state.

    `log` is null until the first leader has recorded it.
    """

    ledger: Literal["$system"] = "$system"
    statements: list[KeyStatement]
