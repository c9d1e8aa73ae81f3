"""What listens at a member's address is not always the member. Real members: test_recovery, test_region."""

from __future__ import annotations

import socket
import threading

import pytest

from consensus import limits
from consensus.membership import Member
from consensus.raft.messages import encode
from consensus.wire.framing import frame
from consensus.wire.handshake import Welcome
from consensus.wire.probe import Presence, probe


def presence(port, secured):
    member = Member("n1", "z", "127.0.0.1", port)
    return probe(member, cluster="c", node_id="n0", recovered_at=0, secured=secured)


@pytest.mark.parametrize("secured", [False, True])
@pytest.mark.parametrize(
    "answer", [None, b"", b"HTTP/1.1 502 Bad Gateway\r\n\r\n", frame(encode(Welcome("n7", 3)))]
)
def test_a_proxy_is_not_the_member(answer, secured, monkeypatch):
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT_S", 0.1)

    def serve():
        if answer is not None:
            with proxy.accept()[0] as link:
                link.recv(4096)
                link.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as proxy:
        port = proxy.getsockname()[1]
        serving = threading.Thread(target=serve)
        serving.start()
        assert presence(port, secured) is Presence.SILENT
        serving.join()
    assert presence(port, secured) is Presence.ABSENT
