"""A reference needs its document, from the same block or an earlier one, in writes and in imports."""

import pytest
from msgspec.structs import replace

from stele.rules.declaration import Declaration, Field, Reference
from storage.outcomes import Committed
from tests.storage.driver import committed, refused
from tests.storage.index.replica import TABLE, Replica


@pytest.fixture
def replica():
    made = Replica()
    declaration = Declaration(
        (Field("STRING", "tows"),), references=(Reference("towed", (("tows",),), TABLE),)
    )
    committed(*made.apply(replace(made.declare(), declaration=declaration, checked_seq=made.state.size - 1)))
    return made


def test_a_reference_to_a_missing_document_is_refused(replica):
    outcome = refused(*replica.apply(replica.write(("a", {"tows": "b"}))))
    assert (outcome.reason, outcome.rule) == ("constraint-violation", "references")


def test_the_first_of_two_dangling_references_is_reported(replica):
    outcome = refused(*replica.apply(replica.write(("first", {"tows": "x"}), ("second", {"tows": "y"}))))
    assert "'first'" in outcome.detail


def test_references_within_a_block_and_to_earlier_blocks_are_imported(replica):
    committed(*replica.apply(replica.write(("a", {"tows": "b"}), ("b", {}))))
    committed(*replica.apply(replica.write(("c", {"tows": "a"}))))
    assert isinstance(Replica(source=replica).imported, Committed)
