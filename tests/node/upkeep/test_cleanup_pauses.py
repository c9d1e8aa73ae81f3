"""These tests replace a module's clock, so no node may run beside them."""

from unittest.mock import AsyncMock, Mock

import pytest

from node.upkeep import attachment_cleanup


async def test_a_long_search_for_abandoned_uploads_is_followed_by_a_longer_pause(monkeypatch):
    sleep = AsyncMock(side_effect=[None, None, InterruptedError])
    monkeypatch.setattr(attachment_cleanup, "asyncio", Mock(sleep=sleep))
    monkeypatch.setattr(attachment_cleanup, "time", Mock(perf_counter=Mock(side_effect=[0, 1, 1, 901])))
    cleanup = attachment_cleanup.AttachmentCleanup(
        Mock(ledgers_with_files=list), Mock(), Mock(), Mock(), Mock()
    )
    with pytest.raises(InterruptedError):
        await cleanup.run_abandoned()
    assert [each.args[0] for each in sleep.await_args_list] == [600, 600, 9_000]
