"""Range proofs from a real node to the client: answers, access, freshness, and streams that end early."""

import itertools
import json
import random
from contextlib import AsyncExitStack, asynccontextmanager
from decimal import Decimal

import aiohttp
import pytest
from aiohttp import web

from node.service import range_proofs
from stele.client import BulkLine, Client, TrustPolicy
from stele.client.errors import Rollback, SteleError, VerificationFailed
from stele.format.index_keys import equal
from stele.verify import KeyRange, RangeRequest
from stele.verify.approvals import RequiredSigners
from tests.client.conftest import url_of
from tests.client.served import serving
from tests.cluster.cluster import Cluster, leader_of
from tests.node.guarded import Guarded
from tests.storage.apply.signing import rule, signers
from tests.verify.range_cases import postings
from tests.waiting import eventually_async

pytestmark = pytest.mark.system

FIELDS = "account STRING", "day DATE", "amount DECIMAL(38, 2)"
ALL = (KeyRange(),)
ROWS = RangeRequest(ALL, rows=True)
FEW = postings(["ann", "bob", "bob"])
LARGE = {key: each | {"note": "x" * 12_000} for key, each in postings(["ann"] * 1_200).items()}
"""More than the buffers of a connection hold."""
TRUST = TrustPolicy.on_first_use()
_names = map("books{}".format, itertools.count())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}) as served:
        yield served


@pytest.fixture
async def client(node):
    async with Client(node.url, token=node.admin, trust=TRUST) as made:
        yield made


async def indexed(client, documents, name=None):
    ledger = client.ledger((await client.create_ledger(name or next(_names))).name)
    await ledger.create_table("postings", FIELDS)
    await ledger.create_index("postings", "by_account", ["account", "day"], provable=True, sum="amount")
    await ledger.bulk([BulkLine(key=key, data=data) for key, data in documents.items()], table="postings")
    return ledger


@pytest.fixture
async def large(client):
    """One ledger for all tests that need a long stream."""
    if "large" not in [each.name for each in await client.ledgers()]:
        await indexed(client, LARGE, "large")
    return client.ledger("large")


async def everything(proof):
    found = []
    while rows := await proof.next_rows():
        found += [(each.key, each.data) for each in rows]
    return found, await proof.totals()


async def proved(ledger, request=ROWS, read=everything, index="by_account", **options):
    return await ledger._parts["IndexProofs"].read_ranges("postings", index, request, read, **options)


async def slug_of(call):
    with pytest.raises(SteleError) as raised:
        await call
    return raised.value.slug


def path_of(ledger):
    return f"{ledger.path}/tables/postings/indexes/by_account/proof"


def scanned(documents, low="", high="\U0010ffff"):
    rows = [(key, each) for key, each in documents.items() if low <= each["account"] <= high]
    rows.sort(key=lambda row: (row[1]["account"], row[1]["day"], row[0]))
    return rows, [(len(rows), sum(int(Decimal(each["amount"]) * 100) for _, each in rows))]


async def test_ranges_equal_a_scan_after_writes_deletes_and_erasures(client):
    draw, accounts = random.Random(1), ["", "a", "a\0", "ann", "bob", "zoë\n\u2028", "😀"]
    documents = postings(draw.choices(accounts, k=400))
    documents['odd "\\😀'] = documents["p1"] | {"numbers": [1e21, 1e-7, 0.1, 2**53 - 1]}
    ledger = await indexed(client, documents)
    for _ in range(10):
        changed, deleted, erased = draw.sample(sorted(documents), 3)
        documents[changed] = documents.pop(deleted)
        del documents[erased]
        await ledger.put("postings", changed, documents[changed])
        await ledger.erase("postings", erased, "all", reason="asked for")
        await ledger.delete("postings", deleted)
        low, high = sorted(draw.choices(accounts, k=2))
        bounds = KeyRange.of(equal([low]).low, equal([high]).high)
        rows, totals = scanned(documents, low, high)
        assert await proved(ledger, RangeRequest((bounds,) * 2)) == ([], totals * 2)
        assert await proved(ledger, RangeRequest((bounds,), rows=True)) == (rows, totals)
        last, _ = await proved(ledger, RangeRequest((bounds, *ALL), rows=True, descending=True, limit=9))
        assert 9 <= len(last) < 9 + 32
        assert last == rows[::-1][: len(last)]
    assert await proved(ledger) == scanned(documents)
    assert await proved(ledger, RangeRequest((bounds,) * 1_000)) == ([], totals * 1_000)
    inverted = KeyRange(bounds.high, bounds.low)
    assert await proved(ledger, RangeRequest((inverted,), rows=True)) == ([], [(0, 0)])


