"""An attachment is the whole file, also if the call is repeated or the file changes."""

import asyncio
import io
import os
import signal
import threading

import pytest

from node.upkeep import disk_space
from stele.client import BlockingClient, Conflict, File, IdempotencyKeyReused, Invalid, NotFound
from stele.format.attachment import CHUNK_SIZE_BYTES
from tests.client.test_attachments import (
    Http,
    Interrupted,
    content_of,
    fetched,
    interrupt,
    ledger,
    node,
    parts,
    until_no_parts,
)

__all__ = ["ledger", "node"]

pytestmark = pytest.mark.system


class Pipe(io.BytesIO):
    def seekable(self):
        return False


async def test_a_repeated_call_stores_all_of_each_open_file(ledger):
    content = content_of(3_000_000)
    whole, rest = io.BytesIO(content), io.BytesIO(b"skipped, read")
    rest.seek(9)
    files = [File(whole, "a"), File(rest, "b"), File(rest, "c"), File(Pipe(b"piped"), "d")]
    with pytest.raises(NotFound):
        await ledger.attach_many("people", "e", files)
    with pytest.raises(FileNotFoundError):
        await ledger.attach_many("people", "e", [*files, File("missing.pdf")], data={})
    with pytest.raises(Interrupted):
        await ledger.attach_many("people", "e", files, data={}, progress=interrupt)
    made = await ledger.attach_many("people", "e", files, data={})
    stored = [await fetched(ledger, each, "e") for each in made.attachments]
    assert stored == [content, b"read", b"read", b"piped"]
    assert whole.tell() == 3_000_000


async def test_a_call_that_is_cancelled_while_it_reads_a_pipe_can_be_repeated(ledger):
    reading, resumed = threading.Event(), threading.Event()

    class Slow(Pipe):
        def read(self, size):
            if size and self.tell():
                reading.set()
                resumed.wait(60)
            return super().read(min(size, 2))

    pipe = Slow(b"piped")
    call = asyncio.create_task(ledger.attach("people", "p", pipe, name="a"))
    await asyncio.to_thread(reading.wait, 60)
    call.cancel()
    await asyncio.wait([call])
    resumed.set()
    assert await fetched(ledger, await ledger.attach("people", "p", pipe, name="a")) == b"piped"


async def test_a_stream_that_broke_is_not_continued(ledger):
    class Broken(Pipe):
        def read(self, size):
            if super().read(size):
                raise ConnectionResetError
            return b""

    stream = Broken(b"lost")
    for error in (ConnectionResetError, Invalid):
        with pytest.raises(error):
            await ledger.attach("people", "p", stream, name="a")


def test_an_interrupt_of_a_blocking_call_restores_the_position(node, ledger):
    file = io.BytesIO(content_of(2 * CHUNK_SIZE_BYTES))

    def signal_once(done_bytes, total_bytes):
        if not done_bytes:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with BlockingClient(node.url, token=node.admin) as client:
            with pytest.raises(KeyboardInterrupt):
                client.ledger(ledger.name).attach("people", "p", file, name="a", progress=signal_once)
            assert file.tell() == 0
    finally:
        signal.signal(signal.SIGUSR1, before)


@pytest.mark.parametrize("kind", [io.BytesIO, Pipe])
def test_a_rerun_of_a_transaction_attaches_the_same_content(node, ledger, kind):
    file, sizes = kind(b"scan"), []

    def work(tx):
        tx.get("people", "p")
        sizes.append(reached.attach("other", "o", file, name="a", data={}).size_bytes)
        if len(sizes) == 1:
            node.send(node.admin, "PUT", f"/v1/ledgers/{ledger.name}/tables/people/documents/p", {"n": 1})
        tx.put("people", "p", {"n": 2})

    with BlockingClient(node.url, token=node.admin) as client:
        reached = client.ledger(ledger.name)
        reached.create_table("other")
        reached.transact(work)
    assert sizes == [4, 4]


