"""Rows that one principal never fetches leave room for those of others."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from node.qldb.errors import QldbError
from node.qldb.sessions import DriverSessions

ROWS = [bytes(1 << 20)] * 30


async def test_one_principal_cannot_take_all_room() -> None:
    sessions = DriverSessions(Mock())

    def keep_all_that_fits() -> None:
        for number in range(1_000):
            sessions.check_room(ROWS, "greedy")
            sessions.begin(sessions.start("shop", "greedy"), number.to_bytes(16, "big")).keep(ROWS)

    with pytest.raises(QldbError, match="too many rows"):
        keep_all_that_fits()
    sessions.check_room(ROWS, "other")
