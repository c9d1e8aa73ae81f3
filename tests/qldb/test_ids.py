"""Ids of QLDB as text and as bytes."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.qldb.errors import InvalidId
from stele.qldb.ids import id_bytes, id_text, is_id
from tests.vectors import load


def test_ids_of_the_real_service() -> None:
    block = str(load("qldb-vectors")["whole_block"]).replace('\\"', '"')
    published = set(re.findall('"([0-9A-Za-z]{22})"', block))
    assert len(published) >= 5
    for each in published:
        assert id_text(id_bytes(each)) == each


@given(st.binary(min_size=16, max_size=16))
def test_every_id_comes_back(data: bytes) -> None:
    text = id_text(data)
    assert re.fullmatch("[0-9A-Za-z]{22}", text)
    assert id_bytes(text) == data
    assert is_id(text)


@pytest.mark.parametrize(
    "text", ["", "0" * 21, "LygHa16AHYG" * 2, "0" * 23, "0" * 21 + "-", "z" * 22, "ö" * 22]
)
def test_what_is_no_id(text: str) -> None:
    assert not is_id(text)
    with pytest.raises(InvalidId):
        id_bytes(text)
