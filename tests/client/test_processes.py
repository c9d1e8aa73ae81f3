"""Clients across forks, event loops and the end of a process. Each program runs by itself."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest

from stele.client import BlockingClient, Unavailable
from tests.client.conftest import url_of
from tests.cluster.cluster import Cluster

pytestmark = pytest.mark.system


PROGRAM_TIMEOUT_S = 60


def run(program: str, *arguments: str) -> None:
    """The program succeeds, and says nothing."""
    source = textwrap.dedent(program)
    done = subprocess.run(
        [sys.executable, "-c", source, *arguments],
        capture_output=True,
        text=True,
        timeout=PROGRAM_TIMEOUT_S,
        check=False,
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_a_client_made_before_a_fork_works_in_the_children(single: Cluster, ledger: str) -> None:
    """As gunicorn --preload and multiprocessing do it, while other threads of the parent are inside calls."""
    run(
        """
        import os, sys, threading, time
        from stele.client import BlockingClient

        client = BlockingClient(sys.argv[1], timeout_s=20)
        ledger = client.ledger(sys.argv[2])
        ledger.put("cars", "first", {})
        stopping = threading.Event()
        failures = []

        def write(name):
            try:
                for n in range(1_000_000):
                    if stopping.is_set():
                        break
                    assert ledger.put("cars", name, {"n": n}).version == n
                    assert ledger.get("cars", name).data == {"n": n}
            except BaseException as error:
                failures.append(error)

        threads = [threading.Thread(target=write, args=(f"parent{n}",)) for n in range(4)]
        for thread in threads:
            thread.start()

        def child(number):
            for n in range(5):
                assert ledger.put("cars", f"child{number}", {"n": n}).version == n
                assert ledger.get("cars", f"child{number}").data == {"n": n}
            assert len([each for each in ledger.scan("cars", prefix="child")]) >= 1
            if number % 3 == 1:
                client.close()

        children = []
        for number in range(12):
            pid = os.fork()
            if pid == 0:
                child(number)
                os._exit(0) if number % 3 == 0 else sys.exit(0)
            children.append(pid)
        ended = [os.waitpid(pid, 0)[1] for pid in children]
        stopping.set()
        for thread in threads:
            thread.join(20)
        assert ended == [0] * 12, ended
        assert not failures, failures
        assert not any(thread.is_alive() for thread in threads)
        """,
        url_of(single),
        ledger,
    )


@pytest.mark.extended
def test_closing_a_client_before_or_after_a_fork_closes_it_there_alone(single: Cluster, ledger: str) -> None:
    run(
        """
        import os, sys
        from stele.client import BlockingClient, SteleError

        client = BlockingClient(sys.argv[1], timeout_s=10)
        ledger = client.ledger(sys.argv[2])
        for n in range(300):
            ledger.put("cars", f"k{n:03d}", {"pad": "x" * 9000})
        begun = ledger.scan("cars")
        next(begun)
        go, ready = os.pipe()
        pid = os.fork()
        if pid == 0:
            os.read(go, 1)
            assert ledger.get("cars", "k001").version == 0  # the parent has closed its own
            try:
                list(begun)
            except SteleError as error:
                assert "fork" in str(error), error
            else:
                raise AssertionError("an iterator of the parent went on in the child")
            sys.exit(0)
        begun.close()
        client.close()
        client.close()
        os.write(ready, b"x")
        assert os.waitpid(pid, 0)[1] == 0
        try:
            ledger.get("cars", "k001")
        except SteleError as error:
            assert "closed" in str(error)
        else:
            raise AssertionError("a closed client answers")
        """,
        url_of(single),
        ledger,
    )


def test_clients_that_nobody_closed_leave_without_a_word(single: Cluster, ledger: str) -> None:
    run(
        """
        import asyncio, gc, sys
        from stele.client import BlockingClient, Client

        blocking = BlockingClient(sys.argv[1])
        blocking.ledger(sys.argv[2]).put("cars", "k", {})
        BlockingClient(sys.argv[1]).ledger(sys.argv[2]).get("cars", "k")
        gc.collect()
        kept = Client(sys.argv[1])

        async def read(client):
            await client.ledger(sys.argv[2]).get("cars", "k")

        asyncio.run(read(Client(sys.argv[1])))
        asyncio.run(read(kept))
        asyncio.run(read(kept))  # in a second event loop
        """,
        url_of(single),
        ledger,
    )


@pytest.mark.extended
def test_a_client_in_two_live_event_loops_says_what_to_do(single: Cluster) -> None:
    run(
        """
        import asyncio, sys
        from stele.client import Client, SteleError

        client = Client(sys.argv[1])
        first, second = asyncio.new_event_loop(), asyncio.new_event_loop()
        first.run_until_complete(client.ledgers())
        try:
            second.run_until_complete(client.ledgers())
        except SteleError as error:
            assert "BlockingClient" in str(error)
        else:
            raise AssertionError("two loops share connections")
        first.run_until_complete(client.close())
        second.run_until_complete(client.ledgers())
        second.run_until_complete(client.close())
        first.close()
        second.close()
        """,
        url_of(single),
    )


def test_https_to_a_node_without_tls_is_explained_at_once(single: Cluster) -> None:
    url = single.nodes()[0].http.replace("http:", "https:")
    # It would hang if it retried.
    with BlockingClient(url, timeout_s=3_600) as client, pytest.raises(Unavailable, match=r"TLS.*http://"):
        client.ledgers()


def test_the_garbage_collector_may_end_an_iterator_in_the_thread_of_the_loop(
    single: Cluster, ledger: str
) -> None:
    """As it does with one in a reference cycle, here while the loop carries out a call."""
    run(
        """
        import asyncio, gc, sys
        from stele.client import BlockingClient

        gc.disable()

        async def collect():
            gc.collect()

        with BlockingClient(sys.argv[1], timeout_s=20) as client:
            ledger = client.ledger(sys.argv[2])
            for n in range(3):
                ledger.put("cars", str(n), {"n": n})

            def in_transaction():
                with ledger.begin() as transaction:
                    yield from transaction.scan("cars")

            for begin in (
                lambda: ledger.scan("cars"),
                lambda: ledger.history("cars", "0"),
                lambda: ledger.rows("SELECT * FROM cars"),
                lambda: ledger.changes(from_seq=0),
                in_transaction,
            ):
                cycle = [begin()]
                next(cycle[0])
                cycle.append(cycle)
                del cycle
                client._loop.call(collect())
                assert ledger.get("cars", "1").data == {"n": 1}
            sources = client._loop.running().sources

            async def closed():
                while sources:
                    await asyncio.sleep(0.01)

            client._loop.call(closed())
        """,
        url_of(single),
        ledger,
    )
