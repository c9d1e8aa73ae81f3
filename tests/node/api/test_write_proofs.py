"""A write with `proof=true` is answered with proofs that convince someone who trusts only the log's key."""

from hashlib import sha256

import pytest

from stele.format.canonical import canonicalize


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