async def test_keys_chosen_for_depth_are_proved(client):
    documents = postings(["a" * 240] * 33 + ["a" * length + last for length in range(239) for last in "bq"])
    ledger = await indexed(client, documents)
    assert await proved(ledger) == scanned(documents)
    bounds = KeyRange.of(equal(["a" * 240]).low, equal(["a" * 900]).high)
    assert (await proved(ledger, RangeRequest((bounds,))))[1] == scanned(documents, high="a" * 900)[1]


async def test_a_new_index_is_proved_at_once_and_others_say_why_not(client):
    ledger = await indexed(client, {})
    assert await proved(ledger) == ([], [(0, 0)])
    await ledger.declare_table("postings", [*FIELDS, "fee INT"])
    await ledger.put("postings", "p0", FEW["p0"])
    await ledger.create_index("postings", "new", ["day"], provable=True)
    assert await proved(ledger, index="new") == ([("p0", FEW["p0"])], [(1, 0)])
    await ledger.create_index("postings", "plain", ["amount"])
    await ledger.drop_index("postings", "new")
    slugs = [await slug_of(proved(ledger, index=each)) for each in ("plain", "new")]
    assert slugs == ["index-not-provable", "index-unknown"]
    await ledger.drop_table("postings")
    assert await slug_of(proved(ledger)) == "table-dropped"
    assert (await ledger._parts["IndexProofs"].table_guess("postings")).state == "dropped"


async def test_an_index_that_is_being_built_has_no_proof(client, monkeypatch):
    ledger = await indexed(client, postings(["ann"] * 2_500))
    with monkeypatch.context() as paused:
        paused.setattr("node.ledger.indexing.Indexing._next", lambda _: None)
        paused.setattr("node.api.v1.indexes.POLLING_CLIENT_WAIT_S", 0)
        await ledger._request_index("postings", "by_day", ["day"], unique=False, provable=True, sum=None)
        assert await slug_of(proved(ledger, index="by_day")) == "index-building"
    await ledger.put("postings", "new", FEW["p0"])

    async def is_ready():
        return (await ledger.index("postings", "by_day")).state == "ready"

    await eventually_async(is_ready)
    assert await proved(ledger, RangeRequest(ALL), index="by_day") == ([], [(2_501, 0)])


async def test_bad_requests_are_refused_and_a_total_is_not_streamed(node, client):
    path = path_of(await indexed(client, FEW))
    bodies = [{"ranges": [{"low": each}]} for each in ("4", "4A", "40\n", " 40 ", "zz", "40" * 258, 64, None)]
    bodies += [{}, {"ranges": [{}] * 1_001}, {"ranges": [], "limit": 0}, {"ranges": [], "row": True}]
    assert {node.send(node.admin, "POST", path, each).slug for each in bodies} == {"invalid-field"}
    assert node.send(node.admin, "POST", f"{path}?as_of_seq=1", {"ranges": []}).slug == "unknown-parameter"
    assert "Content-Length" in node.send(node.admin, "POST", path, {"ranges": [{}]}).headers