@pytest.mark.parametrize("later", [b"Scan and more", b"sc", b"SCAN"])
@pytest.mark.parametrize("sent_bytes", [0, 4])
async def test_a_file_that_changes_is_refused(ledger, tmp_path, later, sent_bytes):
    path = tmp_path / "a"
    path.write_bytes(b"scan")

    def change(done_bytes, total_bytes):
        if done_bytes == sent_bytes:
            path.write_bytes(later)

    with pytest.raises(Invalid, match="has changed"):
        await ledger.attach("people", "p", path, progress=change)
    assert await ledger.attachments("people", "p") == []
    touched = await ledger.attach("people", "p", path, progress=lambda *_: os.utime(path, (1, 1)))
    assert await fetched(ledger, touched) == later


async def test_a_growing_log_is_attached_up_to_its_first_size(ledger, tmp_path, client_log):
    path, content = tmp_path / "a", content_of(CHUNK_SIZE_BYTES // 2 + 5).hex().encode()
    path.write_bytes(content)
    with path.open("ab", buffering=0) as log:
        first = await ledger.attach(
            "people", "p", path, progress=lambda *_: log.write(b"line\n"), refuse_growth=False
        )
    assert await fetched(ledger, first) == content
    assert [f" {path.stat().st_size - len(content)} " in each for each in client_log()] == [True]


@pytest.mark.parametrize("content", [b"", b"one\n"])
async def test_the_next_call_attaches_what_an_open_file_has_gained(ledger, tmp_path, content):
    path = tmp_path / "a"
    path.write_bytes(content)
    with path.open("ab", buffering=0) as log, path.open("rb") as file:
        first = await ledger.attach(
            "people", "p", file, progress=lambda *_: log.write(b"line\n"), refuse_growth=False
        )
        rest = await ledger.attach("people", "p", file, name="rest")
    assert await fetched(ledger, first) == content
    assert content + await fetched(ledger, rest) == path.read_bytes()


async def test_an_upload_is_repeated_after_its_file_has_grown(ledger, tmp_path):
    path = tmp_path / "a"
    path.write_bytes(content_of(4 * CHUNK_SIZE_BYTES))
    with path.open("ab", buffering=0) as log:
        with pytest.raises(Interrupted):
            await ledger.attach("people", "p", path, idempotency_key="log", progress=interrupt)
        log.write(b"line\n")
        stored = await ledger.attach("people", "p", path, idempotency_key="log")
        assert await fetched(ledger, stored) == path.read_bytes()
        log.write(b"line\n")
        with pytest.raises(IdempotencyKeyReused):
            await ledger.attach("people", "p", path, idempotency_key="log")
    assert await ledger.attachments("people", "p", superseded=True) == [stored]


async def test_files_over_the_quota_leave_the_room_to_others(node, ledger):
    node.send(node.admin, "PUT", f"/v1/ledgers/{ledger.name}", {"quota_size_bytes": 1_000_000})
    size = (await ledger.info()).size
    with pytest.raises(Conflict, match="quota"):
        await ledger.attach("people", "p", content_of(1_200_000), name="a")
    assert (await ledger.info()).size == size
    files = [File(content_of(600_000), name) for name in "ab"]
    with pytest.raises(Conflict, match="quota"):
        await ledger.attach_many("people", "p", files)
    await until_no_parts(ledger)
    await ledger.attach_many("people", "p", files[:1])


async def test_a_file_that_would_fill_the_disk_is_refused_at_the_start(node, ledger, monkeypatch):
    free_bytes = (node.config.disk_reserve_mib << 20) + 1_000_000
    monkeypatch.setattr(disk_space, "free_size_bytes", lambda path: free_bytes)
    await ledger.attach("people", "p", b"fits", name="a")
    before = await parts(ledger)
    refused = Http(node, ledger).begin(content_of(1_200_000))
    assert (refused.status, await parts(ledger)) == (503, before)
