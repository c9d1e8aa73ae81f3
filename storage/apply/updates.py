"""Turn the updates of a transaction into puts of whole documents. Deterministic, like all of apply."""

from __future__ import annotations

from stele.rules.errors import ConstraintViolated
from stele.rules.updates import decode_change, updated
from storage import limits, rows
from storage.apply.newest_revisions import newest_revision
from storage.apply.transition import Transition
from storage.commands import Operation, Updating
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import Missing, Refused, Violated

_PUT, _DELETE = rows.OP_NUMBERS["put"], rows.OP_NUMBERS["delete"]
_OVERLOADED = Refused("overloaded", "concurrent updates change too many bytes; repeat this one")
_TOO_LARGE = Refused(
    "rule-refused",
    f"a transaction may update documents of {limits.UPDATED_SIZE_BYTES_MAX} bytes in all: split it",
)


def evaluated(
    state: LedgerState, transition: Transition, command: Updating
) -> tuple[Operation, ...] | Refused:
    """Return the command's operations, with each update replaced by a put of the resulting document.

    Each update sees the effects of the earlier operations. The tables must be active.
    """
    found: list[Operation] = []
    written: dict[tuple[str, str], bytes] = {}
    size_bytes = 0
    for operation in command.operations:
        place = operation.table, operation.key
        if operation.op == "update":
            table = state.tables[operation.table]
            before = written[place] if place in written else _stored(transition, table, operation.key)
            if not isinstance(before, bytes):
                return before
            if not before:
                return Missing(len(found)).refused(*place)
            size_bytes += len(before)
            if size_bytes > limits.UPDATED_SIZE_BYTES_MAX:
                return _TOO_LARGE
            transition.updated_size_bytes_left -= len(before)
            if transition.updated_size_bytes_left < 0:
                return _OVERLOADED
            try:
                change = decode_change(operation.payload)
                after = updated(table.entry.declaration, before, change, table.entry.sql)
            except ConstraintViolated as error:
                return Violated(error.code, str(error.within(*place)), field=error.field, rule=error.rule)
            operation = Operation("put", operation.table, operation.key, after, operation.salt)
        written[place] = operation.payload
        found.append(operation)
    return tuple(found)


def _stored(transition: Transition, table: TableState, key: str) -> bytes | Refused:
    """A document's current content, or a refusal if the document is missing, deleted or erased."""
    current = transition.current_row(table, table.current_prefix + key.encode())
    if current is None:
        return Missing(0).refused(table.name, key)
    if current[-1] == _PUT:
        return newest_revision(transition, table, key, current)[rows.REVISION_HEAD_SIZE_BYTES :]
    if current[-1] == _DELETE:
        return Missing(0, *rows.current_version_and_seq(current)).refused(table.name, key)
    return Refused("document-missing", f"the content of document {key!r} was erased")
