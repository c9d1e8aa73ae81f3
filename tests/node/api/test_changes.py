"""`changes()` lists what `history()` shows, in the order of the journal."""

# ruff: noqa: S608

import asyncio
import json
import random
from decimal import Decimal

import pytest

from stele.client import BlockingClient, Client, Conflict, Delete, Invalid, NotProvable, Put, TrustPolicy
from stele.client.queries.postgres import Statement
from storage.journal.blocks import Journal
from tests.commands import stele
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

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


async def in_postgres_dialect(url, ledger, statement):
    async with Client(url) as client:
        return [row[0] async for part in client.ledger(ledger).postgres().run(statement) for row in part.rows]


def test_a_page_reads_only_its_own_changes(node, books, monkeypatch):
    books.create_table("a")
    for first in (0, 300):
        last = books.write([Put("a", str(each), {}) for each in range(first, first + 300)])
    read, with_previous = [], Journal.with_previous
    monkeypatch.setattr(Journal, "with_previous", lambda *given: read.append(1) or with_previous(*given))

    page = f"SELECT key FROM changes() WHERE (block, ordinal) < ({last.seq}, 2) {NEWEST} LIMIT 4"
    assert [each["key"] for each in books.query(page)] == ["301", "300", "299", "298"]
    assert books.query("SELECT key FROM changes() WHERE table_name = 'cars'") == []
    assert len(read) <= 16
    typed = Statement(
        f"SELECT key FROM changes() WHERE (block, ordinal) < ($1, $2) {NEWEST} LIMIT 1", [str(last.seq), "2"]
    )
    assert asyncio.run(in_postgres_dialect(node.url, books.name, typed)) == ["301"]
    assert len(read) <= 32
    keys = books.query(f"SELECT VALUE key FROM changes() {NEWEST}")
    assert keys == [str(each) for each in reversed(range(600))]

    books.query("DROP TABLE a")
    books.create_table("a")
    assert books.query("SELECT VALUE block FROM changes() WHERE table_name = 'a' AND key = '599'") == [
        last.seq
    ]


def test_a_transaction_that_lists_changes_conflicts_with_later_ones(books):
    books.create_table("a")
    transaction = books.begin()
    assert transaction.query("SELECT * FROM changes()") == []
    books.put("a", "k", {})
    transaction.put("cars", "k", {})
    with pytest.raises(Conflict):
        transaction.commit()


async def cosigned_in_postgres_dialect(url, token, policy_file):
    async with Client(url, token=token, trust=TrustPolicy.parse(policy_file.read_text())) as client:
        return await client.ledger("books").postgres().cosigned(Statement("SELECT key, after FROM changes()"))


def test_a_reader_of_one_table_learns_nothing_of_others(tmp_path):
    log = tmp_path / "reads.jsonl"
    settings = {"access_control": True, "allow_erasure": True, "seal_interval_s": 0.05}
    settings |= {"read_log_tables": ("*/open", "*/closed"), "read_log_file": log}
    with Guarded(tmp_path, settings) as node, BlockingClient(node.url, token=node.admin) as client:
        books = client.ledger(client.create_ledger("books").name)
        for name in ("open", "closed"):
            books.create_table(name)
        books.write([Put("closed", "c", {"n": 1}), Put("open", "o", {"n": 2})])
        books.with_context({"why": "secret"}).put("closed", "d", {})
        books.erase("closed", "d", "all", reason="asked")
        assert books.query("SELECT key FROM changes()").erased
        file = tmp_path / "trust.policy"
        stele("policy", "make", "books", "-o", file, STELE_TOKEN=node.admin, STELE_ENDPOINTS=node.url)
        token = node.token("ann", "reader", ledger="books", table="open")
        with BlockingClient(node.url, token=token, trust=TrustPolicy.parse(file.read_text())) as own:
            for cosigned in (False, True):
                rows = own.ledger("books").query("SELECT * FROM changes()", cosigned=cosigned)
                assert [(each["key"], each["ordinal"], each["context"]) for each in rows] == [("o", 0, None)]
                assert not rows.erased
                assert len(rows.warnings) == (0 if cosigned else 1)
                assert "closed" not in str(rows.warnings)
            assert own.ledger("books").query("SELECT * FROM changes() WHERE table_name = 'closed'") == []
        parts = asyncio.run(cosigned_in_postgres_dialect(node.url, token, file))
        assert [[*each] for each in parts.rows] == [["o", '{"n": 2}']]
    lines = [json.loads(each) for each in log.read_text().splitlines()]
    assert {each["table"] for each in lines if each["principal"] == "ann"} == {"open"}
