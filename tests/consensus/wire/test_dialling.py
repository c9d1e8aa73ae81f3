"""A member dials a peer that resets the new connection at once."""

import gc
import os

from tests.consensus.cluster import Cluster
from tests.resets import run_with_resets
from tests.waiting import eventually_async


def test_a_reset_link_does_not_close_the_file_that_reuses_its_descriptor(tmp_path):
    cluster, sockets = Cluster(tmp_path, size=2, secured=True), []
    listener = cluster._sockets[1]
    listener.listen()

    async def dial():
        try:
            await cluster.start("n0")
            await eventually_async(lambda: len(sockets) > 1, "the first attempt has failed")
        finally:
            await cluster.__aexit__()

    with (tmp_path / "other").open("wb") as other:
        run_with_resets(dial, listener, sockets)
        descriptor = sockets[0][1]
        os.dup2(other.fileno(), descriptor)
        sockets.clear()
        gc.collect()
        assert os.path.sameopenfile(descriptor, other.fileno())
        os.close(descriptor)
