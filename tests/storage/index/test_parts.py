"""The documents of one command of a build: which they are, and their values."""

from __future__ import annotations

import random

import pytest

from stele.format.canonical import canonicalize
from stele.format.index_keys import encode, encode_all
from stele.rules.declaration import Declaration, Field
from stele.rules.index_layout import Document
from stele.rules.table import IndexDefinition, TableEntry
from storage import limits
from storage.commands import Command
from storage.index.definition import Index, Progress
from tests.storage.index.replica import TABLE, Replica, read
from tests.storage.index.test_erased import erase

NAMES = ["a", "A", "b", 'q"', "é", "$ion", "other"]
SCALARS = [None, True, 7, 9.5, "9.50", "x", "a\0b", "2026-03-29T09:00:00+02:00", "decimal", ["1"]]


def document(chosen: random.Random, depth: int = 0) -> dict[str, object]:
    return {
        name: document(chosen, 1) if not depth and chosen.random() < 0.3 else chosen.choice(SCALARS)
        for name in NAMES
        if chosen.random() < (0.15 if name == "$ion" else 0.6)
    }


@pytest.mark.parametrize("is_declared", [True, False])
@pytest.mark.parametrize("fields", [("a",), ("b", "A"), ("a.b", "a.é"), ('"q"""',), ("$ion.a", "é")])
def test_columns_have_the_values_and_the_survey_of_whole_documents(
    fields: tuple[str, ...], is_declared: bool
) -> None:
    chosen = random.Random(1)
    declared = Declaration((Field("DECIMAL", "a", precision=9, scale=2), Field("TIMESTAMP", "b")))
    for _ in range(100):
        payloads = [canonicalize(document(chosen)) for _ in range(3)]
        whole, partial = (
            Index(IndexDefinition(name="i", fields=fields, unique=False, created_seq=1), 1, 1)
            for _ in range(2)
        )
        for each in (whole, partial):
            each.declare(TableEntry(TABLE, "active", declaration=declared if is_declared else None))
        expected = [encode(whole.values_of(Document(each))) for each in payloads]
        columns = partial.columns_of(payloads)
        assert encode_all(columns, 1_000) == expected
        assert encode_all(columns, 12) == [each if len(each) <= 12 else b"" for each in expected]
        assert partial.survey.contents == whole.survey.contents


@pytest.mark.parametrize("in_one_entry", [True, False])
def test_a_part_counts_each_document_once_in_its_newest_state(
    monkeypatch: pytest.MonkeyPatch, in_one_entry: bool
) -> None:
    """Replicas of all releases must end each part at the same key."""
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 6)
    replica = Replica()
    replica.apply(replica.write(*((key, {"n": 0}) for key in ("a", "a b", "ab", "b", "c", "e", "f"))))
    for number in range(60):
        replica.apply(replica.write(("a", {"n": number})))
    commands: list[Command] = [
        replica.write(("a b", None), ("b", {"n": 2}), ("d", {"n": 1})),
        erase(replica, "ab"),
        erase(replica, "b", 0),
        replica.create_index("by_n", "n"),
    ]
    for group in [commands] if in_one_entry else [[each] for each in commands]:
        replica.apply(*group)
    index = replica.state.tables[TABLE].indexes["by_n"]
    assert index.progress == Progress("building", 4, "d")
    replica.apply(replica.build("by_n"))
    assert read(replica.view(), "by_n") == ["c", "e", "f", "d", "b", "a"]
