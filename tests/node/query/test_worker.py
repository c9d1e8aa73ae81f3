"""The loop of the process that runs queries."""

from __future__ import annotations

import gc
import io
import tracemalloc
from io import BytesIO

import pytest

from node.query.codec import JsonCodec
from node.query.messages import (
    Answer,
    FromProcess,
    Read,
    Refusal,
    StatementRequest,
    decode_answer,
    framed,
)
from node.query.worker import serve
from stele.common.piped_child import receive
from stele.query.syntax.schema import Table
from stele.query.values.model import Value
from stele.rules.declaration import Declaration, Field


def test_an_unexpected_error_ends_only_its_query(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def row(self: JsonCodec, value: Value) -> bytes:
        return b"%d" % (6 // value)

    monkeypatch.setattr(JsonCodec, "row", row)
    asked = [StatementRequest("SELECT VALUE ? FROM <<1>>", [number], []) for number in (0, 2)]
    answers = BytesIO()
    serve(BytesIO(b"".join(map(framed, asked))), answers)
    failed, succeeded = _messages(answers.getvalue())
    assert isinstance(failed, Refusal)
    assert failed.kind == "internal-error"
    assert "ZeroDivisionError" in capsys.readouterr().err
    assert isinstance(succeeded, Answer)
    assert succeeded.lines == b"3\n"


@pytest.mark.system
def test_cached_plans_share_the_tables_of_a_ledger():
    fields = tuple(Field("INT", f"field{number}") for number in range(20))
    tables = [Table.new(f"t{number}", Declaration(fields)) for number in range(100)]

    def kept_bytes(statements):
        requests = b"".join(framed(StatementRequest(f"SELECT {each}", [], tables)) for each in statements)
        tracemalloc.start()
        try:
            serve(BytesIO(requests), BytesIO())
            gc.collect()
            return tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()

    first = kept_bytes([0])
    assert kept_bytes(range(1, 21)) < 4 * first


def test_a_request_that_is_cut_short_ends_the_worker_quietly() -> None:
    whole = framed(StatementRequest("SELECT VALUE 1 FROM <<1>>", [], []))
    for size_bytes in range(len(whole)):
        answers = BytesIO()
        serve(BytesIO(whole + whole[:size_bytes]), answers)
        assert [type(each) for each in _messages(answers.getvalue())] == [Answer]


def _messages(data: bytes) -> list[FromProcess]:
    """All messages but the statistics."""
    found, pipe = [], io.BytesIO(data)
    assert receive(pipe) == b""
    while pipe.tell() < len(data):
        found.append(decode_answer(receive(pipe)))
    return [each for each in found if not isinstance(each, Read)]
