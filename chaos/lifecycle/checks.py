"""What must be true of a copy of the ledger, whatever steps have led to it."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Callable, Iterable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from chaos.checkers.traces import search_bytes, search_files
from chaos.lifecycle import steps
from chaos.lifecycle.alterations import past_types, revision_types
from chaos.lifecycle.migrating import migrations
from chaos.lifecycle.nodes import wait_until
from chaos.lifecycle.state import context_of, has_content
from chaos.lifecycle.world import FILE_NAMES, KEYS, LEDGER, OPEN_TABLE, OWNERS, Copy, Proof, World
from chaos.model.exchange import Wrong
from chaos.model.ledgers import Revision, Table
from stele.client import Gone, NotFound, Put, SteleError, TrustPolicy, Unchanged, VersionIs
from stele.journal import verify_journal
from stele.verify import VerificationError, verify_receipt

Check = Callable[[World, Copy], None]

_CAN_COSIGN = find_spec("stele.verify.answer") is not None
"""The checks also run with the client and nodes of earlier releases."""

_CAUSE = re.compile("recovery|rotation|policy of its time")


def run(world: World, copy: Copy, checks: Iterable[Check]) -> None:
    for check in checks:
        try:
            check(world, copy)
        except (SteleError, VerificationError, Wrong) as error:
            world.violated(f"the check {check.__name__} gets its answers", repr(error))


def _active(copy: Copy) -> list[Table]:
    return [each for each in copy.state.ledger.tables if each.dropped is None]


def the_past(world: World, copy: Copy) -> None:
    """An answer as of a block changes only by an erasure, and then says so."""
    then = copy.state_at(world.rng.randrange(len(copy.past))).ledger
    pairs = zip(copy.state.ledger.tables, then.tables, strict=False)
    _compare_paths(world, copy, world.pick([now for now, former in pairs if not former.dropped]), then.last)


def access_paths(world: World, copy: Copy) -> None:
    """A scan, the keys, an index and a proof give the same answer."""
    _compare_paths(world, copy, world.pick(_active(copy)), None)


def _compare_paths(world: World, copy: Copy, table: Table, seq: int | None) -> None:
    owner, kind = world.pick(OWNERS), "the past does not change" if seq else "the access path does not matter"
    shown = [each for key in table.documents if (each := table.live(key, seq or copy.state.ledger.last))]
    wanted = sorted(
        (r.key, r.data["note"], r.data["amount"]) for r in shown if not r.erased and r.data["owner"] == owner
    )
    counted = copy.ledger.query(f"SELECT VALUE COUNT(*) FROM {table.name}", as_of_seq=seq)  # noqa: S608
    world.expect(
        kind, f"the count of {table.id} as of {seq or 'now'}", [*counted], [sum(not r.erased for r in shown)]
    )
    unindexed = "UPPER(owner) = UPPER(?)"
    paths: dict[str, tuple[str, dict[str, Any]]] = {
        "a scan": (unindexed, {}),
        "an index": (f"note > 'a' AND {unindexed}", {}),
        "a provable index": ("owner = ?", {}),
        "proved keys": (f"id IN {KEYS} AND {unindexed}", {"verify": True}),
        "a proof": ("owner = ?", {"verify": True, "complete": seq is None}),
    }
    if _CAN_COSIGN:
        paths["cosigners"] = ("owner = ?", {"cosigned": True})
    for path, (condition, options) in paths.items():
        statement = f"SELECT id, note, amount FROM {table.name} BY id WHERE {condition}"  # noqa: S608
        rows = copy.ledger.query(statement, owner, as_of_seq=seq, **options)
        where = f"{owner} in {table.id} as of {seq or 'now'} by {path}"
        found = sorted((each["id"], each["note"], str(each["amount"])) for each in rows)
        world.expect(kind, where, (found, rows.warnings), (wanted, ()))
        world.expect(
            "an answer reports erased documents", where, rows.erased or 0, sum(bool(r.erased) for r in shown)
        )


def records(world: World, copy: Copy) -> None:
    """Each document has exactly the contents, contexts and files that were not erased."""
    for table, key in copy.state.documents():
        if copy.state.ledger.table(table.name) is not table:
            continue  # Its name is another table's now; `erased_content` covers it.
        where, revisions, verify = f"{table.id} {key}", table.documents[key], world.chance(0.5)
        found = [*copy.ledger.history(table.name, key, verify=verify)][::-1]
        notes = [each.data["note"] if has_content(each) else None for each in revisions]
        world.expect("a record keeps its contents", where, [r.data and r.data["note"] for r in found], notes)
        world.expect(
            "a record keeps its contexts", where, [r.context for r in found], [*map(context_of, revisions)]
        )
        files = copy.state.files(table, key)
        for name in FILE_NAMES:
            content = _download(copy, table, key, name, verify=verify)
            if name not in files:
                # Gone is right, too: the name of an erased file is unknown.
                if isinstance(content, bytes):
                    world.violated("a document has only its own files", f"{where}: {content!r}")
            elif file := files[name]:
                world.expect("a record keeps its files", f"{where} {name}", content, file.content)
            elif isinstance(content, bytes):
                world.violated("nothing older replaces an erased file", f"{where}: {content!r}")
            else:
                world.expect("an erased file is reported as gone", f"{where} {name}", content, Gone)


def rules(world: World, copy: Copy) -> None:
    """Each table has its retention and holds."""
    for table in copy.state.ledger.tables:
        found = copy.ledger.retention(table.id, verify=False)
        holds = {(each.reason, each.key, each.prefix) for each in found.holds}
        wanted = {
            (each["reason"], each.get("key"), each.get("prefix")) for each in table.rules.holds.values()
        }
        retention = {"keep_days": found.keep_days, "erase_after_days": found.erase_after_days}
        world.expect(
            "a table keeps its rules", table.id, (retention, holds), (table.rules.described(), wanted)
        )


def _download(copy: Copy, table: Table, key: str, name: str, *, verify: bool) -> bytes | type[NotFound]:
    content = io.BytesIO()
    try:
        copy.ledger.download(table.name, key, name, content, verify=verify)
    except NotFound as error:
        return type(error)
    return content.getvalue()


def erased_content(world: World, copy: Copy) -> None:
    """No row and no file has an erased mark. All other marks are the control values."""
    name = "the live ledger" if copy is world.live else "a moved source"
    try:
        wait_for_erasures(copy)
    except Wrong as error:
        world.violated(f"erasures complete in {name}", str(error))
    rows = json.dumps([*copy.ledger.blocks(verify=False)]).encode()
    _compare_marks(world, copy, _marks_in(world, rows), f"the rows of {name}")
    search_folder(world, copy, copy.node.folder, name)


def wait_for_erasures(copy: Copy) -> None:
    """Raises Wrong if an erasure does not complete."""

    def is_complete(seq: int) -> bool:
        return copy.ledger.erasure(seq, verify=False).complete

    for block in [*copy.ledger.blocks(copy.cleared_size, verify=False)]:
        seq = block["header"]["seq"]
        copy.cleared_size = seq + 1
        if block["header"]["kind"] == "erasure":
            wait_until(partial(is_complete, seq), f"erasure {seq} is complete")


def search_folder(world: World, copy: Copy, folder: Path, name: str) -> None:
    found = search_files(folder, [each.encode() for each in world.marks])
    _compare_marks(world, copy, {each.decode() for each in found}, f"the files of {name}")


def search_backups(world: World, copy: Copy, folder: Path) -> None:
    """Encrypted backups show no content, and with the key they show what plain ones do."""
    if world.age_key is None:
        search_folder(world, copy, folder, "a pruned backup")
        return
    if readable := search_files(folder, [each.encode() for each in world.marks]):
        world.violated("an encrypted backup shows no content", f"found {sorted(readable)}")
    with TemporaryDirectory(dir=world.folder) as plain:
        world.age_key.decrypt_folder(folder, Path(plain))
        search_folder(world, copy, Path(plain), "a pruned backup")


def _compare_marks(world: World, copy: Copy, found: set[str], place: str) -> None:
    if left := copy.state.marks(erased=True) & found:
        world.violated(f"erased content is not in {place}", f"found {sorted(left)}")
    if lost := copy.state.marks(erased=False) - found:
        world.violated(f"other content is in {place}", f"missed {sorted(lost)}")


def _marks_in(world: World, data: bytes) -> set[str]:
    return {each.decode() for each in search_bytes(data, [each.encode() for each in world.marks])}


def _marks_of(copy: Copy, revisions: Iterable[Revision]) -> set[str]:
    return {
        mark for each in revisions for mark, is_erased in copy.state.marks_of(each).items() if not is_erased
    }


def stream(world: World, copy: Copy) -> None:
    """A reader who follows one table, and obeys its erasures, has exactly its contents and contexts."""
    table, consumer = copy.state.ledger.tables[0], world.consumer
    # The consumer stops at this write.
    steps.commit(world, [(table, KEYS[-1], steps.document(world, table, KEYS[-1]))], None)
    for change in copy.restricted("reader").changes(table.name, from_seq=0, after=consumer.position):
        consumer.take(change)
        if change.seq >= copy.state.ledger.last:
            break
    wanted = _marks_of(copy, (each for revisions in table.documents.values() for each in revisions))
    wanted -= {each.mark for each in world.files}
    world.expect(
        "a stream leaves only what may be read", table.id, {*consumer.marks.values()} - wanted, set()
    )
    world.expect("a stream misses nothing", table.id, wanted - {*consumer.marks.values()}, set())


def receipts(world: World, copy: Copy) -> None:
    """A receipt shows nothing but its own document."""
    for table in _active(copy):
        key = world.pick(KEYS)
        revisions = table.documents.get(key, [])
        kinds: list[dict[str, Any]] = [{}, {"history": True}, {"version": 0}, {"data": False}]
        ledger = copy.restricted("reader") if table.name == OPEN_TABLE else copy.ledger
        text = ledger.receipt(table.name, key, **(world.pick(kinds) if revisions else {}))
        verify_receipt(text, TrustPolicy.parse(copy.policy).offline())
        others = _marks_in(world, text) - _marks_of(copy, revisions)
        others |= _other_keys_in(text, key, revisions)
        world.expect("a receipt shows only its document", f"{table.id} {key}", others, set())
        world.receipts.append(Proof(text, copy.policy))


def _other_keys_in(text: bytes, key: str, revisions: Iterable[Revision]) -> set[str]:
    """The keys in a receipt, except the document's own key and the keys that its revisions reference."""
    own = {key, *(each.data.get("account") for each in revisions if has_content(each))}
    return {each for each in KEYS if each not in own and each.encode() in text}


