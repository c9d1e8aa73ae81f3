"""Whether a table may change. The checks raise RuleBroken, and InvalidSignedWrite for a key or signature."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from stele.format.errors import InvalidSignedWrite
from stele.format.hold import Hold, check_recorded, release_key
from stele.format.names import is_id_of, make_table_id
from stele.format.signed_write import ApprovalRule, disagreeing
from stele.rules.computed_fields import input_fields
from stele.rules.declaration import Declaration, field_named, folded, quoted
from stele.rules.documents import rules_of
from stele.rules.errors import ApprovalsMissing, RuleBroken, Waiver
from stele.rules.holds import is_concealed, is_replaced, open_hold, replaced_id
from stele.rules.index_layout import IndexInvalid, layout_of, parse_field
from stele.rules.initial_values import check_initials, initial_values
from stele.rules.provable import check_redeclared, provable_of
from stele.rules.sql import NO_SQL
from stele.rules.sql_fields import check_sql_types
from stele.rules.system import system_kind
from stele.rules.table import IndexDefinition, Table, TableEntry

RETENTION_DAYS_MAX = 36_500
HOLD_REASON_LENGTH_MAX = 1_000
RELEASE_KEYS_MAX = 16

UNREQUIRE = "have the rules removed first, with `stele approval unrequire`"


def table_of(name: str, entry: TableEntry, seq: int, prev_seq: int | None) -> Table:
    """Build the Table for a catalogue entry in block `seq`. Runs the checks that need no earlier entry."""
    if entry.name != name:
        raise RuleBroken("malformed", f"its entry has the name {entry.name!r}")
    number = entry.number(seq, prev_seq)
    if entry.is_creation:
        bare = replace(entry, holds=(), system=False, counters=False)
        bare = replace(bare, declaration=None, write_once_seq=None, sql=None)
        if bare != TableEntry(name, "active") or entry.has_own_holds:
            raise RuleBroken("malformed", "a new table must have no indexes, retention, holds or rules")
        _check_write_once(bare, entry, seq)
    elif not 0 < (number or 0) <= (prev_seq or 0):
        raise RuleBroken("malformed", "no earlier revision has created the table")
    _check_rules_stay(entry)
    _check_system(entry)
    if entry.declaration is not None:
        rules_of(entry.declaration)
    check_initials(entry.declaration, entry.sql)
    check_sql_types(entry.declaration, entry.sql)
    _check_provable(entry)
    return Table(make_table_id(name, number or 0), entry)


def check_change(
    ledger: str, before: Table | None, after: Table, seq: int, at_us: int, waived: Waiver
) -> None:
    """Check that block `seq` may change a table's definition, and has the required signatures.

    `before` is None if no table has had the name.
    """
    check_step(before, after, seq, waived)
    if before is None or after.entry.is_creation:
        return
    old, new = before.entry, after.entry
    for hold in released_holds(old, new):
        try:
            is_signed = check_recorded(ledger, after.id, hold, new.released_by, new.released_in)
        except InvalidSignedWrite as error:
            raise RuleBroken("rule-refused", str(error)) from error
        if not is_signed and Waiver.UNRECORDED_RELEASE not in waived:
            raise RuleBroken("rule-refused", f"it lacks the signatures that release hold {hold.id}")
    if new.approvals != old.approvals:
        if new.approvals is None or new.approvals.since != seq:
            raise RuleBroken("malformed", "new approval rules must have the number of their block")
        demanded = rules_to_agree(old.rules, new.rules, waived)
        if lacks := disagreeing(ledger, after.id, old.approvals, new.approvals, at_us, demanded):
            ask = "unrequire" if len(new.rules) < len(old.rules) else "require"
            raise ApprovalsMissing(*lacks, f"a change of the rules in table {new.name!r}", ask)


def check_step(before: Table | None, after: Table, seq: int, waived: Waiver) -> None:
    """Check that block `seq` makes at most one change to a table, and a legal one. Ignores signatures."""
    check_initials(after.entry.declaration, after.entry.sql)
    check_sql_types(after.entry.declaration, after.entry.sql)
    if before is None or after.entry.is_creation:
        _check_creation(before, after.entry, waived)
        return
    old, new = before.entry, after.entry
    if after.id != before.id:
        raise RuleBroken("malformed", f"the id in its next entry is {after.id}, not {before.id}")
    undropped_seq = seq if (old.state, new.state) == ("dropped", "active") else old.undropped_seq
    if new.undropped_seq != undropped_seq:
        raise RuleBroken("malformed", f"undropped_seq is {new.undropped_seq}, not {undropped_seq}")
    if new.system != old.system:
        raise RuleBroken("malformed", "only a new table can be a system table, and it stays one")
    _check_system(new)
    _check_holds(old, new, seq)
    _check_indexes(old, new, seq)
    _check_write_once(old, new, seq)
    check_initials_stay(old, new)
    if len(changed := differences(old, new)) > 1:
        raise RuleBroken("malformed", f"a revision makes one change, not several: {', '.join(changed)}")
    if old.state == "dropped":
        if new.approvals != old.approvals or new.indexes or "declaration" in changed:
            raise RuleBroken("malformed", "a dropped table gets no indexes, declaration or approval rules")
    elif new.state == "dropped" and old.has_own_holds and Waiver.DROP_ON_HOLD not in waived:
        fact = f"table {old.name!r} cannot be dropped with its holds, such as {old.holds_on()[0].id}"
        raise RuleBroken("held", fact, "release them first")
    _check_rules_stay(new)
    if new.retention != old.retention:
        _check_retention(old, new, waived)


def differences(old: TableEntry, new: TableEntry) -> list[str]:
    """List what differs between two versions of a table's definition, as in `["retention", "hold 7"]`."""
    return [
        *["state"] * (new.state != old.state),
        *["retention"] * (new.retention != old.retention),
        *["approval rules"] * (new.approvals != old.approvals),
        *["declaration"] * (_declared(new) != _declared(old)),
        *sorted(f"hold {each.id}" for each in {*old.holds} ^ {*new.holds}),
        *sorted(f"index {each.name}" for each in {*old.live_indexes} ^ {*new.indexes}),
    ]


