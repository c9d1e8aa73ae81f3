"""What users do to the live ledger. Each step makes its requests, and then updates the model."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from hashlib import sha256
from typing import Any

from chaos.checkers import receipts
from chaos.lifecycle.field_types import FIRST_TYPES, TEXTS, FieldTypes, value_of
from chaos.lifecycle.nodes import wait_until
from chaos.lifecycle.state import Change, File, context_of, erasable, forbid_erasing, has_content
from chaos.lifecycle.world import (
    CAN_VERIFY_WRITES,
    FILE_NAMES,
    IS_0_3_OR_LATER,
    KEEP_DAYS,
    KEYS,
    LEDGER,
    OPEN_TABLE,
    OWNERS,
    REFERENCED_TABLE,
    WRITE_ONCE_TABLE,
    Copy,
    Impossible,
    Proof,
    World,
)
from chaos.model.declared import FIELDS, Declared
from chaos.model.exchange import Wrong
from chaos.model.ledgers import Revision, Table
from stele.client import Committed, Delete, Put, TrustPolicy

_MEDIA_TYPE = "application/pdf"


def definitions(table_name: str, types: FieldTypes) -> list[str]:
    fixed = [*FIELDS, "owner STRING", "note STRING", "paid DECIMAL(38, 2)", "CHECK (paid <= amount)"]
    if table_name == REFERENCED_TABLE:
        fixed.append("login STRING PRIMARY KEY")
    return fixed + [f"{name} {kind}" for name, kind in types.items()]


def create_table(world: World, name: str) -> None:
    ledger, declared = world.live.ledger, Declared(has_fields=True, write_once=name == WRITE_ONCE_TABLE)
    world.say(f"create table {name}")
    created = ledger.create_table(name, definitions(name, FIRST_TYPES), write_once=declared.write_once)
    table = Table(name, created.created_seq, declared=declared)
    world.live.state.ledger.tables.append(table)
    world.live.state.types[table.id] = FIRST_TYPES
    create_indexes(world, name, is_provable=True)


def add_reference(world: World) -> None:
    if IS_0_3_OR_LATER:
        world.live.ledger.query(f"ALTER TABLE {OPEN_TABLE} ADD account STRING REFERENCES {REFERENCED_TABLE}")


def create_indexes(world: World, name: str, *, is_provable: bool) -> None:
    """Creates the indexes that the table lacks; the provable one only if `is_provable`."""
    ledger = world.live.ledger
    if is_provable:
        ledger.create_index(name, "by_owner", ["owner"], provable=True, sum="amount")
    ledger.create_index(name, "by_note", ["note"])
    ledger.create_index(name, "by_rate", ["rate"])
    wait_until(lambda: all(each.state == "ready" for each in ledger.indexes(name)), "indexes are built")


def drop(world: World) -> None:
    table, ledger = world.active_table(), world.live.ledger
    if table.name in (OPEN_TABLE, REFERENCED_TABLE):
        raise Impossible
    world.say(f"drop {table.id}")
    if world.attempt(
        "a drop", {"held"} if table.rules.holds else set(), lambda: ledger.drop_table(table.name)
    ):
        table.dropped = ledger.info().size - 1


def undrop_or_replace(world: World) -> None:
    model = world.live.state.ledger
    table = world.pick([each for each in model.tables if each.dropped and model.table(each.name) is each])
    is_reserved = table.declared.write_once or table.rules.holds or table.rules.keep_days
    if not is_reserved and world.chance(0.4):
        create_table(world, table.name)
    elif sum(each.name == table.name for each in model.tables) == 1:
        world.say(f"undrop {table.id}")
        world.live.ledger.query(f"UNDROP TABLE {table.name}")
        table.dropped = None
        create_indexes(world, table.name, is_provable=False)


def document(world: World, table: Table, key: str) -> dict[str, str]:
    amount, types = f"{world.rng.randrange(100)}.50", world.live.state.types[table.id]
    fitting = {name: [each for each in TEXTS[name] if value_of(types.get(name), each)] for name in TEXTS}
    data = {name: world.pick(texts) for name, texts in fitting.items()}
    if table.name == REFERENCED_TABLE:
        data["login"] = key
    if table.name == OPEN_TABLE and (accounts := _accounts(world)) and world.chance(0.6):
        data["account"] = world.pick(accounts)
    return data | {"owner": world.pick(OWNERS), "amount": amount, "note": world.mark("content")}


def _accounts(world: World) -> list[str]:
    """The keys that a reference may name. They include the keys of erased documents."""
    return [key for table, key in world.live.state.documents() if table.name == REFERENCED_TABLE]


def _context(world: World) -> Any:
    return {"why": world.mark("context")} if world.chance(0.7) else None


def _place(world: World) -> tuple[Table, str]:
    """Prefers documents with many revisions, because features meet in long histories."""
    written = [each for tx in world.live.state.transactions.values() for each in tx.revisions]
    busy = [(r.table, r.key) for r in written if not (r.table.dropped or r.table.declared.write_once)]
    return world.pick(busy) if busy and world.chance(0.6) else (world.active_table(), world.pick(KEYS))


def write(world: World) -> None:
    """Puts or deletes one or two documents."""
    changes: dict[tuple[str, str], Change] = {}
    for _ in range(world.pick([1, 1, 2])):
        table, key = _place(world)
        deletes = table.live(key, world.live.state.ledger.last) and world.chance(0.35)
        changes[table.id, key] = table, key, None if deletes else document(world, table, key)
    commit(world, [*changes.values()], _context(world))


def commit(world: World, changes: list[Change], context: Any) -> None:
    world.say(f"write {[(table.id, key, data) for table, key, data in changes]}, context {context}")
    operations = [Put(t.name, key, data) if data else Delete(t.name, key) for t, key, data in changes]
    problems = {each for table, key, data in changes for each in table.forbids({key: data})}
    if any(table.name == REFERENCED_TABLE and data is None for table, _, data in changes):
        problems.add("constraint-violation")
    ledger = world.live.ledger.with_context(context)
    # No random choice, so that a seed takes the same steps with an earlier release.
    options: dict[str, Any] = {"verify": True} if CAN_VERIFY_WRITES and len(world.marks) % 2 else {}
    if done := world.attempt("a write", problems, lambda: ledger.write(operations, **options)):
        world.live.state.write(done.seq, done.tx, world.day, changes, context)
        if options:
            _check_receipts(world, done, changes)


def _check_receipts(world: World, done: Committed, changes: list[Change]) -> None:
    """Each receipt proves its revision as the journal has it, and shows no other content of the block."""
    live, trust = world.live, TrustPolicy.parse(world.live.policy)
    block = live.ledger.block(done.seq, verify=False)["revisions"]
    stored = {(each["leaf"]["table"], each["leaf"]["key"]): each.get("data") for each in block}
    for revision, (table, key, data) in zip(done.revisions, changes, strict=True):
        text = revision.receipt()
        for found in receipts.check(text, trust, key, done.seq, stored[table.id, key]):
            world.violated(found.promise, found.what)
        shown = [each for each in world.marks if each.encode() in text]
        world.expect("a receipt shows only its document", key, shown, [data["note"]] if data else [])
        world.receipts.append(Proof(text, live.policy))


def _new_file(world: World, table: Table, key: str) -> File:
    world.files.append(File(table.id, key, FILE_NAMES[world.chance(0.2)], world.mark("file")))
    return world.files[-1]


def attach(world: World) -> None:
    table, key = _place(world)
    _attach(world, table, _new_file(world, table, key))


def begin_upload(world: World) -> None:
    """Sends all of a file, but does not commit it."""
    table, key, node = world.active_table(), world.pick(KEYS), world.live.node
    if table.declared.forbids({}, is_first=key not in table.documents):
        raise Impossible
    file = _new_file(world, table, key)
    world.say(f"upload {file}")
    path = f"/v1/ledgers/{LEDGER}/tables/{table.name}/documents/{key}/uploads"
    body = {"name": file.name, "media_type": _MEDIA_TYPE, "size_bytes": len(file.content)}
    answer = node.ask("POST", path, json.dumps(body | {"sha256": sha256(file.content).hexdigest()}).encode())
    if answer.problem or (answer := node.ask("PUT", f"{path}/{answer.json['id']}/0", file.content)).problem:
        raise Wrong(answer.shown())
    world.live.state.uploads.append(file)


def finish_upload(world: World) -> None:
    table = world.active_table()
    _attach(
        world, table, world.pick([each for each in world.live.state.uploads if each.table_id == table.id])
    )


def _attach(world: World, table: Table, file: File) -> None:
    ledger, data, context = world.live.ledger, document(world, table, file.key), _context(world)
    world.say(f"attach {file} with {data}, context {context}")
    send = partial(ledger.attach, table.name, file.key, file.content, name=file.name, media_type=_MEDIA_TYPE)
    if done := world.attempt(
        "a file", table.forbids({file.key: data}), lambda: send(data=data, context=context)
    ):
        record(world, done.seq, [(table, file.key, data)], context, file)


def record(
    world: World, seq: int, changes: list[Change], context: Any = None, file: File | None = None
) -> None:
    """Adds a block to the model, if the response does not name its transaction."""
    tx = world.live.ledger.block(seq, verify=False)["header"]["tx"]
    world.live.state.write(seq, tx, world.day, changes, context, file)


def hold(world: World) -> None:
    table, key = world.pick(world.live.state.documents())
    scopes: list[dict[str, Any]] = [{"key": key}, {"key": key}, {"prefix": key[:4]}, {}]
    body = {**world.pick(scopes), "reason": world.mark("hold")}
    world.say(f"hold {table.id} {body}")
    table.rules.holds[world.live.place_hold(table.id, body)] = body


def release(world: World, copy: Copy | None = None) -> None:
    copy = copy or world.live
    table, number = world.pick([(t, each) for t in copy.state.ledger.tables for each in t.rules.holds])
    world.say(f"release {table.rules.holds[number]} in {copy.node.cluster}")
    # An import may have placed the hold again, under another id.
    ids = {each.reason: each.id for each in copy.ledger.retention(table.name, verify=False).holds}
    call = partial(copy.ledger.release_hold, table.name, ids[table.rules.holds[number]["reason"]])
    if world.attempt("a release", set(), call):
        del table.rules.holds[number]


def retain(world: World) -> None:
    table = world.active_table()
    world.say(f"retain {table.id}")
    table.rules.keep_days, table.rules.erase_after_days = KEEP_DAYS, None
    world.live.ledger.set_retention(table.name, keep_days=KEEP_DAYS, erase_after_days=None)


def erase(world: World) -> None:
    """Erases one version or all. Like the other erasures, it does not wait for completion."""
    state = world.live.state
    one = world.pick([each for tx in state.transactions.values() for each in tx.revisions if not each.erased])
    chosen = (
        [one] if world.chance(0.7) else [each for each in one.table.documents[one.key] if not each.erased]
    )
    versions = [each.version for each in chosen]
    world.say(f"erase {one.table.id} {one.key} {versions}")
    call = partial(world.live.ledger.erase, one.table.id, one.key, versions, reason="asked for")
    if world.attempt("an erasure", forbid_erasing(chosen), call):
        state.erase(chosen)


def erase_context(world: World) -> None:
    tx = world.pick(
        [each for each in world.live.state.transactions.values() if context_of(each.revisions[0])]
    )
    world.say(f"erase context {tx.revisions[0].context}")
    call = partial(world.live.ledger.erase, "_stele_contexts", tx.id, "all", reason="asked for")
    if world.attempt("the erasure of a context", tx.forbid_erasing_context(), call):
        tx.erase_context()


def erase_subject(world: World) -> None:
    _erase_subject(world, world.pick(OWNERS), by_key=world.chance(0.3))


def resume_subject(world: World) -> None:
    owner, by_key = world.pick([*world.pending])
    _erase_subject(world, owner, by_key=by_key)


def _erase_subject(world: World, owner: str, *, by_key: bool) -> None:
    ledger, state, earlier = world.live.ledger, world.live.state, world.pending.pop((owner, by_key), None)
    selection: dict[str, Any] = {"prefix": owner} if by_key else {"where": "owner = ?", "parameters": [owner]}
    world.say(f"{'resume' if earlier else 'erase'} subject {selection}")
    preview = partial(ledger.plan_erasure, reason="asked for", resume=earlier, **selection)
    if not (plan := world.attempt("a plan", set(), preview)):
        return
    places = {each.place for each in earlier.documents} if earlier else set()
    going: list[Revision] = []
    for table, key in state.documents():
        revisions = table.documents[key]
        owners = [each.data["owner"] for each in revisions if has_content(each)]
        if (table.id, key) in places or (key.startswith(owner) if by_key else owner in owners):
            places.add((table.id, key))
            going += erasable(revisions)
    for each in going:
        is_current = has_content(each) and each is each.table.documents[each.key][-1]
        if is_current and not by_key and each.data["owner"] != owner and each.key not in str(plan.warnings):
            world.violated("a preview warns of another subject's document", f"{each.table.id} {each.key}")
    planned = [each for each in plan.documents if not each.table.startswith("_stele_")]
    shown = {
        (*each.place, n) for each in planned for low, high in each.versions for n in range(low, high + 1)
    }
    world.expect("a preview shows what goes", owner, shown, {(r.table.id, r.key, r.version) for r in going})
    result = ledger.erase_subject(plan, wait_s=None)
    state.erase(going)
    for tx in state.transactions.values():
        if any(each.erased and (each.table.id, each.key) in places for each in tx.revisions):
            tx.end_context()  # An earlier erasure may have had to keep it.
    state.end_uploads(
        each for each in state.uploads if (each.key.startswith(owner) if by_key else each[:2] in places)
    )
    world.lists.append(Proof(result.proof, world.live.policy))
    if result.kept:
        world.pending[owner, by_key] = plan


STEPS: dict[Callable[[World], None], float] = {
    write: 22,
    attach: 14,
    begin_upload: 5,
    finish_upload: 6,
    hold: 5,
    release: 7,
    retain: 0.7,
    erase: 10,
    erase_context: 3,
    erase_subject: 3,
    resume_subject: 4,
    drop: 3,
    undrop_or_replace: 8,
}
"""Each step with its weight."""
