"""A block's header proves its principal and its context."""

import msgspec
import pytest
from msgspec.structs import replace

from stele.rules.system import CONTEXTS_TABLE
from stele.verify import shape
from stele.verify.authors import (
    AuthorProof,
    ContextProof,
    ShownContext,
    check_context,
    check_context_leaf,
    proved_principal,
)
from stele.verify.errors import InvalidProof, Malformed, Mismatch
from tests.vectors.exports.draft import CARS, Draft

CONTEXT = {"ticket": 17}


def proved(table=f"{CONTEXTS_TABLE}@1"):
    """The header and the proof of a block that writes CONTEXT under its transaction's id."""
    draft = Draft().block("tx")
    block = draft.add(draft.blocks[-1]["header"]["tx"], CONTEXT, table).lines()[-1]
    context = ContextProof(table, block["revisions"][0]["salt"], 0, "")
    info = msgspec.convert(block["info"], shape.Information)
    return msgspec.convert(block["header"], shape.Header), AuthorProof(info, context)


def test_only_the_recorded_principal_is_proved():
    header, proof = proved()
    assert proved_principal(header, proof) == "ada"
    assert proved_principal(header, AuthorProof()) is None
    with pytest.raises(Mismatch, match="info"):
        proved_principal(header, AuthorProof(replace(proof.info, by="ben")))


def test_only_the_recorded_context_is_proved():
    header, proof = proved()
    check_context(header, proof, CONTEXT)
    with pytest.raises(InvalidProof):
        check_context(header, proof, {"ticket": 18})
    with pytest.raises(Malformed):
        check_context(header, proof, {"ticket": 2**53 + 1})
    with pytest.raises(Malformed, match="no proof"):
        check_context(header, AuthorProof(proof.info), CONTEXT)


def test_a_document_of_another_table_is_not_a_context():
    with pytest.raises(Malformed, match="no proof"):
        check_context(*proved(CARS), CONTEXT)


def test_a_document_of_the_block_does_not_pass_for_its_context():
    draft = Draft().block("tx")
    block = draft.add(draft.blocks[-1]["header"]["tx"], CONTEXT, CARS).lines()[-1]
    leaf = msgspec.convert(block["revisions"][0]["leaf"], shape.Leaf)
    with pytest.raises(Malformed):
        check_context_leaf(msgspec.convert(block["header"], shape.Header), ShownContext(leaf, 0, ""))