def _declared(entry: TableEntry) -> object:
    return entry.declaration, entry.write_once_seq, entry.sql


def released_holds(old: TableEntry, new: TableEntry) -> list[Hold]:
    """The legal holds that are released between table definitions `old` and `new`.

    A hold is not released if it is merely replaced by a copy that conceals its author, reason and scope.
    """
    return [each for each in old.holds if each not in new.holds and not is_replaced(each, new.holds)]


def check_concealed(entry: TableEntry, seq: int, information: bytes) -> Hold | None:
    """Validate and return the legal hold with a hidden reason and scope that block `seq` places, if any."""
    stand_in = next((each for each in entry.holds if each.id == seq and is_concealed(each)), None)
    if stand_in is None:
        return None
    hold, _ = open_hold(stand_in, information)
    if fault := _fault_of(hold):
        raise RuleBroken("rule-refused", fault)
    former = replaced_id(stand_in)
    if is_concealed(hold) or (former is not None and replace(hold, id=former) not in entry.holds):
        raise RuleBroken("malformed", f"hold {seq} must have the terms of the plain hold that it replaces")
    return hold


def rules_to_agree(
    old: Sequence[ApprovalRule], new: Sequence[ApprovalRule], waived: Waiver
) -> tuple[ApprovalRule, ...]:
    """The rules whose approvers must sign a change of rules: the altered rules, or all if one is added."""
    added = {rule.operation for rule in new} - {rule.operation for rule in old}
    if added and Waiver.UNAPPROVED_NEW_RULE not in waived:
        return tuple(old)
    return tuple([rule for rule in old if rule not in new])


def is_former(table: Table, other_id: str, was_created: Callable[[str], object]) -> bool:
    """Whether `other_id` identifies an earlier table with `table`'s name. Legal holds may cover those."""
    return other_id != table.id and is_id_of(other_id, table.entry.name) and bool(was_created(other_id))


