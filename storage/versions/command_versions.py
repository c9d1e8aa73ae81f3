"""The versions of the protocol, each with what it changed, and the version that a command needs.

Logs and backups hold commands of every version, so all of them are still applied (legacy.py).

Older nodes stop at a command that they do not know. They ignore fields that they do not know, so their
journals would differ. The leader therefore proposes a command only if all members speak its version. It first
proposes RequireVersion, so that an older node that joins later stops there (node/upkeep/upgrading.py).
"""

from __future__ import annotations

from stele.format.limits import TRANSACTION_ROWS_ASSURED
from storage.commands import AlterTable, Command, CreateSqlTable, Steps, Transact
from storage.limits import LEGACY_CONDITIONS_PER_ENTRY_MAX

FIRST_VERSION = 3
"""Ledgers, tables, transactions, bulk loads, erasures, seals and the correction of time.

Versions 1 and 2 were never released.
"""

PROTECTION_VERSION = 4
"""Retention, holds, approvals and signed writes. Also indexes, imports, quotas and undropping tables."""

BOUND_SIGNATURE_VERSION = 5
"""The journal records who released a hold, and a nonce binds approvals to their request."""

STRICT_VERSION = 6
"""RequireVersion, the ids of imported copies, and erasures that state their expiry.

Apply refuses the commands that have a stricter twin, and checks signers' names, ledger ids and imports.
"""

OWN_AGE_VERSION = 7
"""Each revision expires by its own age, not by that of the document's newest revision."""

UNIQUE_ID_VERSION = 8
"""No two blocks of a ledger have the same transaction id. A quota also stops streamed loads."""

MARKED_REQUEST_VERSION = 9
"""A request's nonce names the ledger's copy. A correction of time adds no days to a ledger's retention."""

LONG_NONCE_VERSION = 10
"""The nonces of approval requests are not shortened."""

OWN_STATEMENT_VERSION = 11
"""The signatures for an approval request are valid only for that request's statement."""

SHARED_RULES_VERSION = 12
"""Declared tables, system tables, provable indexes and moves of ledgers.

Imports obey the rules of writes, and a quota counts blocks.
"""

WHOLE_RECORD_VERSION = 13
"""Primary and foreign keys, defaults, concealed holds, reserved table names and standby members.

A context is kept as long as its transaction, and the copy that a move leaves behind is still erased.
"""

COUNTERS_VERSION = 14
"""The table of counters.

An erased document's key stays taken if foreign keys refer to its table. A ledger's retention counts from its
last write. A source's position does not keep a transaction's context.
"""

STEPS_VERSION = 15
"""Transactions of definitions and writes, or of over 1,000 rows, and the member `sql` of a table's entry.

A table has up to 64 indexes.
"""

LATEST_VERSION = STEPS_VERSION
"""The version whose commands and fields this code knows."""

COMMON_VERSION = COUNTERS_VERSION
"""The version that every member speaks: consensus/wire/handshake.py refuses lower ones."""

COMMAND_VERSIONS: dict[type[Command], int] = dict.fromkeys((CreateSqlTable, AlterTable, Steps), STEPS_VERSION)
"""The version that introduced each command that is newer than COMMON_VERSION."""


def least_version(command: Command) -> int:
    """The lowest version, from COMMON_VERSION on, that applies the command with all of its fields."""
    if isinstance(command, Transact) and (
        len(command.operations) > TRANSACTION_ROWS_ASSURED
        or len(command.conditions) > LEGACY_CONDITIONS_PER_ENTRY_MAX
    ):
        return STEPS_VERSION
    return COMMAND_VERSIONS.get(type(command), COMMON_VERSION)
