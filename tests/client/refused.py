"""The results of calls that raise because some of their writes were refused."""

import pytest

from stele.client import LinesRefused, WritesFailed


async def report_of(load):
    with pytest.raises(LinesRefused) as raised:
        await load
    return raised.value.report


async def outcomes_of(batch):
    with pytest.raises(WritesFailed) as raised:
        await batch
    return raised.value.outcomes
