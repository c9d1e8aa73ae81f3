"""What nodes do about a leader with a slow disk, or with an unreachable address."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, call

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from consensus.errors import TransferFailed
from node.api.edge.forward import Forwarder
from node.api.edge.leader_reach import FAILED_PROBES_MIN, LeaderReach
from node.upkeep.leadership import SLOW_DISK_PAUSE_S, Leadership


async def test_a_slow_leader_hands_over_to_a_willing_voter_and_seldom() -> None:
    transfer = AsyncMock(side_effect=[TransferFailed("n2 declines"), "n1", "n2"])
    replica = SimpleNamespace(is_leader=True, faster_voter_ids=["n2", "n1"], transfer_leadership=transfer)
    leadership = Leadership(replica)
    for now_s in (0, 1, SLOW_DISK_PAUSE_S - 1):
        await leadership.leave_slow_disk(now_s)
        assert transfer.await_args_list == [call("n2"), call("n1")]
    await leadership.leave_slow_disk(SLOW_DISK_PAUSE_S)
    assert transfer.await_count == 3


async def test_an_alarm_names_the_leaders_address_while_it_does_not_answer() -> None:
    async def handle(request: web.BaseRequest) -> web.Response:
        if is_broken:
            request.transport.abort()
        return web.Response()

    is_broken, replica = True, SimpleNamespace(leader_id="n1")
    async with RawTestServer(handle) as server:
        url = f"http://127.0.0.1:{server.port}"
        forwarder = Forwarder("n0", replica, lambda _: url, bytes, Mock(headers=lambda *_: {}), None)
        reach = LeaderReach(replica, forwarder)
        try:
            assert await forwarder.get("n1", "/v1/cluster", 30) is None
            for _ in range(FAILED_PROBES_MIN):
                assert reach.alarm() is None
                await reach.check()
            assert url in reach.alarm()
            replica.leader_id = "n2"
            assert reach.alarm() is None
            is_broken, replica.leader_id = False, "n1"
            await reach.check()
            assert (reach.alarm(), forwarder.unanswered) == (None, set())
        finally:
            await forwarder.close()
