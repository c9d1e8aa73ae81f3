"""A node that becomes the leader while it asks the former leader whether there is access control."""

from unittest.mock import AsyncMock

import pytest

from node.api.edge.gate import Gate
from tests.node.served import ServedNode


@pytest.mark.parametrize(("access_control", "status"), [(False, 201), (True, 401)])
def test_it_answers_the_question_itself(tmp_path, monkeypatch, access_control, status):
    monkeypatch.setattr(Gate, "_ask_access_mode", AsyncMock())
    with ServedNode(tmp_path, {"access_control": access_control}) as node:
        assert node.ask("PUT", "/v1/ledgers/cars").status == status
