"""Commits that fail after their clients have gone are nobody's, and no surprise in the log."""

from __future__ import annotations

import asyncio
import gc
import socket
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from node.api.edge.connection import Connection
from node.api.edge.unread import UnreadAnswers
from tests.node.served import ServedNode
from tests.waiting import eventually

LINES = b'{"data":{"n":1}}\n' * 2_000
"""Several chunks of a bulk load."""


def test_failed_commits_of_clients_that_left_are_not_logged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    complaints: list[dict[str, Any]] = []
    node.loop.set_exception_handler(lambda loop, context: complaints.append(context))
    ledger = node.ledger("crowded")
    services = node.node.services
    with monkeypatch.context() as stalled:
        # As when no other node answers: what is proposed waits until its time is over.
        stalled.setattr(services.replica, "propose", lambda payload: node.loop.create_future())
        stalled.setattr(services.committer, "_timeout_s", 1.0)
        for method, path, body in (
            ("POST", f"/v1/ledgers/{ledger}/bulk?table=cars", LINES),
            ("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/k", b"{}"),
        ) * 5:
            head = f"{method} {path} HTTP/1.1\r\nHost: stele\r\nContent-Length: {len(body)}\r\n\r\n"
            with socket.create_connection(("127.0.0.1", node.port)) as connection:
                connection.sendall(head.encode() + body)
                eventually(
                    lambda: services.committer.entries_in_flight or services.committer.pending_commands,
                    "the request is not at work",
                )
        node.until_idle()
    node.run(asyncio.to_thread(gc.collect))
    assert [complaint["message"] for complaint in complaints] == []
    node.stop()


async def test_a_client_has_gone_when_its_transport_has_no_socket_any_more() -> None:
    """As with TLS, before the event loop reports the loss of the connection."""
    transport = Mock(asyncio.Transport)
    connection = Connection(Mock(), UnreadAnswers())
    connection.connection_made(transport)
    transport.get_extra_info.return_value = None
    assert connection.client_has_closed()
    connection.abort()
    connection.connection_lost(None)
