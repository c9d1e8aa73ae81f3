"""Real nodes whose wall clocks jump: no wrong time is written, no answer about the past changes, and
API tokens count as before."""

from __future__ import annotations

import itertools
import json
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection

import pytest

from chaos.lab.access import TOKEN
from node.fatal import RETRY_EXIT_CODE
from stele.client import BlockingClient, Invalid, NotFound, Unavailable
from tests.background_work import until_erased
from tests.cluster.timed import Timed
from tests.waiting import eventually

LEDGER, TABLE = "deeds", "parcels"
LARGE = "x" * 200_000
TEN_YEARS_S = 3650 * 86_400


@pytest.fixture
def client(timed: Timed) -> Iterator[BlockingClient]:
    """Of a cluster with the ledger."""
    with BlockingClient(list(timed.urls.values()), timeout_s=60, token=TOKEN) as made:
        made.create_ledger(LEDGER)
        made.ledger(LEDGER).create_table(TABLE)
        yield made


def leader_of(client: BlockingClient) -> str:
    leader = client.cluster(consistency="strong").leader
    assert leader is not None
    return leader


def takes_over(client: BlockingClient, node_id: str) -> bool:
    try:
        return client.transfer_leadership(node_id) == node_id
    except Unavailable:
        return False  # It declines until it has compared its clock again.


def test_a_leader_ten_years_ahead_dates_nothing(timed: Timed, client: BlockingClient) -> None:
    ledger = client.ledger(LEDGER)
    ledger.put(TABLE, "before", {"n": 0})
    wrong = leader_of(client)
    timed.clocks[wrong].set(TEN_YEARS_S)
    for n in range(20):
        written = ledger.put(TABLE, f"k{n}", {"n": n})
        assert abs(written.at - datetime.now(UTC)) < timedelta(seconds=10)
        assert ledger.get(TABLE, f"k{n}", as_of=datetime.now(UTC)).data == {"n": n}
    eventually(lambda: leader_of(client) != wrong, "another node leads")

    def is_reported() -> bool:
        warnings = {warning.kind: warning.detail for warning in client.cluster().warnings}
        return wrong in warnings.get("clock-off", "")

    eventually(is_reported, "the new leader warns of the clock")
    # It may lead again once its clock is right.
    timed.clocks[wrong].set(0)
    eventually(lambda: not any(w.kind == "clock-off" for w in client.cluster().warnings), "it is right")
    eventually(lambda: takes_over(client, wrong), "it leads again")
    assert ledger.put(TABLE, "after", {}).at < datetime.now(UTC) + timedelta(seconds=10)


def test_what_was_told_of_the_recent_past_stays_so_under_load_and_without_the_leader(
    timed: Timed, client: BlockingClient
) -> None:
    """Documents so large that they wait on their way, read as of five milliseconds ago."""
    told: list[tuple[datetime, int | None]] = []
    ended = threading.Event()

    def write() -> None:
        with BlockingClient(list(timed.urls.values()), timeout_s=60, token=TOKEN) as own:
            while not ended.is_set():
                own.ledger(LEDGER).put(TABLE, "large", {"text": LARGE})

    def shown(at: datetime) -> int | None:
        try:
            return client.ledger(LEDGER).get(TABLE, "large", as_of=at).version
        except NotFound:
            return None

    writers = [threading.Thread(target=write) for _ in range(3)]
    for writer in writers:
        writer.start()
    try:
        started_s = time.monotonic()
        killed = False
        while len(told) < 20 and time.monotonic() < started_s + 60:
            at = datetime.now(UTC) - timedelta(milliseconds=5)
            try:
                told.append((at, shown(at)))
            except Unavailable:
                continue
            if len(told) == 10 and not killed:
                killed = True
                timed.processes[leader_of(client)].kill()
    finally:
        ended.set()
        for writer in writers:
            writer.join()
    assert len(told) > 10
    assert [(at, shown(at)) for at, _ in told] == told


