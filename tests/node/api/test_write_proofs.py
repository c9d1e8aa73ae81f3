"""A write with `proof=true` is answered with proofs that convince someone who trusts only the log's key."""

import json
import threading
from hashlib import sha256

import pytest

from node import limits
from node.trust import signing
from stele.format.canonical import canonicalize
from storage.journal.blocks import Journal
from storage.limits import RECENT_BLOCKS
from tests.node.guarded import Guarded


class Asker:
    def __init__(self, node, ledger):
        self.node, self.ledger = node, ledger

    def __call__(self, method, path, body=None, headers=None):
        answer = self.node.ask(method, f"/v1/ledgers/{self.ledger}{path}", body, headers)
        assert answer.status < 300, answer.body
        return answer.json

    def as_read(self, key, version, table="cars"):
        """The proof that a read of this version gets."""
        path = f"/v1/ledgers/{self.ledger}/tables/{table}/documents/{key}?proof=true&version={version}"
        return self.node.ask("GET", path).json["proof"]

    @property
    def entries(self):
        return self.node.node.services.store.machine.applied_index


@pytest.fixture
def ask(node, ledger):
    return Asker(node, ledger)


def put(key, **data):
    return {"op": "put", "table": "cars", "key": key, "data": data}


def size_of(proof):
    return int(proof["checkpoint"].split("\n")[1])


def claim(proof):
    """A proof without its signatures, to which cosignatures are added later."""
    return proof | {"checkpoint": proof["checkpoint"].partition("\n\n")[0]}


def in_session(ask, query, *puts):
    session = ask("POST", "/sessions", {})["session"]
    body = {"puts": [{name: each[name] for name in ("table", "key", "data")} for each in puts]}
    return ask("POST", f"/sessions/{session}/commit?{query}", body)


WRITES = {
    "put": lambda ask, query: ask("PUT", f"/tables/cars/documents/a?{query}", {"n": 1}),
    "add": lambda ask, query: ask("POST", f"/tables/cars/documents?{query}", {"n": 1}),
    "delete": lambda ask, query: ask("DELETE", f"/tables/cars/documents/a?{query}"),
    "update": lambda ask, query: ask("PATCH", f"/tables/cars/documents/a?{query}", {"add": {"n": 1}}),
    "transaction": lambda ask, query: ask(
        "POST", f"/transactions?{query}", {"operations": [put("a", n=1), put("b"), put("a", n=2)]}
    ),
    "session": lambda ask, query: in_session(ask, query, put("a", n=1), put("b")),
}


@pytest.mark.parametrize("kind", WRITES)
def test_a_write_gets_the_proofs_of_its_versions_from_one_entry(ask, kind):
    since = size_of(ask("PUT", "/tables/cars/documents/a?proof=true", {"n": 0})["proof"])
    entries = ask.entries
    written = WRITES[kind](ask, f"proof=true&since={since}")
    assert ask.entries == entries + 1
    for each in written.get("revisions", [written]):
        assert claim(each["proof"]) == claim(ask.as_read(each["key"], each["version"]))
        header = each["proof"]["document"]["revision"]["place"]["header"]
        assert header["info"] == sha256(canonicalize(written["info"])).hexdigest()
        assert ("data" in each) == (kind == "update")
    assert written["extends"] == ask("GET", f"/proofs/consistency?from={since}&to={since + 2}")


@pytest.mark.parametrize("kind", WRITES)
def test_a_plain_write_makes_no_seal(ask, kind):
    ask("PUT", "/tables/cars/documents/a", {"n": 0})
    written = WRITES[kind](ask, "since=1")
    assert ask.node.size(ask.ledger) == written["seq"] + 1
    assert not {"proof", "info", "extends"} & {*written, *written.get("revisions", [written])[0]}


def test_an_update_shows_the_content_that_it_changed(ask):
    ask("PUT", "/tables/cars/documents/a", {"n": 4})
    written = WRITES["update"](ask, "proof=true")
    assert written["data"] == {"n": 5}
    assert written["previous"]["checkpoint"] == written["proof"]["checkpoint"]
    assert written["previous"]["document"]["revision"].pop("data") == {"n": 4}
    assert claim(written["previous"]) == claim(ask.as_read("a", 0))


