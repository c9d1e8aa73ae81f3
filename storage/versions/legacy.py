"""How earlier versions of the protocol differ from the current one.

All replicas must make the same blocks, so a change of apply takes effect only once the log requires its
version. Apply and the checks of snapshots ask this module, and compare no versions themselves.
storage/conversion/undated.py applies the entries of store formats 5 and 6.
"""

from __future__ import annotations

from functools import cache

from stele.rules.erasure import DAY_US
from stele.rules.errors import Waiver
from storage import limits
from storage.commands import Command, ReleaseHold, RequestApproval, SetApprovals
from storage.outcomes import Refused
from storage.versions.command_versions import (
    COUNTERS_VERSION,
    LONG_NONCE_VERSION,
    MARKED_REQUEST_VERSION,
    OWN_AGE_VERSION,
    OWN_STATEMENT_VERSION,
    SHARED_RULES_VERSION,
    STEPS_VERSION,
    STRICT_VERSION,
    UNIQUE_ID_VERSION,
    WHOLE_RECORD_VERSION,
)

_IMPORTED_BEFORE = {
    Waiver.ERASURE_ON_HOLD: STRICT_VERSION,
    Waiver.DROP_ON_HOLD: UNIQUE_ID_VERSION,
    Waiver.UNAPPROVED_NEW_RULE: SHARED_RULES_VERSION,
    Waiver.SOONER_EXPIRY: SHARED_RULES_VERSION,
    Waiver.HOLD_ON_UNKNOWN_TABLE: SHARED_RULES_VERSION,
    Waiver.EARLY_ERASURE: SHARED_RULES_VERSION,
    Waiver.SYSTEM_DOCUMENTS: WHOLE_RECORD_VERSION,
}
"""For each kind of rule violation in an imported journal, the first protocol version that rejects it."""

_TWINS: dict[type, Waiver] = {
    SetApprovals: Waiver.UNAPPROVED_NEW_RULE,
    ReleaseHold: Waiver.UNRECORDED_RELEASE,
    RequestApproval: Waiver.NONE,
}
"""Commands that a stricter subclass has replaced, and the rule that each does not obey."""

_SHORT_NONCE_LENGTH = 32
_SHORT_NONCE_PREFIX_LENGTH = 12


class Legacy:
    """Flags for the old behaviours of protocol `version`. At the latest version, every flag is False."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.accepts_twins = version < STRICT_VERSION
        self.accepts_any_signer_name = version < STRICT_VERSION
        self.reserves_no_holds = version < STRICT_VERSION
        self.shifts_signatures = version < STRICT_VERSION
        """Whether a skipped delete in a bulk load misaligns the following lines with their signatures."""
        self.imports_missing_contents = version < STRICT_VERSION
        self.reuses_ledger_ids = version < STRICT_VERSION
        self.writes_before_unique_rebuild = version < STRICT_VERSION
        self.expires_by_newest_revision = version < OWN_AGE_VERSION
        self.keeps_unfinished_copies = version < OWN_AGE_VERSION
        self.reuses_transaction_ids = version < UNIQUE_ID_VERSION
        self.streams_past_quota = version < UNIQUE_ID_VERSION
        self.has_unmarked_requests = version < MARKED_REQUEST_VERSION
        self.correction_prolongs_days = version < MARKED_REQUEST_VERSION
        self.accepts_nonce_of_any_request = version < OWN_STATEMENT_VERSION
        self.quota_ignores_blocks = version < SHARED_RULES_VERSION
        self.omits_qldb_definitions = version < SHARED_RULES_VERSION
        self.freezes_moved_ledgers = version < WHOLE_RECORD_VERSION
        self.erases_kept_contexts = version < WHOLE_RECORD_VERSION
        self.reserves_no_names = version < WHOLE_RECORD_VERSION
        self.reuses_erased_keys = version < COUNTERS_VERSION
        """Whether an insert may reuse an erased document's key in a table that foreign keys refer to."""
        self.keeps_ledgers_after_any_block = version < COUNTERS_VERSION
        """Whether a ledger's retention counts from its last block of any kind, not from its last write."""
        self.position_keeps_context = version < COUNTERS_VERSION
        """Whether a PostgreSQL source's saved replication position counts as a transaction's content.

        A transaction's context (application metadata) is erased once all its contents are erased. With this
        flag, the unerased position document keeps the context even after all mirrored rows are erased.
        """
        self.has_small_transactions = version < STEPS_VERSION
        """Whether an entry's budgets for conditions and contexts suit only transactions of 1,000 rows."""
        self.indexes_per_table_max = (
            limits.LEGACY_INDEXES_PER_TABLE_MAX if version < STEPS_VERSION else limits.INDEXES_PER_TABLE_MAX
        )
        self.imports_no_steps = version < STEPS_VERSION
        """Whether an import refuses blocks that share a transaction, and newer kinds of entries."""
        self.waived_in_imports = Waiver.UNRECORDED_RELEASE
        for waiver, refused_from in _IMPORTED_BEFORE.items():
            if version < refused_from:
                self.waived_in_imports |= waiver

    def refusal_of_twin(self, command: Command) -> Refused | None:
        """Refuses an obsolete command type once the log requires its stricter replacement.

        A compromised leader could otherwise choose the laxer command.
        """
        wanted = command.wanted if isinstance(command, RequestApproval) else command
        if self.accepts_twins or not (type(command) in _TWINS or type(wanted) in _TWINS):
            return None
        detail = f"only nodes before version {STRICT_VERSION} of the protocol propose this, and none is left"
        return Refused("rule-refused", detail)

    def nonce(self, prefix: str, rest: str = "") -> str:
        """An approval request's nonce, `prefix + rest`, shortened as older protocol versions require."""
        if self.version >= LONG_NONCE_VERSION:
            return prefix + rest
        short = "" if self.has_unmarked_requests else prefix[1 : 1 + _SHORT_NONCE_PREFIX_LENGTH]
        return (short + rest)[:_SHORT_NONCE_LENGTH]

    def waived_in_snapshots(self, *, is_known: bool) -> Waiver:
        """The rule violations to tolerate in a snapshot, because old commands allowed them.

        `is_known`: this node already has the ledger.
        """
        if not self.accepts_twins:
            return Waiver.NONE
        return Waiver.UNAPPROVED_NEW_RULE | (Waiver.NONE if is_known else Waiver.UNRECORDED_RELEASE)


legacy_at = cache(Legacy)


def legacy_of_missed(received_version: int, own_version: int = 0) -> Legacy:
    """The protocol behaviour against which to check the new blocks of a received snapshot.

    Uses the snapshot's `received_version`, capped below SHARED_RULES_VERSION, because the blocks may have
    been imported before the stricter checks applied. Uses this node's `own_version` if that is higher.
    """
    return legacy_at(max(own_version, min(received_version, OWN_STATEMENT_VERSION)))


def is_twin(command: Command) -> bool:
    """Whether the command has an obsolete type that a stricter subclass has replaced.

    The obsolete hold release records no signatures, and the obsolete approval request has no nonce.
    """
    return type(command) in _TWINS


def waived_for(command: Command) -> Waiver:
    return _TWINS.get(type(command), Waiver.NONE)


def prolonged_days(keep_days: int, last_at_us: int, at_us: int) -> int:
    """Extend a ledger's retention by the days that its time was set back, from `last_at_us` to `at_us`."""
    return keep_days + max(0, -(-(last_at_us - at_us) // DAY_US)) if keep_days else 0