async def test_only_readers_of_the_table_get_proofs(node, client):
    ledger = await indexed(client, FEW)
    token = node.token("clerk", "reader", ledger=ledger.name, table="postings")
    async with Client(node.url, token=token, trust=TRUST) as clerk:
        assert (
            (await clerk.ledger(ledger.name)._parts["IndexProofs"].table_guess("postings"))
            .indexes[0]
            .provable
        )
        assert await proved(clerk.ledger(ledger.name)) == scanned(FEW)
    for token in (
        node.token("auditor", "auditor", "writer"),
        node.token("other", "reader", ledger=ledger.name, table="_index_roots"),
    ):
        assert node.send(token, "POST", path_of(ledger), {"ranges": [{}]}).slug == "forbidden"


async def test_rows_have_the_signatures_that_were_demanded_when_they_were_written(node, client):
    documents, (ada,) = postings(["ann"] * 50), signers("ada")
    ledger = await indexed(client, documents)
    documents["signed"] = FEW["p1"]
    signed = await client.ledger(ledger.name, signer=ada).put("postings", "signed", FEW["p1"])

    async def demanding(since_seq, request=ROWS):
        trust = TRUST.requiring(RequiredSigners("postings", (ada.verifier_key(),), since_seq=since_seq))
        async with Client(node.url, token=node.admin, trust=trust) as reader:
            return await proved(reader.ledger(ledger.name), request)

    assert await demanding(signed.seq) == scanned(documents)
    for arguments in ((0,), (signed.seq, RangeRequest(ALL))):
        with pytest.raises(VerificationFailed):
            await demanding(*arguments)
    await ledger.set_approval_rules("postings", [rule("put", 1, [ada])])
    assert await proved(ledger) == scanned(documents)


@asynccontextmanager
async def through(node, ledger, change):
    """The ledger behind a proxy that changes range proofs."""

    async def handle(request):
        answer = node.send(node.admin, request.method, request.raw_path, await request.read() or None)
        body = change(answer.body) if request.path.endswith("/proof") else answer.body
        return web.Response(body=body, status=answer.status)

    async with serving(handle) as url, Client(url, trust=TRUST, only_these=True) as client:
        yield client.ledger(ledger.name)


@pytest.mark.parametrize("rows", [False, True])
@pytest.mark.parametrize("has_written", [False, True])
async def test_a_root_older_than_the_client_has_seen_or_written_is_a_rollback(
    node, client, rows, has_written
):
    ledger, request, bodies = await indexed(client, FEW), RangeRequest(ALL, rows=rows), []
    async with through(node, ledger, lambda body: bodies.append(body) or bodies[0]) as deceived:
        await proved(deceived, request)
        await (deceived if has_written else ledger).put("postings", "new", FEW["p0"])
        if not has_written:
            await deceived.get("postings", "new")
        with pytest.raises(Rollback):
            await proved(deceived, request)


def truncated(body):
    return b"".join(body.splitlines(keepends=True)[:-1])


@pytest.mark.parametrize("rows", [False, True])
async def test_changed_proofs_fail(node, client, rows):
    ledger = await indexed(client, FEW)
    for change in (
        truncated,
        lambda body: b"",
        lambda body: body + body.splitlines(keepends=True)[-1],
        lambda body: body.replace(b'"erased":0', b'"erased":1'),
    ):
        async with through(node, ledger, change) as deceived:
            with pytest.raises(VerificationFailed):
                await proved(deceived, RangeRequest(ALL, rows=rows))


async def test_a_stream_that_a_proxy_ends_once_is_no_forgery(node, client):
    changes = [bytes, truncated]
    async with through(node, await indexed(client, FEW), lambda body: changes.pop()(body)) as ledger:
        assert await proved(ledger) == scanned(FEW)


async def interrupted(ledger, interrupt):
    """The rows of a stream whose reader first waits for `interrupt`, and the index of each attempt."""
    attempts = []

    async def read(proof):
        attempts.append(proof.index)
        if len(attempts) == 1:
            await interrupt()
        return await everything(proof)

    return dict((await proved(ledger, read=read))[0]), attempts


