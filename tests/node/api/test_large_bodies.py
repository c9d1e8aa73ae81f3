"""Large JSON bodies: others are served while one is read, and it is read as a small one is."""

from __future__ import annotations

import json
import os
import signal

import pytest

from node.api.edge import canonicalizer
from node.api.edge.canonicalizer import CANONICAL_MEDIUM_SIZE_BYTES_MAX
from node.limits import CANONICAL_AT_ONCE_SIZE_BYTES_MAX
from stele.format.canonical import canonicalize
from tests.node.served import Answer, ServedNode
from tests.procfs import children_running

pytestmark = [pytest.mark.system, pytest.mark.real_starts]


def text_of(value: str, size_bytes: int) -> str:
    return f'{{"a":[{",".join([value] * (size_bytes // (len(value) + 1)))}]}}'


def put_of(key: str, text: str) -> str:
    return f'{{"op":"put","table":"cars","key":"{key}","data":{text}}}'


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        pytest.param("transaction", "[]", marks=pytest.mark.extended),
        ("transaction", "5e-324"),
        pytest.param("transaction", "6.62607015e-34", marks=pytest.mark.extended),
        pytest.param("transaction", "[47.37174,8.54226]", marks=pytest.mark.extended),
        pytest.param("transaction", '"\\u0001"', marks=pytest.mark.extended),
        pytest.param("document", "5e-324", marks=pytest.mark.extended),
        ("bulk", "5e-324"),
    ],
)
def test_others_are_served_while_a_large_body_is_read(
    node: ServedNode, ledger: str, kind: str, value: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = text_of(value, 900_000)
    path = f"/v1/ledgers/{ledger}"
    document = f"{path}/tables/cars/documents/a"
    operations = ",".join(put_of(key, text) for key in "abcd")
    method, path, body = {
        "transaction": ("POST", f"{path}/transactions", f'{{"operations":[{operations}]}}'),
        "document": ("PUT", document, text),
        "bulk": ("POST", f"{path}/bulk", put_of("a", text)),
    }[kind]
    ask, statuses = canonicalizer.ask, set()

    def ask_after_another_request(*arguments, **options):
        statuses.add(node.ask("GET", "/livez").status)
        return ask(*arguments, **options)

    monkeypatch.setattr(canonicalizer, "ask", ask_after_another_request)
    assert node.ask(method, path, body.encode()).status in (200, 201)
    assert canonicalize(json.loads(text)) in node.ask("GET", document).body
    assert statuses == {200}


SIZES = [100, CANONICAL_AT_ONCE_SIZE_BYTES_MAX + 100, CANONICAL_MEDIUM_SIZE_BYTES_MAX + 100]


def refusal(answer: Answer) -> tuple[int, str, object]:
    return answer.status, answer.slug, answer.json.get("field")


@pytest.mark.parametrize("size_bytes", SIZES)
def test_large_and_small_bodies_are_refused_alike(node: ServedNode, unwritten: str, size_bytes: int) -> None:
    filler = text_of("1", size_bytes)[1:-1]
    document = f"/v1/ledgers/{unwritten}/tables/cars/documents/a"
    transactions = f"/v1/ledgers/{unwritten}/transactions"
    for text, expected in {
        f"[{{{filler}}}]": (400, "not-an-object", None),
        f'{{{filler},"b":1,"b":2}}': (400, "duplicate-member", "/b"),
        f'{{{filler},"b":9007199254740993}}': (400, "invalid-number", "/b"),
        f"{{{filler}": (400, "invalid-json", None),
    }.items():
        assert refusal(node.ask("PUT", document, text.encode())) == expected
    for operation, field in {
        f'{{"op":"put","table":"cars","key":"a","data":[{{{filler}}}]}}': "operations[0].data",
        f'{{"op":"put","table":"cars","key":7,"data":{{{filler}}}}}': "operations[0].key",
        f'{{"op":"delete","table":"cars","key":"a","data":{{{filler}}}}}': "operations[0].data",
        f"[{{{filler}}}]": "operations[0]",
    }.items():
        answer = node.ask("POST", transactions, f'{{"operations":[{operation}]}}'.encode())
        assert refusal(answer) == (422, "invalid-field", field)


def test_an_ended_process_is_replaced(node: ServedNode, ledger: str) -> None:
    path = f"/v1/ledgers/{ledger}/tables/cars/documents/a"
    text = text_of("1", CANONICAL_MEDIUM_SIZE_BYTES_MAX - 100).encode()
    assert node.ask("PUT", path, text).status == 201
    readers = children_running("canonical_process")
    assert readers
    for reader in readers:
        os.kill(reader, signal.SIGKILL)
    assert node.ask("PUT", path, text).status == 200
