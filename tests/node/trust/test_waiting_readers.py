"""A reader that waits for cosignatures ends the pause of cosigning on every node."""

import pytest

from node import limits
from node.trust import signing
from tests.node.api.test_members import own

__all__ = ["own"]

pytestmark = pytest.mark.system


def test_no_node_pauses_while_a_reader_waits(own, monkeypatch):
    monkeypatch.setattr(signing, "COSIGNING_PAUSE_S", 3_600.0)
    monkeypatch.setattr(limits, "ASK_AGAIN_S_MIN", 3_600.0)
    monkeypatch.setattr(limits, "COSIGNATURES_TIMEOUT_S", 30.0)
    for key, node in enumerate([*own.nodes.values()] * 2):
        path = f"/v1/ledgers/books/tables/cars/documents/{key}"
        assert node.ask("PUT", path, {}).status == 201
        assert node.ask("GET", f"{path}?proof=true&cosignatures=3").status == 200