def cosigned_receipts(world: World, copy: Copy) -> None:
    """The receipt of a cosigned answer shows nothing but its rows."""
    if not _CAN_COSIGN:
        return
    table, key = _active(copy)[0], KEYS[0]
    statement = f"SELECT VALUE t FROM {table.name} AS t BY id WHERE UPPER(id) = UPPER(?)"  # noqa: S608
    ledger = copy.restricted("reader") if table.name == OPEN_TABLE else copy.ledger
    text = ledger.query_receipt(statement, key, cosigned=True)
    others = _marks_in(world, text) - _marks_of(copy, table.documents.get(key, [])[-1:])
    others |= _other_keys_in(text, key, table.documents.get(key, [])[-1:])
    world.expect("a cosigned answer shows only its rows", f"{table.id} {key}", others, set())


def roles(world: World, copy: Copy) -> None:
    """Without the right to read, a request gets the same error for a document as for an unused key."""
    reader, writer = copy.restricted("reader"), copy.restricted("writer")
    hidden = world.pick(copy.state.ledger.tables[1:]).name
    # The writes would fail in any case, so the model stays right.
    write = partial(writer.write, [Put(OPEN_TABLE, "new", {"amount": 1})], read_seq=1)
    never = VersionIs(OPEN_TABLE, "new", 1_000)
    upsert = f"INSERT INTO {OPEN_TABLE} VALUE {{'paid': 1000}} AT ? ON CONFLICT DO UPDATE EXCLUDED"
    by_key = f"SELECT * FROM {hidden} BY id WHERE id = ?"  # noqa: S608
    requests: dict[str, Callable[[str], object]] = {
        "a read": lambda key: reader.get(hidden, key),
        "a history": lambda key: [*reader.history(hidden, key)],
        "a list of files": lambda key: reader.attachments(hidden, key),
        "a list of holds": lambda _: reader.retention(hidden),
        "a scan of contexts": lambda _: [*reader.scan("_stele_contexts")],
        "a scan of chunks": lambda _: [*reader.scan("_stele_attachments")],
        "an update": lambda key: writer.update(OPEN_TABLE, key, set={"paid": 1_000}),
        "an upsert": lambda key: writer.query(upsert, key),
        "a condition on a prefix": lambda key: write(conditions=[Unchanged(OPEN_TABLE, prefix=key), never]),
    }
    if _CAN_COSIGN:
        requests["a cosigned query"] = lambda key: reader.query(by_key, key, cosigned=True)
    for name, request in requests.items():
        errors = {key: _error_of(partial(request, key)) for key in (KEYS[-1], "unused")}
        if not all(errors.values()) or len({repr(each).replace(key, "") for key, each in errors.items()}) > 1:
            world.violated(f"{name} discloses nothing", f"the errors are {errors}")