def _check_creation(before: Table | None, new: TableEntry, waived: Waiver) -> None:
    old = TableEntry(new.name, "dropped") if before is None else before.entry
    if not new.is_creation:
        raise RuleBroken("malformed", "no earlier revision has created the table")
    if old.state == "active":
        fact = f"table {new.name!r} exists already, and cannot be replaced without being dropped"
        raise RuleBroken("table-exists", fact)
    if old.write_once_seq is not None:
        fact = f"the dropped table {new.name!r} is write-once, so its name cannot be used again"
        raise RuleBroken("write-once", fact, "choose another name, or restore it with UNDROP TABLE")
    if old.has_own_holds and Waiver.DROP_ON_HOLD not in waived:
        raise RuleBroken("held", f"a dropped table {new.name!r} has holds", "release them, or undrop it")
    if list(new.holds) != [each for each in old.holds if each.table_id is not None]:
        raise RuleBroken("held", "a new table must have the same holds on former tables as the last one")


def _check_write_once(old: TableEntry, new: TableEntry, seq: int) -> None:
    if old.write_once_seq not in (None, new.write_once_seq):
        raise RuleBroken("write-once", f"table {old.name!r} is write-once, which cannot be switched off")
    if new.write_once_seq not in (old.write_once_seq, seq):
        raise RuleBroken("malformed", "a table becomes write-once with the number of that block")


def check_initials_stay(old: TableEntry, new: TableEntry) -> None:
    """Check that an initial value begins with its column, and changes no index or protected row."""
    before, after = initial_values(old.sql), initial_values(new.sql)
    for name in sorted({*before, *after}):
        if old.sql and new.sql and old.sql.column(name).initial == new.sql.column(name).initial:
            continue
        what = f"the initial value of column {quoted(name)} in table {old.name!r}"
        if name in after and all(
            field_named((each.declaration or Declaration()).fields, name) for each in (old, new)
        ):
            raise RuleBroken("rule-refused", f"{what} cannot change", "UPDATE the rows instead")
        if old.write_once_seq is not None or old.rule("put"):
            fact = f"{what} is part of its rows, which are write-once or need approvals"
            advice = "keep the column" if name in before else "add the column without a default"
            raise RuleBroken("write-once" if old.write_once_seq else "approval-required", fact, advice)
        for index in old.live_indexes:
            if name in _indexed_initials(index, old) | _indexed_initials(index, new):
                raise RuleBroken(
                    "rule-refused", f"{what} affects index {index.name!r}", "drop the index first"
                )


def _indexed_initials(index: IndexDefinition, entry: TableEntry) -> set[str]:
    fields = index.fields if index.sum is None else (*index.fields, index.sum)
    return set() if entry.sql is None else {*layout_of(fields, entry.declaration, entry.sql).initials}


def _check_rules_stay(entry: TableEntry) -> None:
    if entry.state == "dropped" and entry.rules:
        fact = f"table {entry.name!r} cannot be dropped with its approval rules"
        raise RuleBroken("approval-required", fact, UNREQUIRE)


def _check_system(entry: TableEntry) -> None:
    if not entry.system:
        return
    bare = replace(entry, created_seq=None)
    kind = system_kind(entry.name, entry.system)
    if kind == "contexts":
        bare = replace(bare, retention=None, holds=(), released_by=(), released_in=None)
    if kind is None or bare != TableEntry(entry.name, "active", system=True, counters=kind == "counters"):
        allowed = "takes only a retention and holds" if kind == "contexts" else "cannot be changed"
        raise RuleBroken("rule-refused", f"the system table {entry.name!r} {allowed}")


def _check_holds(old: TableEntry, new: TableEntry, seq: int) -> None:
    left = tuple([each for each in old.holds if each in new.holds])
    placed = new.holds[len(left) :]
    # Signatures name the id: with an earlier one, those of an earlier release would be valid.
    if new.holds[: len(left)] != left or [each.id for each in placed] not in ([], [seq]):
        raise RuleBroken("malformed", "a new hold must come last, and have the number of its block as id")
    if (new.released_by and not released_holds(old, new)) or (
        new.released_in is not None and not new.released_by
    ):
        raise RuleBroken("malformed", "signatures of a release belong to the revision that releases a hold")
    if placed and (fault := _fault_of(placed[0])):
        raise RuleBroken("rule-refused", fault)