def test_a_document_that_its_table_has_changed_is_shown(ask):
    ask("POST", "/query", {"statement": "CREATE TABLE fees (amount DECIMAL(5,2))"})
    path, stored = "/tables/fees/documents/a?proof=true", {"amount": "1.50"}
    assert "data" not in ask("PUT", path, stored)
    alone = ask("PUT", path, {"amount": 1.5})
    (inside,) = in_session(ask, "proof=true", put("a", amount=1.5) | {"table": "fees"})["revisions"]
    for each in (alone, inside):
        assert (each["data"], each["types"]) == (stored, {"amount": "decimal"})


def test_a_repeat_proves_the_first_revision_after_an_overwrite(ask):
    path, key = "/tables/cars/documents/a", {"Idempotency-Key": "once"}
    first = ask("PUT", path, {"n": 0}, key)
    ask("PUT", path, {"n": 1})
    again = ask("PUT", f"{path}?proof=true&since=1", {"n": 0}, key)
    assert first.items() < again.items()
    assert again["info"]["idempotency_key"] == "once"
    assert claim(again["proof"]) == claim(ask.as_read("a", 0))


def test_a_repeated_update_proves_an_erasure_and_shows_nothing_that_is_erased(ask):
    path, key = "/tables/cars/documents/a", {"Idempotency-Key": "once"}
    ask("PUT", path, {"n": 0, "name": "secret"})
    ask("PATCH", f"{path}?proof=true", {"add": {"n": 1}}, key)
    ask("POST", "/erasures", {"table": "cars", "key": "a", "versions": [0], "reason": "asked"})
    again = ask("PATCH", f"{path}?proof=true", {"add": {"n": 1}}, key)
    assert claim(again["proof"]) == claim(ask.as_read("a", 1))
    assert again["previous"]["document"]["revision"].keys() == {"leaf", "place", "erasure"}


def test_a_repeat_gets_no_proof_of_another_table_with_the_name(ask):
    first = WRITES["session"](ask, "")
    ask("DELETE", "/tables/cars")
    ask("PUT", "/tables/cars")
    WRITES["session"](ask, "")
    again = ask("POST", f"/sessions/{first['tx']}/commit?proof=true")
    assert again["revisions"] == first["revisions"]


@pytest.mark.parametrize(
    ("limit", "value", "query"),
    [
        ("WRITE_PROOFS_MAX", 2, ""),
        ("WRITE_PROOFS_SIZE_BYTES_MAX", 3_000, ""),
        ("WRITE_PROOFS_TIMEOUT_S", 0.01, "&cosignatures=3"),
        ("WRITE_PROOFS_TIMEOUT_S", 60.0, "&cosigners=0badc0de"),
    ],
)
def test_a_write_that_cannot_be_proved_is_reported_as_committed(ask, monkeypatch, limit, value, query):
    monkeypatch.setattr(limits, limit, value)
    written = WRITES["transaction"](ask, f"proof=true&since=1{query}")
    assert written.keys() == {"tx", "seq", "at", "revisions", "info"}
    assert [each.keys() for each in written["revisions"]] == [{"table", "key", "version"}] * 3
    assert ask("GET", "/tables/cars/documents/a")["data"] == {"n": 2}


def test_an_invalid_quorum_is_refused_before_the_commit(node, unwritten):
    path = f"/v1/ledgers/{unwritten}/tables/cars/documents/a?proof=true&cosigners=2("
    assert node.ask("PUT", path, {}).slug == "invalid-parameter"


def test_a_writer_who_may_not_read_is_refused_before_the_commit(tmp_path):
    with Guarded(tmp_path, {"access_control": True}) as node:
        for path in ("/v1/ledgers/bank", "/v1/ledgers/bank/tables/cars"):
            node.send(node.admin, "PUT", path)
        token, before = node.token("clerk", "writer", ledger="bank"), node.journals()["bank"]

        def blind(method, path, body=None):
            answer = node.send(token, method, f"/v1/ledgers/bank{path}", body)
            return answer.json if answer.status < 300 else answer.slug

        assert {write(blind, "proof=true") for write in WRITES.values()} == {"forbidden"}
        assert node.journals()["bank"] == before
        session = blind("POST", "/sessions", {})["session"]
        commit = f"/sessions/{session}/commit"
        first = blind("POST", commit, {"puts": [{"table": "cars", "key": "a", "data": {}}]})
        assert blind("POST", f"{commit}?proof=true")["revisions"] == first["revisions"]


