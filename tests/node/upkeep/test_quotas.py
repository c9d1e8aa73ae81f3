"""The leader counts blocks and changes of tables against a ledger's quota."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from node.ledger.committer import Overloaded
from node.upkeep import quotas
from storage.commands import Operation, Transact
from storage.outcomes import Committed
from tests.node.served import ServedNode


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node")).start()
    yield served
    served.stop()


def size_bytes(node: ServedNode, base: str) -> int:
    usage = node.ask("GET", f"{base}/usage").json
    return int(usage["content_size_bytes"] + usage["blocks_size_bytes"])


def limit(node: ServedNode, base: str, quota_size_bytes: int) -> None:
    assert node.ask("PUT", base, {"quota_size_bytes": quota_size_bytes}).status == 200


def test_the_text_of_statements_counts(node: ServedNode) -> None:
    base = f"/v1/ledgers/{node.ledger('texts')}"
    limit(node, base, 10_000)
    body = {"statement": "INSERT INTO cars SELECT VALUE {} FROM [1] AS alias".replace("alias", "a" * 100)}
    answers = [node.ask("POST", f"{base}/query", body) for _ in range(60)]
    assert answers[0].status == 200
    assert answers[-1].slug == "quota-exceeded"
    assert size_bytes(node, base) < 11_000


def test_releases_end_at_the_margin_and_holds_deletes_and_erasures_never(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quotas, "QUOTA_MARGIN_SIZE_BYTES_MIN", 10_000)
    base = f"/v1/ledgers/{node.ledger('holds')}"
    cars = f"{base}/tables/cars"
    assert node.ask("PUT", f"{cars}/documents/a", {}).status == 201
    limit(node, base, 1)
    releases = []
    for _ in range(20):
        hold = node.ask("POST", f"{cars}/holds", {"key": "b", "reason": "r" * 1000})
        assert hold.status == 201
        releases.append(node.ask("POST", f"{cars}/holds/{hold.json['id']}/release"))
    assert releases[0].status == 200
    assert releases[-1].slug == "quota-exceeded"
    assert node.ask("PUT", f"{base}/tables/more").slug == "quota-exceeded"
    assert node.ask("POST", f"{base}/query", {"statement": "DELETE FROM cars"}).slug == "quota-exceeded"
    assert node.ask("DELETE", f"{cars}/documents/a").status == 200
    erasure = {"table": "cars", "key": "a", "versions": [0], "reason": "asked for"}
    assert node.ask("POST", f"{base}/erasures", erasure).status == 202


def test_a_full_ledger_repeats_its_answers(node: ServedNode) -> None:
    base = f"/v1/ledgers/{node.ledger('repeats')}"
    put = "PUT", f"{base}/tables/cars/documents/a", b"{}", {"Idempotency-Key": "put"}
    bulk, line, key = f"{base}/bulk?table=cars", b'{"data":{}}\n', {"Idempotency-Key": "load"}
    first = node.ask(*put)
    node.ask("POST", bulk, line * 2, key)
    limit(node, base, size_bytes(node, base))
    assert node.ask(*put).json == first.json
    assert b'"done":true,"accepted":2' in node.ask("POST", bulk, line * 2, key).body
    assert b"quota-exceeded" in node.ask("POST", bulk, line * 3, key).body


def test_a_write_is_not_refused_for_good_while_its_first_attempt_may_commit(node: ServedNode) -> None:
    base = f"/v1/ledgers/{node.ledger('races')}"
    limit(node, base, size_bytes(node, base) + 100)

    def write(number: int, payload: bytes) -> Transact:
        put = Operation("put", "cars", "a", payload, bytes(32))
        return Transact("races", bytes([number]) * 16, 0, "tester", (put,), idempotency_key="once")

    async def race() -> None:
        committer = node.node.services.committer
        first = committer.submit(write(1, b"{}"))
        with pytest.raises(Overloaded, match="may still commit"):
            committer.submit(write(2, b'{"a":"%b"}' % (b"a" * 200)))
        assert isinstance(await first, Committed)

    node.run(race())
