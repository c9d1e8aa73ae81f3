"""The client: `Client` for asyncio, `BlockingClient` for everything else.

from stele.client import BlockingClient, TrustPolicy

with BlockingClient("http://127.0.0.1:7400", trust=TrustPolicy(verifier_key)) as client:
    cars = client.ledger("cars")
    cars.put("default", "VIN-1", {"owner": "Ada"})
    print(cars.get("default", "VIN-1").data)
"""

from stele.client.blocking import BlockingClient, BlockingLedger, BlockingTransaction
from stele.client.bulk.lines import Acknowledgement, BulkLine
from stele.client.bulk.load import BulkReport, LinesRefused, Refusal
from stele.client.client import Client
from stele.client.documents.open_transaction import Transaction
from stele.client.erasure.plans import (
    ErasureIncomplete,
    ErasurePlan,
    PlanApproval,
    PlannedDocument,
    SubjectErasure,
)
from stele.client.erasure.search import ErasureEffects
from stele.client.errors import (
    AlreadyCommitted,
    ClientOutdated,
    CommittedEarlier,
    ConditionFailed,
    Conflict,
    ConstraintViolation,
    DeletionProtected,
    FolderUnusable,
    Forbidden,
    Gone,
    IdempotencyKeyExpired,
    IdempotencyKeyReused,
    Invalid,
    LedgerReadOnly,
    LedgerReplaced,
    MemoryDamaged,
    NotFound,
    NotProvable,
    NotTrusted,
    OutcomeUnknown,
    OwnWriteConflict,
    PositionLost,
    Problem,
    Rollback,
    ServerFailed,
    SplitView,
    SteleError,
    TransactionCommitted,
    TransactionEnded,
    Unauthenticated,
    Unavailable,
    UncheckedReadWarning,
    UniqueViolation,
    VerificationFailed,
    VersionMismatch,
    WriteOnceViolation,
    WritesFailed,
    WriteUnverified,
)
from stele.client.files.local_files import File
from stele.client.ledger import Ledger
from stele.client.models import (
    Approval,
    ApprovalList,
    ApprovalRules,
    Change,
    ChangedRevision,
    Delete,
    Document,
    ErasedVersions,
    Put,
    Read,
    Revision,
    TransactionDocument,
    Unchanged,
    Update,
    VersionIs,
    Write,
)
from stele.client.queries.receipts import QueryReceiptReport, verify_query_receipt
from stele.client.results.rows import QueryNotice, QueryWarning, Rows
from stele.client.schema.report import SchemaReport
from stele.client.trust.memory import CheckpointFile, CheckpointMemory, InProcessMemory
from stele.client.trust.policy import SignedCheckpoint, TrustPolicy
from stele.format.lazy import export_lazily
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.format.structures import work_out_structures
from stele.verify.approvals import RequiredSigners
from stele.wire.access import GrantInfo, TokenInfo, Whoami
from stele.wire.approvals import ApprovedChange
from stele.wire.attachments import Attached, Attachment
from stele.wire.cluster import ClusterStatus, ClusterWarning, MemberInfo, MemberStatus, ZoneStatus
from stele.wire.journal import Consistency, Inclusion
from stele.wire.ledgers import CorrectedTime, IndexInfo, LedgerInfo, TableInfo, TableUsage, TimeCorrection
from stele.wire.retention import Erasure, ErasureReplica, Hold, TableRules
from stele.wire.transactions import ApprovalState, Committed, TransactionStatus, Updated, Written

__all__ = [
    "Client",
    "Ledger",
    "BlockingClient",
    "BlockingLedger",
    "Transaction",
    "BlockingTransaction",
    "TrustPolicy",
    "RequiredSigners",
    "SigningKey",
    "ApprovalRule",
    "ApprovalRules",
    "Approval",
    "ApprovalList",
    "ApprovedChange",
    "ApprovalState",
    "SignedCheckpoint",
    "CheckpointMemory",
    "CheckpointFile",
    "InProcessMemory",
    "Put",
    "Delete",
    "VersionIs",
    "Unchanged",
    "Update",
    "Updated",
    "Write",
    "BulkLine",
    "BulkReport",
    "Refusal",
    "Acknowledgement",
    "Read",
    "Rows",
    "SchemaReport",
    "QueryReceiptReport",
    "verify_query_receipt",
    "QueryNotice",
    "QueryWarning",
    "Document",
    "Revision",
    "Written",
    "File",
    "Attachment",
    "Attached",
    "Committed",
    "TransactionDocument",
    "TransactionStatus",
    "Change",
    "ChangedRevision",
    "ErasedVersions",
    "Erasure",
    "ErasureReplica",
    "ErasureEffects",
    "ErasurePlan",
    "PlannedDocument",
    "PlanApproval",
    "SubjectErasure",
    "ErasureIncomplete",
    "LedgerInfo",
    "TableInfo",
    "IndexInfo",
    "TableUsage",
    "TimeCorrection",
    "CorrectedTime",
    "ClusterStatus",
    "ClusterWarning",
    "MemberInfo",
    "MemberStatus",
    "ZoneStatus",
    "TokenInfo",
    "GrantInfo",
    "TableRules",
    "Hold",
    "Whoami",
    "Inclusion",
    "Consistency",
    "Problem",
    "SteleError",
    "Invalid",
    "UncheckedReadWarning",
    "LinesRefused",
    "WriteUnverified",
    "WritesFailed",
    "Unauthenticated",
    "Forbidden",
    "NotFound",
    "NotProvable",
    "Gone",
    "Conflict",
    "VersionMismatch",
    "ConditionFailed",
    "ConstraintViolation",
    "UniqueViolation",
    "WriteOnceViolation",
    "TransactionEnded",
    "IdempotencyKeyExpired",
    "IdempotencyKeyReused",
    "CommittedEarlier",
    "AlreadyCommitted",
    "DeletionProtected",
    "LedgerReadOnly",
    "LedgerReplaced",
    "PositionLost",
    "Unavailable",
    "OutcomeUnknown",
    "OwnWriteConflict",
    "TransactionCommitted",
    "ServerFailed",
    "VerificationFailed",
    "SplitView",
    "Rollback",
    "NotTrusted",
    "ClientOutdated",
    "MemoryDamaged",
    "FolderUnusable",
]

work_out_structures("stele")
export_lazily(__name__)