@pytest.mark.extended
def test_a_node_that_was_down_while_all_clocks_were_wrong_accepts_their_erasures(
    timed: Timed, client: BlockingClient
) -> None:
    """Its clock is right, so it asks the operator first."""
    ledger = client.ledger(LEDGER)
    ledger.set_retention(TABLE, keep_days=1)
    ledger.put(TABLE, "a", {"n": 1})
    timed.stop("n2")
    for clock in timed.clocks.values():
        clock.set(3 * 86_400)
    late = datetime.now(UTC) + timedelta(days=2)
    eventually(lambda: ledger.put(TABLE, "late", {}).at > late, "the wrong time is believed")
    erasure = ledger.erase(TABLE, "a", "all", reason="asked for")

    def is_applied() -> bool:
        replicas = ledger.erasure(erasure.seq).replicas
        return all(each.waiting_for in (None, "log", "files") for each in replicas if each.id != "n2")

    eventually(is_applied, "both other nodes have applied it")
    for clock in timed.clocks.values():
        clock.set(0)
    eventually(lambda: is_corrected(client), "the ledger's time is corrected")

    timed.start("n2")
    assert timed.processes["n2"].wait(60) == RETRY_EXIT_CODE
    assert "set accept_erasures_until to the latest time that they showed" in timed.log("n2")
    erased_by = datetime.now(UTC) + timedelta(days=3, seconds=1)  # The format drops fractions.
    timed.start("n2", "--accept-erasures-until", f"{erased_by:%FT%TZ}")
    until_erased(ledger, erasure.seq)
    timed.stop("n2")
    timed.start("n2")  # It needs the setting only once.
    until_erased(ledger, erasure.seq)


def is_corrected(client: BlockingClient) -> bool:
    try:
        client.correct_time(LEDGER, reason="the time server was three days ahead")
    except (Invalid, Unavailable):
        return False  # The nodes have not compared their clocks again.
    return True


def test_a_node_stops_at_blocks_that_are_dated_back_until_the_operator_accepts_them(
    timed: Timed, client: BlockingClient
) -> None:
    """To a node with the right time, wrong clocks of the majority look like a compromised leader."""
    ledger = client.ledger(LEDGER)
    ledger.set_retention(TABLE, keep_days=30)
    seq = ledger.put(TABLE, "a", {"n": 1}).seq
    eventually(lambda: applied_size(timed.urls["n2"]) > seq, "n2 has the write")
    for node_id in ("n0", "n1"):
        timed.clocks[node_id].set(-40 * 86_400)
    names = (f"l{number}" for number in itertools.count())

    def has_stopped() -> bool:
        with suppress(Unavailable):
            client.create_ledger(next(names))
        return timed.processes["n2"].poll() is not None

    eventually(has_stopped, "a ledger is created with the wrong time")
    assert timed.processes["n2"].returncode == RETRY_EXIT_CODE
    assert "set accept_blocks_from" in timed.log("n2")
    for clock in timed.clocks.values():
        clock.set(0)
    seq = ledger.put(TABLE, "b", {"n": 2}).seq
    timed.start("n2")
    assert timed.processes["n2"].wait(60) == RETRY_EXIT_CODE, "a restart does not make it forget"
    timed.start("n2", "--accept-blocks-from", f"{datetime.now(UTC) - timedelta(days=41):%FT%TZ}")
    eventually(lambda: applied_size(timed.urls["n2"]) > seq, "n2 has caught up")


def applied_size(url: str) -> int:
    """The blocks of the ledger on one node; 0 while that does not answer."""
    path, headers = f"/v1/ledgers/{LEDGER}?consistency=snapshot", {"Authorization": f"Bearer {TOKEN}"}
    with closing(HTTPConnection(url.removeprefix("http://"), timeout=10)) as connection:
        try:
            connection.request("GET", path, headers=headers)
            return int(json.load(connection.getresponse()).get("size", 0))
        except OSError:
            return 0
