"""A load whose body breaks off is no success, although none of its lines was refused."""

import pytest

from node import limits
from tests.node.served import ServedNode


def test_a_body_that_stalls_gets_the_status_422(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BULK_IDLE_TIMEOUT_S", 0.2)
    head = f"POST /v1/ledgers/{ledger}/bulk?table=cars HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n"
    answer = node.raw(head.encode() + b'Connection: close\r\n\r\n{"key":"a","data":{}}\n')
    assert b'"done":false,"accepted":1,"refused":0' in answer
    assert answer.startswith(b"HTTP/1.1 422 ")
