"""A conversion does not count against a client's timeout, but a node that hangs does."""

import asyncio
import fcntl
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import stele
from stele.client import BlockingClient, Client, FolderUnusable, Unavailable, bridge
from stele.client.transport import conversion_wait
from stele.local import folder as files
from tests.commands import stele as command
from tests.local.processes import end_node
from tests.waiting import eventually

pytestmark = pytest.mark.system

TIMEOUT_S = 5.0


@pytest.fixture
def folder(books):
    """The descriptor of an unused folder with one document."""
    with stele.open(books) as ledger:
        ledger.create_table("cars")
        ledger.put("cars", "a", {"n": 1})
    end_node(books)
    descriptor = files.open_folder(books)
    yield descriptor
    os.close(descriptor)


@contextmanager
def starting(folder):
    """Hold the folder's lock, as a node that does not serve yet."""
    lock = os.open(os.curdir, os.O_RDONLY, dir_fd=folder)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def opened(books):
    with stele.open(books, timeout_s=TIMEOUT_S) as ledger:
        return ledger.get("cars", "a").data


def blocking(books):
    with BlockingClient(books.as_uri(), timeout_s=TIMEOUT_S) as client:
        return client.ledger("books").get("cars", "a").data


def streamed(books):
    async def load():
        async with Client(books.as_uri(), timeout_s=TIMEOUT_S) as client:
            return (await client.ledger("books").bulk([b'{"key":"b","data":{}}'], table="cars")).accepted

    return asyncio.run(load())


def commanded(books):
    return command("document", "get", "books", "cars", "a", "--local", books, "--timeout-s", TIMEOUT_S).code


def test_all_clients_outwait_a_conversion_and_log_it(books, folder, monkeypatch, caplog):
    monkeypatch.setattr(bridge, "BRIDGE_GRACE_S", 0.0)
    clients = (opened, blocking, streamed, commanded)
    with ThreadPoolExecutor(len(clients)) as threads, files.converting(folder):
        with starting(folder):
            calls = [threads.submit(each, books) for each in clients]
            eventually(lambda: len(caplog.messages) == len(clients), "each client notices the conversion")
            late_s = time.monotonic() + TIMEOUT_S + 1.5
            eventually(lambda: time.monotonic() > late_s, "the timeout passes")
        results = [each.result() for each in calls]
    assert results == [{"n": 1}, {"n": 1}, 1, 0]
    assert [f"converting the ledger in {books}" in each for each in caplog.messages] == [True] * len(clients)


def test_a_start_without_a_conversion_times_out(books, folder):
    client = BlockingClient(books.as_uri(), timeout_s=0.2)
    with starting(folder), client, pytest.raises(Unavailable, match="has not started within"):
        client.ledger("books").put("cars", "b", {})


@pytest.mark.parametrize("client", [opened, blocking])
def test_a_conversion_that_writes_nothing_times_out(books, folder, monkeypatch, client):
    monkeypatch.setattr(conversion_wait, "STALL_S", 0.1)
    with starting(folder), files.converting(folder), pytest.raises(FolderUnusable, match="written nothing"):
        client(books)
