"""`changes()` lists what `history()` shows, in the order of the journal."""

# ruff: noqa: S608

import random
from decimal import Decimal

import pytest

from stele.client import BlockingClient, Delete, Invalid, NotProvable, Put, TrustPolicy
from storage.journal.blocks import Journal

NEWEST = "ORDER BY block DESC, ordinal DESC"


@pytest.fixture
def books(node, ledger):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        yield connected.ledger(ledger)


def write_randomly(books, seed):
    """Returns the ids of the tables."""
    chance = random.Random(seed)
    ids = [books.create_table("a", ["m DECIMAL(9, 2)"]).id, books.create_table("changes").id]
    live = set()
    for step in range(24):
        if step == 12:
            books.query("DROP TABLE a")
            ids.append(books.create_table("a").id)
            live = {each for each in live if each[0] != "a"}
        writes = []
        for _ in range(chance.randint(1, 4)):
            name = chance.choice(["a", "changes"]), chance.choice("xyz")
            if name in live and chance.random() < 0.3:
                writes.append(Delete(*name))
                live.remove(name)
            else:
                writes.append(Put(*name, {each: chance.randint(1, 2) for each in chance.sample("mno", 2)}))
                live.add(name)
        books.with_context(chance.choice([None, {"step": step}])).write(writes)
    return ids


def modelled(books, ids):
    """The changes by block, table, key and version."""
    found = {}
    for table in ids:
        previous = {}
        for each in books.query(f"SELECT VALUE h FROM history('{table}') h"):
            meta, old = each["metadata"], previous.get(each["metadata"]["id"])
            exists = "data" in each or each.get("erased") is not None
            new = previous[meta["id"]] = each if exists else None
            before, after = ((side or {}).get("data") for side in (old, new))
            erased = [name for name, side in (("before", old), ("after", new)) if side and "erased" in side]
            names = {*(before or ()), *(after or ())}
            changed = sorted(name for name in names if (before or {}).get(name) != (after or {}).get(name))
            place = each["blockAddress"]["sequenceNo"], table.partition("@")[0], meta["id"], meta["version"]
            found[place] = {
                "tx": meta["txId"],
                "time": meta["txTime"],
                "principal": meta["principal"],
                "context": meta.get("context"),
                "operation": "delete" if new is None else "insert" if old is None else "update",
                "before": before,
                "after": after,
                "changed": None if erased else changed,
                "erased": "both" if len(erased) == 2 else next(iter(erased), None),
            }
    return found


def test_changes_equal_a_model_of_the_histories(books):
    ids = write_randomly(books, 72)
    books.put("changes", "gone", {"secret": 1})
    books.put("changes", "gone", {"secret": 2})
    books.put("changes", "gone", {"other": 3})
    books.erase("changes", "gone", versions=[0, 1], reason="asked")
    model, rows = modelled(books, ids), books.query("SELECT * FROM changes()")

    assert len(rows) == len(model)
    for row in rows:
        wanted = model[row["block"], row["table_name"], row["key"], row["version"]]
        assert repr({name: row[name] for name in wanted}) == repr(wanted)
    assert [each["erased"] for each in rows[-3:]] == ["after", "both", "before"]
    assert rows.erased == 4
    assert books.query("SELECT * FROM changes(0, ?)", rows[-4]["block"]).erased == 0
    assert any(isinstance((each["after"] or {}).get("m"), Decimal) for each in rows)

    low, high = rows[10], rows[40]
    within = [each for each in rows if low["block"] <= each["block"] <= high["block"]]
    for bound in ("block", "time"):
        assert books.query("SELECT * FROM changes(?, ?)", low[bound], high[bound]) == within
    for condition in [
        "table_name = 'a' AND key IN ('x', 'y')",
        f"block > {low['block']}.5 AND ordinal = 1",
        f"block = {low['block']} OR ordinal > 2",
        f"key = 'x' AND block BETWEEN {low['block']} AND {high['block']}",
        "key LIKE 'x%' OR table_name = 'a'",
    ]:
        unaided = books.query(f"SELECT * FROM changes() WHERE CASE WHEN {condition} THEN TRUE END")
        assert books.query(f"SELECT * FROM changes() WHERE {condition}") == unaided, condition
        assert books.query(f"SELECT * FROM changes() WHERE {condition} {NEWEST}") == unaided[::-1] != []
    assert books.query("SELECT * FROM changes(NULL, NULL)") == rows
    assert books.query("SELECT VALUE COUNT(*) FROM changes AS changes") == [len([*books.scan("changes")])]
    with pytest.raises(Invalid, match="earlier"):
        books.query("SELECT * FROM changes(3, 2)")
    with pytest.raises(NotProvable):
        books.query("SELECT * FROM changes()", complete=True)


def test_a_page_reads_only_its_own_changes(books, monkeypatch):
    books.create_table("a")
    for first in (0, 300):
        last = books.write([Put("a", str(each), {}) for each in range(first, first + 300)])
    read, with_previous = [], Journal.with_previous
    monkeypatch.setattr(Journal, "with_previous", lambda *given: read.append(1) or with_previous(*given))

    page = f"SELECT key FROM changes() WHERE (block, ordinal) < ({last.seq}, 2) {NEWEST} LIMIT 4"
    assert [each["key"] for each in books.query(page)] == ["301", "300", "299", "298"]
    assert books.query("SELECT key FROM changes() WHERE table_name = 'cars'") == []
    assert len(read) <= 16
    keys = books.query(f"SELECT VALUE key FROM changes() {NEWEST}")
    assert keys == [str(each) for each in reversed(range(600))]
