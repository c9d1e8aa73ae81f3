"""ALTER TABLE, and the check that it leaves the answers about the past as they were."""

from __future__ import annotations

import warnings
from collections.abc import Callable
from typing import Any

from chaos.lifecycle import steps
from chaos.lifecycle.field_types import TYPES, value_of
from chaos.lifecycle.state import Answers, has_content
from chaos.lifecycle.world import IS_0_3_OR_LATER, KEYS, OPEN_TABLE, REFERENCED_TABLE, Copy, Impossible, World
from chaos.model.ledgers import Table
from stele.client import ConstraintViolation, Invalid, QueryWarning
from stele.query.syntax import tokens

_PERMISSIVE = getattr(tokens, "PERMISSIVE", "")
"""Early releases lack the prefix, and are always permissive."""
_KIND = "the past keeps its types"
_QUESTIONS = (
    f"SELECT id, code, rate, day FROM {{}} BY id WHERE id IN {KEYS} ORDER BY id",  # noqa: S608
    "SELECT VALUE id FROM {} BY id WHERE rate > 9 ORDER BY id",
    "SELECT VALUE id FROM {} BY id WHERE rate = '9.5' ORDER BY id",
    "SELECT SUM(rate) AS total FROM {}",
)


def alter(world: World) -> None:
    """Adds, retypes, narrows, widens or drops a field. May close the table, if all fields are declared."""
    state, table, name = world.live.state, world.active_table(), world.pick([*TYPES])
    types = state.types[table.id]
    texts = [each[-1].data[name] for each in table.documents.values() if has_content(each[-1])]
    fitting = [each for each in TYPES[name] if all(value_of(each, text) for text in texts)]
    kind = world.pick([each for each in (*fitting, None) if each != types.get(name)])
    later = {each: found for each, found in {**types, name: kind}.items() if found is not None}
    change = (
        f"DROP {name}"
        if kind is None
        else f"ALTER {name} TYPE {kind}"
        if name in types
        else f"ADD {name} {kind}"
    )
    closed = len(later) == len(TYPES) and world.chance(0.5)
    _alter(world, table, f"{change}, SET (closed = {closed})")
    state.types[table.id] = later
    if IS_0_3_OR_LATER:
        _redeclare(world, table)


def undeclare(world: World) -> None:
    """Removes the whole declaration of a table, and adds it again."""
    table, ledger = world.active_table(), world.live.ledger
    if table.name == REFERENCED_TABLE:
        raise Impossible
    declaration = ledger.table(table.name).declaration
    checks, fields = (declaration.checks, declaration.fields) if declaration else ((), ())
    drops = [f"DROP CONSTRAINT {each.name}" for each in checks] + [f"DROP {each.name}" for each in fields]
    if IS_0_3_OR_LATER and table.name == OPEN_TABLE:
        drops.insert(0, "DROP CONSTRAINT account_fkey")
    ledger.drop_index(table.name, "by_owner")  # A provable index needs the types of its fields.
    _alter(world, table, ", ".join([*drops, "SET (closed = FALSE)"]))
    additions = [f"ADD {each}" for each in steps.definitions(table.name, world.live.state.types[table.id])]
    _alter(world, table, ", ".join(additions))
    if table.name == OPEN_TABLE:
        steps.add_reference(world)
    steps.create_indexes(world, table.name, is_provable=True)


def _redeclare(world: World, table: Table) -> None:
    """Declares a table with its own definitions."""
    ledger = world.live.ledger
    before = ledger.table(table.name)
    ledger.declare_table(table.name, before.definitions)
    after = ledger.table(table.name).declaration
    world.expect("a repeated declaration changes nothing", table.id, after, before.declaration)