async def test_a_stream_shows_one_seal_while_its_table_changes(large):
    last = scanned(LARGE)[0][-1][0]

    async def change():
        await large.put("postings", last, FEW["p0"])
        await large.get("postings", last)

    rows, attempts = await interrupted(large, change)
    assert (rows[last], len(attempts)) == (LARGE[last], 1)


async def test_an_erasure_ends_a_stream_and_the_client_reads_again(large):
    rows, attempts = await interrupted(
        large, lambda: large.erase("postings", "p7", "all", reason="asked for")
    )
    assert rows.keys() == LARGE.keys() - {"p7"}
    assert [each.erased for each in attempts] == [0, 1]


async def test_a_stalled_stream_does_not_keep_erased_contents_of_another_ledger(
    node, client, large, monkeypatch
):
    monkeypatch.setattr(range_proofs, "PROOF_CLEARING_TIMEOUT_S", 0.0)
    monkeypatch.setattr(range_proofs, "_WATCH_S", 0.01)
    other = await indexed(client, FEW)
    node.node.services.store.engine.flush()

    async def is_cleared():
        return not node.node.services.store.clearing.pending()

    async def erase():
        await other.erase("postings", "p0", "all", reason="asked for")
        await eventually_async(lambda: node.run(is_cleared()), within_s=25)  # Before a reset for stalling.

    await eventually_async(lambda: node.run(is_cleared()))
    assert len((await interrupted(large, erase))[1]) == 2


async def test_a_revoked_role_ends_a_stream(node, large):
    async def revoke():
        assert node.send(node.admin, "DELETE", "/v1/access/grants/leaver/reader").status < 300

    async with Client(node.url, token=node.token("leaver", "reader"), trust=TRUST) as leaver:
        assert await slug_of(interrupted(leaver.ledger("large"), revoke)) == "forbidden"


async def test_streams_are_limited_and_totals_are_not(node, large, monkeypatch):
    monkeypatch.setattr(range_proofs, "PROOF_STREAMS_MAX", 2)
    tokens = node.admin, node.admin, node.token("second", "reader"), node.token("third", "reader")
    async with aiohttp.ClientSession(node.url) as session, AsyncExitStack() as stack:
        statuses, body = [], json.dumps({"ranges": [{}], "rows": True})
        for token in tokens:
            sent = session.post(path_of(large), data=body, headers={"Authorization": f"Bearer {token}"})
            statuses.append((await stack.enter_async_context(sent)).status)
        assert statuses == [200, 503, 200, 503]
        assert (await proved(large, RangeRequest(ALL)))[1][0].entries > 1_000
    assert await proved(large, read=lambda proof: proof.next_rows())


@pytest.mark.slow
async def test_a_proof_survives_the_death_of_the_leader(tmp_path):
    with Cluster(tmp_path).running() as three:
        trust = TrustPolicy(three.verifier_key)
        async with aiohttp.ClientSession() as session, Client(url_of(three), trust=trust) as client:
            documents = LARGE | {f"big{n}": FEW["p1"] | {"note": "x" * 1_000_000} for n in range(32)}
            ledger = await indexed(client, documents)
            for url, consistency in itertools.product(url_of(three).split(","), ("strong", "snapshot")):
                async with Client(url, trust=trust, only_these=True) as one:
                    options = {"consistency": consistency, "min_seq": await ledger.known_size() - 1}
                    assert await proved(one.ledger(ledger.name), **options) == scanned(documents)
            totals = []

            async def kill():
                three.kill(await leader_of(session, three))
                totals.extend((await proved(ledger, RangeRequest(ALL)))[1])

            rows, attempts = await interrupted(ledger, kill)
            assert (rows, totals, len(attempts)) == (documents, scanned(documents)[1], 2)
