"""The client against a real node: every call, and what it promises."""

from __future__ import annotations

import asyncio
import inspect
import itertools
import json
import threading
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from functools import partial

import msgspec
import pytest

from node.ledger.sessions import SESSIONS_PER_PRINCIPAL_MAX
from stele.client import (
    BlockingClient,
    BulkLine,
    Client,
    ConditionFailed,
    Conflict,
    Delete,
    DeletionProtected,
    Gone,
    IdempotencyKeyReused,
    InProcessMemory,
    Invalid,
    Ledger,
    LedgerReplaced,
    MemberInfo,
    NotFound,
    Put,
    Read,
    Rollback,
    SteleError,
    Transaction,
    TrustPolicy,
    Unavailable,
    Unchanged,
    VerificationFailed,
    VersionIs,
    VersionMismatch,
)
from stele.verify import VerifierKey, verify_export
from stele.verify.merkle import verify_inclusion
from tests.client.conftest import url_of
from tests.client.refused import report_of
from tests.cluster.cluster import Cluster


@pytest.fixture
async def client(single: Cluster) -> AsyncIterator[Client]:
    async with Client(url_of(single), trust=TrustPolicy(single.verifier_key)) as opened:
        yield opened


@pytest.mark.system
async def test_a_receipt_of_a_history_that_came_in_large_loads(
    single: Cluster, client: Client, ledger: str
) -> None:
    here = client.ledger(ledger)
    for month in range(12):
        await here.bulk([BulkLine(key=f"k{n}", data={"month": month}) for n in range(500)], table="cars")
    receipt = json.loads(await here.receipt("cars", "k7", history=True))
    assert [each["leaf"]["version"] for each in receipt["proof"]["document"]["older"]] == [*range(10, -1, -1)]


@pytest.mark.parametrize("verify", [False, True])
async def test_a_history_whose_table_is_replaced_between_two_pages(
    single: Cluster, ledger: str, verify: bool
) -> None:
    """Neither are two tables' documents put together, nor is anybody accused of tampering."""
    async with Client(url_of(single), trust=TrustPolicy.on_first_use()) as client:
        here = client.ledger(ledger)
        lines = [BulkLine(key="k", data={"n": n}) for n in range(1100)]
        await here.bulk(lines, table="cars")
        history = here.history("cars", "k", verify=verify)
        assert (await anext(history)).version == len(lines) - 1
        await here.drop_table("cars")
        await here.create_table("cars")
        await here.bulk(lines, table="cars")
        with pytest.raises(Gone, match="another one has its name"):
            [revision async for revision in history]


@pytest.mark.parametrize("key", ["", "a b", "a\r\nb", "\u00e9", "k" * 256])
async def test_an_idempotency_key_that_no_request_can_have(client: Client, ledger: str, key: str) -> None:
    here = client.ledger(ledger)
    for write in (
        here.put("cars", "k", {}, idempotency_key=key),
        here.write([Put("cars", "k", {})], idempotency_key=key),
        here.erase("cars", "k", "all", reason="", idempotency_key=key),
        here.bulk([], table="cars", idempotency_key=key),
    ):
        with pytest.raises(Invalid, match="visible ASCII"):
            await write


async def test_ledgers_and_tables(client: Client, ledger: str) -> None:
    created = await client.create_ledger("another")
    assert (await client.create_ledger("another")).id == created.id
    assert {"another", ledger} <= {info.name for info in await client.ledgers()}
    with pytest.raises(DeletionProtected):
        await client.delete_ledger("another")
    await client.create_ledger("another", deletion_protection=False)
    await client.delete_ledger("another")
    with pytest.raises(NotFound):
        await client.ledger("another").info()

    here = client.ledger(ledger)
    assert (await here.create_table("bikes")).state == "active"
    assert (await here.drop_table("bikes")).state == "dropped"
    assert {table.name: table.state for table in await here.tables()}["bikes"] == "dropped"
    assert (await here.table("cars")).id.startswith("cars@")
    assert (await client.cluster()).leader == "n0"
    assert await client.transfer_leadership("n0") == "n0"
    with pytest.raises(Invalid):
        await client.transfer_leadership("n9")
    with pytest.raises(Unavailable, match="no other voter"):
        await client.transfer_leadership()