def test_a_document_that_a_proof_shows_is_in_the_log_of_reads(tmp_path):
    log = tmp_path / "reads.jsonl"
    with Guarded(
        tmp_path, {"access_control": True, "read_log_tables": ("bank/fees",), "read_log_file": log}
    ) as node:
        node.send(node.admin, "PUT", "/v1/ledgers/bank")
        creation = {"statement": "CREATE TABLE fees (amount DECIMAL(5,2))"}
        node.send(node.admin, "POST", "/v1/ledgers/bank/query", creation)
        path = "/v1/ledgers/bank/tables/fees/documents/first-fee?proof=true"
        assert node.send(node.admin, "PUT", path, {"amount": 1.5}).json["data"] == {"amount": "1.50"}
        assert "first-fee" in log.read_text()


def together(ask, queries, outer=""):
    writes = [
        {"method": "PUT", "target": f"/tables/cars/documents/{number}?{query}", "body": "{}"}
        for number, query in enumerate(queries)
    ]
    lines = ask.node.ask("POST", f"/v1/ledgers/{ask.ledger}/writes{outer}", {"writes": writes}).body
    return [
        each["body"] for each in sorted(map(json.loads, lines.splitlines()), key=lambda each: each["index"])
    ]


def test_the_writes_of_a_batch_share_an_entry_a_checkpoint_and_a_consistency_proof(ask, monkeypatch):
    made, consistency, entries = [], Journal.consistency, ask.entries
    monkeypatch.setattr(Journal, "consistency", lambda *given: made.append(given) or consistency(*given))
    written = together(ask, ["proof=true&since=1"] * 16)
    assert (ask.entries - entries, len(made)) == (1, 1)
    assert {(size_of(each["proof"]), each["extends"]["to"]) for each in written} == {(19, 19)}


def test_the_prover_takes_new_blocks_from_memory_until_an_erasure(ask, monkeypatch):
    read, block = [], Journal.block
    monkeypatch.setattr(Journal, "block", lambda journal, seq: read.append(seq) or block(journal, seq))
    written = ask("PUT", "/tables/cars/documents/a?proof=true", {"n": 1})
    assert "proof" in written
    assert not [seq for seq in read if seq >= written["seq"]]
    together(ask, [""] * RECENT_BLOCKS)
    recent = ask.node.node.services.store.machine.ledgers[ask.ledger].recent_blocks
    assert len(recent) <= RECENT_BLOCKS
    kept = ask("PUT", "/tables/cars/documents/a", {"n": 2})["seq"]
    ask("POST", "/erasures", {"table": "cars", "key": "a", "versions": [0], "reason": "asked"})
    assert kept not in recent


def test_a_batch_binds_writes_with_parameters_to_its_ledger(ask):
    (refused,) = together(ask, ["proof=true"], f"?ledger_id={'0' * 32}")
    assert refused["type"].endswith("ledger-replaced")


def test_a_crowded_entry_gets_no_seal_and_its_write_is_proved_later(ask):
    entries = ask.entries
    written = together(ask, ["proof=true", *[""] * 16])
    assert ask.entries == entries + 2
    assert claim(written[0]["proof"]) == claim(ask.as_read("0", 0))


@pytest.mark.parametrize("is_fast", [True, False])
def test_a_checkpoint_is_synced_before_it_is_sent(ask, monkeypatch, is_fast):
    signer, threads = ask.node.node.services.signing, []
    sync, rows = signer._sync, ask.node.node.services.store.checkpoints
    number = ask.node.node.services.store.ledger(ask.ledger).number

    def note_sync():
        if rows.note(number, 4) is not None:
            threads.append(threading.current_thread())
        sync()

    monkeypatch.setattr(signing, "SYNCED_AT_ONCE_S_MAX", 3_600.0 if is_fast else -1.0)
    monkeypatch.setattr(signer, "_sync", note_sync)
    assert size_of(WRITES["put"](ask, "proof=true")["proof"]) == 4
    assert [each is ask.node._thread for each in threads] == [is_fast]


@pytest.mark.parametrize("path", ["a", "a/history"])
def test_a_proved_read_extends_an_earlier_checkpoint(ask, path):
    size = size_of(WRITES["put"](ask, "proof=true")["proof"])
    found = [ask("GET", f"/tables/cars/documents/{path}?proof=true&since={each}") for each in (1, size, 99)]
    expected = ask("GET", f"/proofs/consistency?from=1&to={size}")
    assert [each.get("extends") for each in found] == [expected, None, None]