def _error_of(call: Callable[[], object]) -> Exception | None:
    try:
        call()
    except (SteleError, VerificationError) as error:
        return error
    return None


def proofs(world: World, copy: Copy) -> None:
    """Under an earlier or later policy of its cluster, a genuine proof passes, or the error names a cause."""
    policy, calls = TrustPolicy.parse(copy.policy).offline(), list[tuple[str, Callable[[], object]]]()
    for former in dict.fromkeys(each for each in copy.policies if each != copy.policy):
        calls.append(("read", partial(copy.node.client(former).ledger(LEDGER).get, OPEN_TABLE, KEYS[-1])))
        for text in [each.text for each in world.receipts if each.policy == former][-1:]:
            calls.append(("receipt", partial(verify_receipt, text, policy)))
        for text in [each.text for each in world.lists if each.policy == former][-1:]:
            calls.append(("list", partial(copy.ledger.plan_repeat, [text], trust=policy)))
    for name, call in calls:
        if (error := _error_of(call)) and not _CAUSE.search(str(error)):
            world.violated(f"a genuine {name} fails only with its likely cause", repr(error))


def acts(world: World, copy: Copy) -> None:
    """`stele changes --all` has every step of a principal. A restricted reader learns nothing new."""
    if not hasattr(copy.ledger, "acts"):
        return
    from stele.client.queries.changes import ChangeFilter  # Early releases lack it.

    taken = {each["header"]["seq"] for each in copy.ledger.blocks(verify=False) if _is_step(each)}
    shown = json.loads(copy.node.stele("changes", LEDGER, "--all", "-o", "json"))
    world.expect("every step is listed", "blocks", taken - {each["block"] for each in shown}, set())
    allowed = {(OPEN_TABLE, "file", True, None), (OPEN_TABLE, "erasure", False, None)}
    found = copy.restricted("reader").acts(ChangeFilter()).acts
    seen = {(each.table_name, each.operation, bool(each.principal), each.reason) for each in found}
    world.expect("acts disclose nothing", "a reader", seen - allowed, set())
    world.expect("acts disclose nothing", "a writer", copy.restricted("writer").acts(ChangeFilter()).acts, [])


def _is_step(block: dict[str, Any]) -> bool:
    """Whether a principal wrote a block, other than to prepare a write or an upload."""
    leaves = [each["leaf"] for each in block["revisions"]]
    is_own = [each["table"].startswith("_stele") or each["key"].startswith("_") for each in leaves]
    return block["info"]["by"] != "stele" and (block["header"]["kind"] == "erasure" or not all(is_own))


def journal(_: World, copy: Copy) -> None:
    """The whole journal verifies."""
    verify_journal(copy.ledger)


CHECKS: tuple[Check, ...] = (
    the_past,
    past_types,
    revision_types,
    migrations,
    access_paths,
    records,
    rules,
    erased_content,
    stream,
    receipts,
    cosigned_receipts,
    proofs,
)
"""After each round."""

FINAL_CHECKS: tuple[Check, ...] = (roles, acts, journal)