def refer(world: World) -> None:
    """Adds a reference to a table with a past. The table then refuses deletes."""
    table, ledger = world.live.state.ledger.table(OPEN_TABLE), world.live.ledger
    if table is None or not IS_0_3_OR_LATER:
        return
    _alter(world, table, f"ADD parent STRING REFERENCES {table.name}")
    rule = None
    try:
        ledger.delete(table.name, KEYS[0])
    except ConstraintViolation as error:
        rule = error.rule
    world.expect("a referenced table refuses deletes", f"a delete in {table.id}", rule, "references")
    _alter(world, table, "DROP CONSTRAINT parent_fkey, DROP parent")


def _alter(world: World, table: Table, changes: str) -> None:
    """Remembers answers about the newest block, and asks again after the change."""
    copy = world.live
    seq = copy.ledger.info().size - 1
    answers = Answers(table, seq, _erased(table, seq), _ask(copy, table, seq))
    for question in _QUESTIONS:
        rows = {path: found[0] for (each, path), found in answers.found.items() if each == question}
        world.expect(_KIND, f"{question} as of {seq}", rows, dict.fromkeys(rows, rows["as_of_seq"]))
    copy.state.answers.append(answers)
    world.say(f"alter {table.id} after block {seq}: {changes}")
    copy.ledger.query(f"ALTER TABLE {table.name} {changes}")
    _compare(world, copy, answers)


def _ask(copy: Copy, table: Table, seq: int) -> dict[tuple[str, str], str]:
    paths: dict[str, tuple[str, dict[str, Any]]] = {
        "AS OF": (f"{table.name} AS OF SEQ {seq}", {}),
        "as_of_seq": (table.name, {"as_of_seq": seq}),
        "a proof": (table.name, {"as_of_seq": seq, "verify": True}),
    }
    return {
        (question, path): _answer(copy, question.format(source), **options)
        for question in _QUESTIONS
        for path, (source, options) in paths.items()
    }


def _answer(copy: Copy, statement: str, **options: Any) -> str:
    """The rows as a text that shows types and scales. They may have several types, as in earlier releases."""
    with warnings.catch_warnings(action="ignore", category=QueryWarning):
        try:
            return repr(copy.ledger.query(f"{_PERMISSIVE} {statement}", **options))
        except Invalid:
            return "refused"


def _erased(table: Table, seq: int) -> int:
    return sum(bool(each.erased) for key in table.documents if (each := table.live(key, seq)))


def _compare(world: World, copy: Copy, answers: Answers) -> None:
    table, seq, erased, before = answers
    if _erased(table, seq) == erased:
        for asked, found in _ask(copy, table, seq).items():
            world.expect(_KIND, f"{asked} of {table.id} as of {seq}", found, before[asked])


def past_types(world: World, copy: Copy) -> None:
    """The answers from before each ALTER TABLE are the same, unless an erasure has changed them."""
    for answers in copy.state.answers:
        _compare(world, copy, answers)


def revision_types(world: World, copy: Copy) -> None:
    """A history gives each revision the types that it was written with."""
    for table in copy.state.ledger.tables:
        statement = f"SELECT metadata.id, metadata.version, data FROM history('{table.id}')"  # noqa: S608
        shown = {(each["id"], each["version"]): each.get("data") for each in copy.ledger.query(statement)}
        for key, revisions in table.documents.items():
            paths = {"history()": [shown.get((key, each.version)) for each in revisions]}
            if copy.state.ledger.table(table.name) is table:
                history = copy.ledger.history(table.name, key, verify=world.chance(0.5))
                paths["the document's history"] = [each.data for each in history][::-1]
            for path, found in paths.items():
                for revision, data in zip(revisions, found, strict=True):
                    if has_content(revision):
                        types = copy.state.transactions[revision.seq].types[table.id]
                        world.expect(
                            "a revision keeps its types",
                            f"{table.id} {key} {revision.version} in {path}",
                            repr([(data or {}).get(name) for name in types]),
                            repr([value_of(kind, revision.data[name]) for name, kind in types.items()]),
                        )


ALTERATIONS: dict[Callable[[World], None], float] = {alter: 10, undeclare: 1.5}
"""Further steps of users, with their weights."""
