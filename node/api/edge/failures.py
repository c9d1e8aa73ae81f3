"""Maps errors of the other layers to problems."""

from __future__ import annotations

from msgspec import UNSET

from consensus.errors import (
    ClusterDiffers,
    ConsensusError,
    LeftBehind,
    NotLeader,
    OutcomeUnknown,
    TooManyProposals,
    TransferFailed,
)
from consensus.membership import MembershipInvalid, MembershipRefused
from node import limits
from node.access.approvers import ApproversRefused
from node.access.deletions import MembersBehind
from node.access.erasure_switch import ErasureNotAllowed
from node.access.registry import AccessRefused
from node.ledger.committer import CommandTooLarge, CommitUnknown, Overloaded, PredecessorFailed, ShuttingDown
from node.ledger.labels import LabelWritten
from node.ledger.past import NotPast, TimeAhead
from node.ledger.read_set import TransactionTooLarge
from node.ledger.reads import NotCaughtUp
from node.ledger.sessions import SessionExpired, SessionUnknown, TooManySessions
from node.ledger.transaction import TransactionFull
from node.problems import Problem
from node.trust.checkpoints import LogKeyMissing
from node.upkeep.clocks import ClockUntrusted
from node.upkeep.disk_space import DiskReserveReached
from node.upkeep.membership import ChangeInProgress
from node.upkeep.quotas import QuotaExceeded
from node.upkeep.upgrading import UpgradeIncomplete
from stele.format.times import format_time
from storage.errors import (
    BlockUnknown,
    IndexUnknown,
    LedgerImporting,
    LedgerReplaced,
    LedgerUnknown,
    NotSealed,
    TableDropped,
    TableUnknown,
)

_SLUGS: dict[type[Exception], str] = {
    LedgerUnknown: "ledger-unknown",
    LedgerReplaced: "ledger-replaced",
    LedgerImporting: "ledger-importing",
    TableUnknown: "table-unknown",
    TableDropped: "table-dropped",
    IndexUnknown: "index-unknown",
    BlockUnknown: "block-unknown",
    NotCaughtUp: "not-caught-up",
    ChangeInProgress: "change-in-progress",
    NotSealed: "not-sealed",
    TimeAhead: "ledger-time-ahead",
    ClockUntrusted: "clock-off",
    DiskReserveReached: "disk-space-short",
    QuotaExceeded: "quota-exceeded",
    UpgradeIncomplete: "upgrade-incomplete",
    ApproversRefused: "rule-refused",
    ErasureNotAllowed: "erasure-not-allowed",
    MembersBehind: "member-not-caught-up",
    LogKeyMissing: "log-key-missing",
    Overloaded: "overloaded",
    TooManyProposals: "overloaded",
    PredecessorFailed: "stream-gap",
    MembershipInvalid: "invalid-field",
    ClusterDiffers: "other-cluster",
    LeftBehind: "other-cluster",
    ShuttingDown: "shutting-down",
    TransferFailed: "transfer-failed",
    AccessRefused: "access-refused",
    TransactionTooLarge: "transaction-too-large",
    LabelWritten: "constraint-violation",
    TransactionFull: "transaction-too-large",
    SessionUnknown: "session-unknown",
    SessionExpired: "session-expired",
    TooManySessions: "session-limit",
}

_MEMBERSHIP_REFUSALS = {"not-caught-up": "member-not-caught-up", "not-ready": "leader-not-ready"}
"""Maps the reason for refusing a membership change to the API's error code, where the two differ."""


def problem_of(error: Exception) -> Problem | None:
    """The problem for an expected error; None for an unexpected one."""
    if isinstance(error, Problem):
        return error
    slug = _SLUGS.get(type(error))
    if slug is not None:
        return Problem(slug, str(error))
    if isinstance(error, NotLeader):
        return Problem("no-leader", str(error), leader=error.leader_id or UNSET)
    if isinstance(error, NotPast):
        return Problem("as-of-in-future", str(error), field="as_of", server_time=format_time(error.now_us))
    if isinstance(error, MembershipRefused):
        return Problem(_MEMBERSHIP_REFUSALS.get(error.reason, error.reason), str(error))
    if isinstance(error, OutcomeUnknown):
        return Problem("outcome-unknown", str(error))
    if isinstance(error, CommitUnknown):
        return Problem("outcome-unknown", str(error), tx=error.tx.hex() if error.tx else UNSET)
    if isinstance(error, CommandTooLarge):
        return Problem("body-too-large", str(error), limit=limits.COMMAND_SIZE_BYTES_MAX)
    if isinstance(error, ConsensusError):
        return Problem("no-leader", str(error))
    return None