def _fault_of(hold: Hold) -> str | None:
    if hold.key is not None and hold.prefix is not None:
        return "a hold names a key or a prefix, not both"
    if not 0 < len(hold.reason) <= HOLD_REASON_LENGTH_MAX:
        return f"a hold needs a reason of up to {HOLD_REASON_LENGTH_MAX} characters"
    if len(hold.release_keys) > RELEASE_KEYS_MAX:
        return f"a hold has at most {RELEASE_KEYS_MAX} release keys"
    count = len({release_key(each) for each in hold.release_keys})
    if count != len(hold.release_keys):
        return "a release key is listed twice"
    if not min(count, 1) <= hold.release_quorum <= count:
        return f"release_quorum must be 1 to {count}, the number of release keys"
    return None


def _check_indexes(old: TableEntry, new: TableEntry, seq: int) -> None:
    left = tuple([each for each in old.live_indexes if each in new.indexes])
    created = new.indexes[len(left) :]
    if new.indexes[: len(left)] != left or [each.created_seq for each in created] not in ([], [seq]):
        raise RuleBroken("malformed", "a new index must come last, and have the number of its block")
    if created and any(each.name == created[0].name for each in left):
        raise RuleBroken("index-exists", f"table {new.name!r} has an index {created[0].name!r} already")
    for index in left:
        if index.provable:
            check_redeclared(index, old.declaration, new.declaration)
        if _computed(index, old) != _computed(index, new):
            fact = f"this would change what index {index.name!r} computes from its columns"
            raise RuleBroken("rule-refused", fact, "drop the index first")
    for index in created:
        _computed(index, new)
    intervals = {folded(each.name) for each in (new.sql or NO_SQL).columns if each.type == "interval"}
    for index in new.indexes if intervals else ():
        if index.unique and intervals & {folded(parse_field(each)[0]) for each in index.fields}:
            fact = f"unique index {index.name!r} would take equal intervals, like P1D and PT24H, as different"
            raise RuleBroken("rule-refused", fact, "create it in PostgreSQL's dialect, on an interval column")
    _check_provable(new)


def _computed(index: IndexDefinition, entry: TableEntry) -> list[object]:
    """What decides the values of an index's computed fields. Raises RuleBroken if they are invalid."""
    if entry.sql is None or not entry.sql.computed:
        return []
    try:
        found = layout_of(index.fields, entry.declaration, entry.sql).computed
    except IndexInvalid as error:
        raise RuleBroken("rule-refused", str(error)) from error
    return [(each, [field.type for field in input_fields(each, entry.declaration)]) for each in found]


def _check_provable(entry: TableEntry) -> None:
    for index in entry.indexes:
        if index.provable:
            provable_of(index, entry.declaration)
            if names := _indexed_initials(index, entry):  # A proof has only the stored documents.
                fact = f"column {quoted(min(names))} has an initial value, so no provable index can have it"
                raise RuleBroken("rule-refused", fact, "add a column without a default, and copy the values")
        elif index.sum is not None:
            raise RuleBroken("malformed", f"index {index.name!r} has a sum, but is not provable")


def _check_retention(old: TableEntry, new: TableEntry, waived: Waiver) -> None:
    days, expiry = new.keep_days, new.erase_after_days
    if not 0 <= days <= RETENTION_DAYS_MAX:
        raise RuleBroken("rule-refused", f"keep_days must be 0 to {RETENTION_DAYS_MAX}, got {days}")
    if days < old.keep_days or new.retention is None:
        fact = f"this shortens the retention of {old.name!r} from {old.keep_days} to {days} days"
        raise RuleBroken("rule-refused", fact, "it can only be made longer")
    if expiry is None:
        return
    if not max(days, 1) <= expiry <= RETENTION_DAYS_MAX:
        bounds = f"at least 1 and at least keep_days ({days}), and at most {RETENTION_DAYS_MAX}"
        raise RuleBroken("rule-refused", f"erase_after_days must be {bounds}, got {expiry}")
    # An expiry needs no approvals, so it would bypass the rule.
    is_sooner = old.erase_after_days is None or expiry < old.erase_after_days
    if is_sooner and old.rule("erase") is not None and Waiver.SOONER_EXPIRY not in waived:
        fact = f"contents of table {old.name!r} would expire sooner, and erasing them needs approvals"
        advice = "have the rule for 'erase' removed first, with `stele approval unrequire`"
        raise RuleBroken("approval-required", fact, advice)
