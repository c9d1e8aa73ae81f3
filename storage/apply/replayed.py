"""Apply transactions that another database has committed, with their ids and times.

Versions, leaves and hashes are computed here, as for any transaction, whatever the other database says of
them. Deterministic, like all of apply.
"""

from __future__ import annotations

import hashlib

from stele.format.errors import InvalidName
from stele.format.names import check_document_key
from storage import limits
from storage.apply.appending import write_block
from storage.apply.declaration_checks import violations
from storage.apply.transition import Transition
from storage.commands import Replay, ReplayedTransaction
from storage.ledger_state import LedgerState
from storage.lifecycle import PERMITTED
from storage.outcomes import Committed, Refused


def replay(state: LedgerState, transition: Transition, command: Replay) -> Committed | Refused:
    """Append a block for each imported transaction that the ledger does not have yet.

    Refuses the first invalid transaction and stops; earlier transactions stay committed. Block times are
    unique: a transaction that is not later than the last block gets a time one microsecond after it.
    """
    if state.phase == "copying" and state.size == 1 and not state.row.indexes_ahead:
        state.replayed = command.first
        transition.changed(state)
    if state.replayed is None:
        # Blocks of another cluster may have approval rules, which these transactions do not obey.
        detail = f"ledger {state.name!r} has blocks that are not of this journal: choose another name"
        return Refused("import-refused", detail)
    following = state.replayed
    if following < command.first:
        detail = f"ledger {state.name!r} continues with transaction {following}, not with {command.first}"
        return Refused("import-refused", detail)
    fresh = command.transactions[following - command.first :]
    if fresh and ReplayedTransaction not in PERMITTED[state.phase]:
        detail = f"ledger {state.name!r} has transactions up to {following - 1}, and its import is finished"
        return Refused("import-refused", detail)
    refused = None
    for transaction in fresh:
        wrong = _defect(state, transition, transaction)
        if wrong is not None:
            refused = Refused("import-refused", f"transaction {following}: {wrong}")
            break
        information = transaction.information, hashlib.sha256(transaction.information).digest()
        at = max(transaction.at, state.last_at + 1)
        outcome = write_block(state, transition, transaction.tx, at, information, transaction.operations)
        transition.record_commit(state, outcome)
        following += 1
    if following != state.replayed:
        state.replayed = following
        transition.changed(state)
    return refused or Committed(state.size - 1, state.last_at, bytes(16), ())


def _defect(state: LedgerState, transition: Transition, transaction: ReplayedTransaction) -> str | None:
    """What is wrong with a transaction, if anything is."""
    if transaction.at > limits.IMPORTED_TIME_US_MAX:
        return "its time is later than the year 8940"
    if transition.has_committed(state, transaction.tx):
        return "it has the id of an earlier one"
    for operation in transaction.operations:
        table = state.tables.get(operation.table)
        if table is None or not table.active:
            return f"there is no table {operation.table!r}"
        try:
            check_document_key(operation.key)
        except InvalidName as error:
            return str(error)
    declared = [state.tables[each.table].entry.declaration for each in transaction.operations]
    # Earlier versions replay without regard to the declarations that they know.
    if state.references.referrers or any(each and each != each.released_form for each in declared):
        return next((each.detail for _, each in violations(state, transition, transaction.operations)), None)
    return None