async def test_members(client: Client) -> None:
    added = await client.add_member("n9", zone="z", raft="127.0.0.1:1", http="127.0.0.1:2")
    assert added == MemberInfo(id="n9", zone="z", raft="127.0.0.1:1", http="http://127.0.0.1:2", voter=False)
    assert await client.add_member("n9", zone="z", raft="127.0.0.1:1", http="127.0.0.1:2") == added
    with pytest.raises(Conflict, match="n9"):
        await client.promote_member("n9")
    status = await client.cluster(consistency="strong")
    learner = status.member("n9")
    assert learner is not None
    assert (learner.role, learner.connected, status.quorum) == ("learner", False, 1)
    assert not status.zones["zone-a"].can_lose
    assert {"member-down", "zone-majority"} <= {warning.kind for warning in status.warnings}
    with pytest.raises(Conflict):
        await client.remove_member("n0")
    await client.remove_member("n9")
    with pytest.raises(NotFound):
        await client.remove_member("n9")
    with pytest.raises(Conflict):
        await client.add_member("n9", zone="z", raft="127.0.0.1:1", http="127.0.0.1:2")
    assert [member.id for member in (await client.cluster()).members] == ["n0"]


async def test_a_document_from_first_to_last_revision(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    key = "Ä car/".replace("/", "#") + "%2F?&"
    first = await here.put("cars", key, {"owner": "Ada", "price": 1.5, "none": None}, if_absent=True)
    with pytest.raises(VersionMismatch) as refused:
        await here.put("cars", key, {}, if_absent=True)
    assert refused.value.problem is not None
    assert refused.value.problem.current_version == 0
    second = await here.put("cars", key, {"owner": "Alan"}, if_version=0)
    assert (second.version, second.seq) == (1, first.seq + 1)

    assert (await here.get("cars", key)).data == {"owner": "Alan"}
    for old in (
        await here.get("cars", key, version=0),
        await here.get("cars", key, as_of_seq=first.seq),
        await here.get("cars", key, as_of=first.at),
        await here.get("cars", key, as_of=first.at.isoformat()),
    ):
        assert (old.data["owner"], old.seq, old.at) == ("Ada", first.seq, first.at)
        assert old.proof is not None
    with pytest.raises(NotFound):
        await here.get("cars", key, as_of=first.at - timedelta(seconds=1))
    assert (await here.get("cars", key, consistency="snapshot", min_seq=second.seq)).version == 1

    deleted = await here.delete("cars", key, if_version=1)
    with pytest.raises(Gone):
        await here.get("cars", key)
    history = [revision async for revision in here.history("cars", key)]
    assert [(revision.version, revision.op) for revision in history] == [
        (2, "delete"),
        (1, "put"),
        (0, "put"),
    ]
    assert history[0].tx == deleted.tx
    assert history[0].data is None
    assert [revision.version async for revision in here.history("cars", key, limit=2)] == [2, 1]
    assert datetime.now(UTC) - deleted.at < timedelta(minutes=1)


async def test_a_repeated_idempotency_key_writes_once(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    first = await here.put("cars", "a", {"n": 1}, idempotency_key="k-1")
    assert await here.put("cars", "a", {"n": 1}, idempotency_key="k-1") == first
    with pytest.raises(IdempotencyKeyReused):
        await here.put("cars", "a", {"n": 2}, idempotency_key="k-1")
    made = await here.add("cars", {"n": 1}, idempotency_key="k-2")
    assert (await here.add("cars", {"n": 1}, idempotency_key="k-2")).key == made.key


async def test_a_scan_shows_one_moment_over_all_its_pages(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    await here.bulk(
        (BulkLine(key=f"k{number:04d}", data={"n": number}) for number in range(1200)), table="cars"
    )
    seen: list[str] = []
    async for document in here.scan("cars"):
        if not seen:
            await here.put("cars", "k1199x", {"late": True})
        seen.append(document.key)
    assert seen == [f"k{number:04d}" for number in range(1200)]
    assert len([document async for document in here.scan("cars")]) == 1201
    some = [document.key async for document in here.scan("cars", prefix="k01", after="k0150", limit=3)]
    assert some == ["k0151", "k0152", "k0153"]


async def test_transactions_are_all_or_nothing(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    committed = await here.write(
        [Put("cars", "a", {"n": 1}), Put("default", "b", {"n": 2})], conditions=[VersionIs("cars", "a", None)]
    )
    assert [(made.key, made.version) for made in committed.revisions] == [("a", 0), ("b", 0)]
    with pytest.raises(ConditionFailed) as refused:
        await here.write(
            [Delete("default", "b")], conditions=[VersionIs("cars", "a", 0), VersionIs("default", "b", 7)]
        )
    assert refused.value.problem is not None
    assert refused.value.problem.condition == 1
    assert (await here.get("default", "b")).version == 0

    read_seq = committed.seq
    await here.put("cars", "c", {})
    unchanged = await here.write(
        [Delete("default", "b")],
        conditions=[Unchanged("cars", key="a"), Unchanged("default"), Unchanged("cars", prefix="x")],
        read_seq=read_seq,
    )
    for stale in (Unchanged("cars"), Unchanged("cars", prefix="c")):
        with pytest.raises(ConditionFailed):
            await here.write([Put("cars", "d", {})], conditions=[stale], read_seq=read_seq)
    assert (await here.transaction(unchanged.tx)).status == "committed"
    assert (await here.transaction("0" * 32)).status == "unknown"


async def test_bulk_refuses_line_by_line_and_resumes(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    lines: list[BulkLine | bytes] = [
        BulkLine(key="a", data={"n": 1}),
        BulkLine(key="../x", data={}),
        b'{"key":"b","data":{"n":1,"n":2}}',
        BulkLine(data={"made": "key"}),
        BulkLine(key="c", data={}, table="default"),
        BulkLine(key="a", op="delete"),
    ]
    report = await report_of(here.bulk(lines, table="cars", idempotency_key="load"))
    assert (report.accepted, report.refused) == (4, 2)
    assert [refusal.line for refusal in report.refusals] == [2, 3]
    with pytest.raises(Gone):
        await here.get("cars", "a")
    size = (await here.info()).size
    again = await report_of(here.bulk(lines, table="cars", idempotency_key="load"))
    assert (again.accepted, again.duplicates, again.refused) == (4, 4, 2)
    assert (await here.info()).size == size
    with pytest.raises(NotFound):
        await client.ledger("nothing").bulk(BulkLine(key="a", data={}) for _ in range(100_000))


@pytest.mark.system
async def test_a_burst_of_transactions_stays_below_the_limit_of_the_node(client: Client, ledger: str) -> None:
    here, running, most = client.ledger(ledger), set[int](), 0

    async def write(number: int, transaction: Transaction) -> None:
        nonlocal most
        running.add(number)
        most = max(most, len(running))
        await transaction.put("cars", f"k{number}", {})
        running.remove(number)

    await asyncio.gather(*(here.transact(partial(write, number)) for number in range(700)))
    assert most < SESSIONS_PER_PRINCIPAL_MAX // 2
    assert await here.query("SELECT VALUE COUNT(*) FROM cars") == [700]


async def test_a_bulk_load_ends_at_the_quota_and_loads_the_rest_later(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    lines = [BulkLine(key=str(n), data={"text": "x" * 1000}) for n in range(3000)]
    await client.create_ledger(ledger, quota_size_bytes=2_000_000)
    with pytest.raises(Conflict, match=r"raise the quota.*; \d+ documents? had been loaded") as ended:
        await here.bulk(lines)
    (loaded,) = await here.query('SELECT VALUE COUNT(*) FROM "default"')
    assert 0 < loaded < 2000
    assert f"; {loaded} document" in str(ended.value)
    await client.create_ledger(ledger, quota_size_bytes=0)
    report = await here.bulk(lines, idempotency_key=ended.value.idempotency_key)
    assert (report.accepted, report.duplicates, report.refused) == (3000, loaded, 0)


async def test_the_journal_is_read_proved_and_exported(single: Cluster, client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    written = [await here.put("cars", f"k{number}", {"n": number}) for number in range(10)]
    block = await here.block(written[3].seq)
    assert block["revisions"][0]["data"] == {"n": 3}
    blocks = [block async for block in here.blocks(2, limit=5)]
    assert [block["header"]["seq"] for block in blocks] == [2, 3, 4, 5, 6]

    checkpoint = await here.checkpoint()
    assert checkpoint.verified
    proof = await here.inclusion(4, checkpoint.size)
    path = [bytes.fromhex(node) for node in proof.path]
    verify_inclusion(bytes.fromhex(proof.leaf_hash), 4, checkpoint.size, path, checkpoint.root)

    exported = [line async for line in here.export()]
    key = VerifierKey.parse(await here.verifier_key())
    report = verify_export(exported, key)
    assert (report.blocks, report.root) == (checkpoint.size, checkpoint.root)
    part = [line async for line in here.export(3, 5)]
    assert part[1:] == exported[4:6]


@pytest.mark.system
def test_the_blocking_client_does_the_same_from_many_threads(single: Cluster, ledger: str) -> None:
    with BlockingClient(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        here = client.ledger(ledger)

        def work(name: str) -> None:
            for number in range(20):
                here.put("cars", f"{name}-{number:02d}", {"n": number})
                assert here.get("cars", f"{name}-{number:02d}").data == {"n": number}

        threads = [threading.Thread(target=work, args=(f"t{number}",)) for number in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert len(list(here.scan("cars"))) == 80
        assert [document.key for document in itertools.islice(here.scan("cars"), 2)] == ["t0-00", "t0-01"]
        assert len(list(here.history("cars", "t0-00"))) == 1
        assert sum(1 for _ in here.export()) == here.info().size + 1
        report = here.bulk(BulkLine(key=str(number), data={}) for number in range(5000))
        assert report.accepted == 5000
        with pytest.raises(Invalid):
            here.put("cars", "..", {})
        assert BlockingClient.ledger.__doc__
        assert here.put.__doc__
    with pytest.raises(SteleError, match="closed"):
        here.info()


def test_the_blocking_client_takes_the_same_arguments() -> None:
    assert inspect.signature(BlockingClient) == inspect.signature(Client)
    with BlockingClient("http://127.0.0.1:9", only_these=True) as client:
        assert client.endpoints == ("http://127.0.0.1:9",)


async def test_a_transaction_relies_on_the_oldest_of_its_reads(client: Client, ledger: str) -> None:
    here = client.ledger(ledger)
    await here.put("cars", "x", {"n": 100})
    await here.put("cars", "y", {"n": 0})
    x = await here.get("cars", "x")
    await here.write([Put("cars", "x", {"n": 5}), Put("cars", "y", {"n": 95})])
    y = await here.get("cars", "y")
    with pytest.raises(NotFound) as absent:
        await here.get("cars", "sum")
    total = Put("cars", "sum", {"n": x.data["n"] + y.data["n"]})
    unchanged = [Unchanged("cars", key) for key in ("x", "y", "sum")]
    with pytest.raises(ConditionFailed):
        await here.write([total], conditions=unchanged, reads=[x, y, absent.value])
    reads = [document async for document in here.scan("cars")]
    await here.write([total], conditions=unchanged, reads=[*reads, absent.value])
    revisions = [revision async for revision in here.history("cars", "x")]
    answers: list[Read] = [*reads, *revisions, *await here.tables()]
    assert min(answer.read_seq or 0 for answer in answers) >= y.read_seq


async def test_a_ledger_that_took_the_name_of_another_is_not_taken_for_it(
    single: Cluster, ledger: str
) -> None:
    async with Client(url_of(single)) as client:
        here = client.ledger(ledger)
        await here.put("cars", "a", {"n": "old"})
        read = await here.get("cars", "a")
        await client.create_ledger(ledger, deletion_protection=False)
        await client.delete_ledger(ledger)
        await client.create_ledger(ledger)
        for _ in range(2):
            await client.ledger(ledger).create_table("cars")
        await client.ledger(ledger).put("cars", "a", {"n": "new"})
        with pytest.raises(LedgerReplaced):
            await here.get("cars", "a")
        with pytest.raises(LedgerReplaced):
            await here.put("cars", "a", {"n": "lost"}, if_version=0)
        with pytest.raises(LedgerReplaced):
            await here.write([Put("cars", "b", {})], conditions=[Unchanged("cars", "a")], reads=[read])
        assert (await client.ledger(ledger).get("cars", "a")).data == {"n": "new"}


@pytest.mark.system
async def test_the_past_is_proved_right_after_a_write(client: Client, ledger: str) -> None:
    """The newest seal covers the past that is asked for, and not yet the last write: no rollback."""
    here = client.ledger(ledger)
    first = await here.put("cars", "a", {"n": 0})
    assert (await here.get("cars", "a")).seq == first.seq
    for n in range(1, 9):
        await here.put("cars", "a", {"n": n})
        assert (await here.get("cars", "a", as_of_seq=first.seq)).data == {"n": 0}
        await here.put("cars", "b", {"n": n})
        assert (await here.get("cars", "a", as_of=first.at)).data == {"n": 0}
        last = await here.put("cars", "b", {"n": n})
        assert (
            await here.get("cars", "a", as_of_seq=first.seq, consistency="snapshot", min_seq=last.seq)
        ).data
        await here.put("cars", "b", {"n": n})
        assert b'"kind": "as-of"' in await here.receipt("cars", "a", as_of_seq=first.seq)
        await here.put("cars", "b", {"n": n})
        assert b'"kind": "as-of"' in await here.receipt("cars", "a", as_of=first.at)
        await here.put("cars", "b", {"n": n})
        assert b'"kind": "revision"' in await here.receipt("cars", "a", version=0)
        await here.put("cars", "b", {"n": n})
        assert b'"kind": "block"' in await here.block_receipt(first.seq)
        await here.put("cars", "b", {"n": n})
        with pytest.raises(NotFound):
            await here.get("cars", "c", as_of_seq=first.seq)


async def test_what_is_meant_for_a_ledger_never_reaches_another_one(single: Cluster) -> None:
    async with Client(url_of(single)) as client:

        async def recreate() -> None:
            await client.create_ledger("again", deletion_protection=False)
            await client.ledger("again").create_table("t")

        async def load(ledger: Ledger, key: str) -> None:
            await ledger.bulk([BulkLine(key=key, data={})], table="t")

        await recreate()
        # An object is bound by whatever it did first.
        written, loaded, read = (client.ledger("again") for _ in range(3))
        await written.put("t", "k", {})
        await load(loaded, "l")
        await read.get("t", "k")
        await client.delete_ledger("again")
        await recreate()
        for ledger in (written, loaded, read):
            for request in (
                ledger.put("t", "k", {}),
                ledger.add("t", {}),
                ledger.delete("t", "k"),
                ledger.create_table("u"),
                ledger.write([Put("t", "k", {})]),
                ledger.get("t", "k"),
                load(ledger, "k"),
            ):
                with pytest.raises(LedgerReplaced):
                    await request
        assert [each.key async for each in client.ledger("again").scan("t")] == []
        await client.delete_ledger("again")


async def test_a_ledger_created_again_is_called_replaced_and_not_forged(single: Cluster) -> None:
    memory = InProcessMemory()
    async with Client(url_of(single), trust=TrustPolicy.on_first_use(), memory=memory) as client:
        ids = []
        for n in range(2):
            ids.append((await client.create_ledger("twice", deletion_protection=False)).id)
            here = client.ledger("twice")
            await here.create_table("t")
            await here.put("t", "k", {"n": n})
            if n == 0:
                await here.get("t", "k")
                async with Client(url_of(single)) as other:
                    await other.delete_ledger("twice")
                with pytest.raises(Rollback, match="stele checkpoint forget twice"):
                    await client.ledger("twice").get("t", "k")
        for read in (client.ledger("twice").get("t", "k"), client.ledger("twice").checkpoint()):
            with pytest.raises(VerificationFailed, match="deleted and created again") as refused:
                await read
            assert all(each in str(refused.value) for each in [*ids, "stele checkpoint forget twice"])
        memory.forget(client.endpoints, "twice", None)
        assert (await client.ledger("twice").get("t", "k")).data == {"n": 1}


async def test_a_ledger_created_again_is_called_replaced_while_it_is_shorter(single: Cluster) -> None:
    memory, trust = InProcessMemory(), TrustPolicy.on_first_use()
    async with Client(url_of(single), trust=trust, memory=memory) as writer:
        await writer.create_ledger("shorter", deletion_protection=False)
        await writer.ledger("shorter").create_table("t")
        for n in range(5):
            await writer.ledger("shorter").put("t", "k", {"n": n})
        seq = (await writer.ledger("shorter").put("t", "k", {"n": 5})).seq
        await writer.ledger("shorter").get("t", "k")
        async with Client(url_of(single)) as other:
            await other.delete_ledger("shorter")
            await other.create_ledger("shorter", deletion_protection=False)
            await other.ledger("shorter").create_table("t")
            await other.ledger("shorter").put("t", "k", {"n": 9})
        async with Client(url_of(single), trust=trust, memory=memory) as reader:
            for client in (writer, reader):
                for read in (
                    client.ledger("shorter").get("t", "k"),
                    client.ledger("shorter").get("t", "k", as_of_seq=seq),
                    client.ledger("shorter").query("SELECT * FROM t", verify=True),
                ):
                    with pytest.raises(VerificationFailed, match="deleted and created again") as refused:
                        await read
                    assert "stele checkpoint forget shorter" in str(refused.value)
        memory.forget(writer.endpoints, "shorter", None)
        with pytest.raises(Rollback, match="open a new client"):
            await writer.ledger("shorter").get("t", "k")
    async with Client(url_of(single), trust=trust, memory=memory) as client:
        assert await client.ledger("shorter").query("SELECT * FROM t", verify=True) == [{"n": 9}]


async def test_a_client_knows_what_it_has_deleted_itself(single: Cluster) -> None:
    async with Client(url_of(single), trust=TrustPolicy.on_first_use()) as client:
        for n in range(2):
            await client.create_ledger("own", deletion_protection=False)
            here = client.ledger("own")
            await here.create_table("t")
            await here.put("t", "k", {"n": n})
            assert (await here.get("t", "k")).data == {"n": n}
            await client.delete_ledger("own")
            with pytest.raises(NotFound):
                await client.ledger("own").get("t", "k")


async def test_proofs_agree_with_plain_answers_in_every_state(client: Client, ledger: str) -> None:
    """Deleted, erased and dropped things, and tables that took a name, now and as of every block."""
    here = client.ledger(ledger)
    for number in range(2):
        await here.put("cars", "deleted", {"n": number})
        await here.put("cars", "erased", {"n": number})
    await here.delete("cars", "deleted")
    await here.erase("cars", "erased", [1], reason="asked for")
    await here.drop_table("cars")
    await here.create_table("cars")
    await here.write([Put("cars", "erased", {}), Put("default", "deleted", {"n": 2})])
    await here.drop_table("default")
    size = (await here.info()).size

    async def found(verify: bool, table: str, key: str, **asked: int) -> object:
        try:
            return msgspec.structs.replace(
                await here.get(table, key, verify=verify, **asked),  # type: ignore[arg-type]
                proof=None,
                read_seq=-1,
            )
        except NotFound as error:
            return type(error), error.problem and error.problem.slug

    times: list[dict[str, int]] = [{"as_of_seq": seq} for seq in range(0, size, 2)]
    for asked in [{}, {"version": 0}, {"version": 1}, {"version": 2}, *times]:
        for table, key in itertools.product(("cars", "default", "none"), ("deleted", "erased")):
            plain, proved = [await found(verify, table, key, **asked) for verify in (False, True)]
            assert plain == proved, (table, key, asked)
