"""Rows as data frames: nothing is lost where rows differ."""

from __future__ import annotations

import pytest

from stele.client.frames import FrameLibrary, frame_of

ROWS = [{"make": "Saab", "year": 1998}] * 200 + [{"make": "Volvo", "owners": ["Ada"]}]


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_columns_are_all_fields_with_their_types(library: FrameLibrary) -> None:
    frame = frame_of(ROWS, library)
    assert list(frame.columns) == ["make", "year", "owners"]
    assert str(frame["year"].dtype) == "Int64"
    assert frame["year"].sum() == 200 * 1998
    assert list(frame["owners"])[-1][0] == "Ada"
    assert list(frame_of([1, 2], library)["_1"]) == [1, 2]
    assert len(frame_of([], library)) == 0


@pytest.mark.parametrize(
    "values",
    [
        [10, {"amount": 5}, None],
        [1, True],
        [1, "a"],
        [[1], 2],
        [[1], ["a"]],
        [{"a": 1}, {"a": {"b": 2}}],
        [[{"a": 1}], [1, 2]],
        [1, 2.5, 2**53],
        [None, None],
        [{"a": 1}, {"a": 2}],
    ],
)
@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_values_of_several_types_are_kept(library: FrameLibrary, values: list[object]) -> None:
    found = list(frame_of([{"id": "x", "p": each} for each in values], library)["p"])
    assert [None if str(each) in ("None", "<NA>") else each for each in found] == values


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_large_integers_stay_exact_beside_missing_values(library: FrameLibrary) -> None:
    assert int(frame_of([{"a": 2**53 + 1}, {}], library)["a"][0]) == 2**53 + 1
