"""What can be indexed: paths into documents, and the limits."""

from __future__ import annotations

import random

import pytest

from chaos.simulation.disk import Fate, SimulatedDisk
from stele.format.index_keys import encode
from stele.query.values.names import fold
from stele.rules import index_layout
from stele.rules.index_layout import Document, IndexInvalid, key_of, parse_field
from storage import limits
from storage.apply.machine import LedgerMachine
from storage.commands import Import, RequireVersion
from storage.index.definition import check
from storage.outcomes import Committed, Refused
from storage.versions.command_versions import COUNTERS_VERSION, STEPS_VERSION
from tests.storage.index.replica import LEDGER, Replica


@pytest.mark.parametrize(
    ("text", "steps"),
    [
        ("vin", ("vin",)),
        ("address.city", ("address", "city")),
        ('"a.b".c', ("a.b", "c")),
        ('x."say ""no""".y', ("x", 'say "no"', "y")),
        ("First Name.größe", ("First Name", "größe")),
    ],
)
def test_a_field_is_a_path(text: str, steps: tuple[str, ...]) -> None:
    assert parse_field(text) == steps


@pytest.mark.parametrize("text", ["", ".", "a.", ".a", "a..b", '"a', 'a"b"', '""', "items[0].sku", "a" * 257])
def test_what_is_no_path_is_refused(text: str) -> None:
    with pytest.raises(IndexInvalid, match=r"is not a path at character|257 characters"):
        parse_field(text)


def test_an_index_has_a_name_and_each_field_once() -> None:
    check("by_vin", ("vin", "owner.name"))
    for name, fields in {"a.b": ("a",), "ok": (), "same": ("a", '"a"'), "many": tuple("abcdefghi")}.items():
        with pytest.raises(IndexInvalid):
            check(name, fields)


def test_an_array_is_one_value_and_ends_a_path() -> None:
    document = b'{"tags":["b","a"],"items":[{"sku":1}]}'
    assert key_of(("tags", "items.sku"), document) == encode([["b", "a"], None])


def test_a_name_finds_a_field_in_any_case_as_in_queries() -> None:
    document = b'{"Owner":{"ID":1,"Id":2},"VIN":"a","vin":"b"}'
    assert key_of(("owner.id", "vin", "Vin"), document) == encode([1, "b", "a"])
    # Of other letters Python's idea changes with its version.
    assert key_of(
        ("\N{LATIN SMALL LETTER E WITH ACUTE}",), '{"\N{LATIN CAPITAL LETTER E WITH ACUTE}":1}'.encode()
    ) == encode([None])


def test_missing_fields_take_one_pass_through_a_document(monkeypatch: pytest.MonkeyPatch) -> None:
    """A document of 1 MiB may have 100,000 members, and a table 128 indexed fields."""
    folded: list[str] = []

    def counted(name: str) -> str:
        folded.append(name)
        return fold(name)

    monkeypatch.setattr(index_layout, "folded", counted)
    document = Document(b'{"A":{"B":0},' + b",".join([b'"N%d":%d' % (n, n) for n in range(1_000)]) + b"}")
    assert [document.value_at((f"n{n}",)) for n in range(900, 1_100)] == [*range(900, 1_000), *[None] * 100]
    assert [document.value_at(("a", name)) for name in "bc"] == [0, None]
    assert len(folded) < 1_300


@pytest.mark.parametrize(("version", "most"), [(COUNTERS_VERSION, 16), (STEPS_VERSION, 64)])
def test_a_table_has_a_limited_number_of_indexes(version: int, most: int) -> None:
    replica = Replica()
    replica.apply(RequireVersion(version))
    for number in range(most):
        (outcome,) = replica.apply(replica.create_index(f"i{number}", f"f{number}"))
        assert isinstance(outcome, Committed)
    (refused,) = replica.apply(replica.create_index("more", "a"))
    assert isinstance(refused, Refused)
    assert (refused.reason, f"has {most} indexes" in refused.detail) == ("index-limit", True)
    replica.apply(replica.drop_index("i3"))
    (outcome,) = replica.apply(replica.create_index("more", "a"))
    assert isinstance(outcome, Committed)
    replica.restart()
    assert len(replica.view().indexes("cars")) == most


def test_the_definitions_of_many_indexes_have_a_limited_size() -> None:
    replica = Replica()
    replica.apply(RequireVersion(STEPS_VERSION))
    wide = "\N{MATHEMATICAL DOUBLE-STRUCK CAPITAL X}" * (limits.INDEX_FIELD_LENGTH_MAX - 3)
    fields = [f'"{wide}{number}"' for number in range(limits.INDEX_FIELDS_MAX)]
    *allowed, refused = replica.apply(*[replica.create_index(f"i{n}", *fields) for n in range(17)])
    assert all(isinstance(each, Committed) for each in allowed)
    assert isinstance(refused, Refused)
    assert refused.reason == "index-limit"
    outcomes = replica.apply(replica.drop_index("i0"), *[replica.create_index(each, each) for each in "ab"])
    assert all(isinstance(each, Committed) for each in outcomes)


@pytest.mark.parametrize("version", [COUNTERS_VERSION, STEPS_VERSION])
def test_an_import_of_many_indexes_waits_for_all_nodes(version: int) -> None:
    source, target = Replica(), Replica()
    source.apply(RequireVersion(STEPS_VERSION), *[source.create_index(f"i{n}", f"f{n}") for n in range(17)])
    target.machine = LedgerMachine(SimulatedDisk(random.Random(1), lambda synced, deletes: Fate.DONE))
    blocks = tuple(map(source.exported, range(source.state.size)))
    _, outcome = target.apply(RequireVersion(version), Import(LEDGER, blocks))
    assert isinstance(outcome, Refused) == (version == COUNTERS_VERSION)


def test_values_that_are_too_large_are_refused() -> None:
    replica = Replica()
    replica.apply(replica.create_index("by_text", "text"))
    long = "x" * limits.INDEX_VALUES_SIZE_BYTES_MAX
    (refused,) = replica.apply(replica.write(("a", {"text": long})))
    assert isinstance(refused, Refused)
    assert refused.reason == "index-value-too-large"
    assert (
        "document 'a' in 'cars': the values of text take more than the 1024 bytes that index 'by_text' holds"
        in refused.detail
    )
    (written,) = replica.apply(replica.write(("a", {"text": long[2:], "other": long})))
    assert isinstance(written, Committed)
    replica.check()
