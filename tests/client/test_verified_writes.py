"""Writes with verify=True against a real node, directly and through a proxy that lies or fails."""

import asyncio
import json
from contextlib import asynccontextmanager
from decimal import Decimal

import pytest
from aiohttp import ClientSession, web
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

import stele.verify.checkpoint
import stele.verify.proof
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys.key_rotation import add_log_key, remove_former, rotate_log, rotate_replica
from stele.client import (
    BlockingClient,
    Client,
    ConstraintViolation,
    Delete,
    Invalid,
    Put,
    TrustPolicy,
    Unavailable,
    Update,
    VerificationFailed,
    VersionMismatch,
    WriteUnverified,
)
from stele.client.queries.postgres import Statement
from stele.client.trust import policy
from stele.format.note import SigningKey
from stele.verify import verify_receipt
from stele.verify.note import VerifierKey
from tests.client.conftest import url_of
from tests.client.served import drop, problem, serving
from tests.node.served import ServedNode
from tests.node.trust.test_keys import keys_of, log_key, restarted, until_recorded, until_signed_by

AUTHOR = SigningKey("ada", Ed25519PrivateKey.from_private_bytes(bytes(32)))


@pytest.fixture
async def trust(books):
    return TrustPolicy((await books.info()).verifier_key)


class Proxy:
    """Records requests. Its hooks change the requests that write, and their responses."""

    def __init__(self):
        self.seen = []
        self.request = lambda path, body: (path, body)
        self.response = lambda members: members
        self.read = None
        self.losses = 0
        self.method = None
        self.dropped_headers = {"Content-Length"}
        self.added_headers = {}


@pytest.fixture
def proxy():
    return Proxy()


@pytest.fixture
def opened(single, accounts, trust, proxy):
    @asynccontextmanager
    async def open_ledger(signer=None, **options):
        async def handle(request):
            path, body = request.raw_path, await request.read()
            proxy.seen.append(request.path)
            writes = request.method != "GET"
            if writes:
                path, body = proxy.request(path, body)
            elif proxy.read is not None:
                return await proxy.read()
            method = (writes and proxy.method) or request.method
            headers = {
                name: each for name, each in request.headers.items() if name not in proxy.dropped_headers
            } | (proxy.added_headers if "proof=true" in path and writes else {})
            async with http.request(method, url_of(single) + path, data=body, headers=headers) as sent:
                text = await sent.read()
            if writes and "proof=true" in path and sent.ok:
                if proxy.losses:
                    proxy.losses -= 1
                    return drop(request)
                text = json.dumps(proxy.response(json.loads(text))).encode()
            return web.Response(status=sent.status, body=text, content_type=sent.content_type)

        async with (
            ClientSession() as http,
            serving(handle) as url,
            Client(url, trust=trust, only_these=True, **options) as client,
        ):
            ledger = client.ledger(accounts, signer=signer)
            await ledger.get("t", "a")
            proxy.seen.clear()
            yield ledger

    return open_ledger


async def transact(ledger, **options):
    async def work(transaction):
        await transaction.put("t", "b", {"n": 7})
        await transaction.update("t", "a", add={"n": 5})
        return transaction

    return (await ledger.transact(work, verify=True, **options)).committed


CALLS = {
    "put": lambda ledger, **options: ledger.put("t", "b", {"n": 7}, verify=True, **options),
    "add": lambda ledger, **options: ledger.add("t", {"n": 7}, verify=True, **options),
    "update": lambda ledger, **options: ledger.update("t", "a", add={"n": 5}, verify=True, **options),
    "delete": lambda ledger, **options: ledger.delete("t", "b", verify=True, **options),
    "write": lambda ledger, **options: ledger.write(
        [Put("t", "b", {"n": 7}), Update("t", "a", add={"n": 5})], verify=True, **options
    ),
    "transact": transact,
}


SOME_CALLS = [
    each if each in ("put", "transact") else pytest.param(each, marks=pytest.mark.extended) for each in CALLS
]


def revisions_of(result):
    return getattr(result, "revisions", [result])


def without_proofs(members):
    for each in (members, *members.get("revisions", ())):
        for name in ("proof", "previous", "extends"):
            each.pop(name, None)
    return members


async def assert_receipts(result, books, trust):
    for each in revisions_of(result):
        proved = verify_receipt(each.receipt(), trust.offline()).proven.revision
        stored = [revision async for revision in books.history(each.table, each.key)]
        assert (proved.version, proved.seq, proved.data) == (each.version, result.seq, stored[0].data)


@pytest.mark.parametrize("call", CALLS)
async def test_a_write_has_receipts_without_a_further_request(call, opened, proxy, books, trust):
    async with opened() as ledger:
        result = await CALLS[call](ledger)
    assert call == "transact" or len(proxy.seen) == 1
    await assert_receipts(result, books, trust)


@pytest.mark.parametrize("call", CALLS)
async def test_a_lost_response_and_missing_proofs_write_once(call, opened, proxy, books, trust):
    proxy.losses, proxy.response = 1, without_proofs
    async with opened() as ledger:
        result = await CALLS[call](ledger)
    assert not proxy.losses
    await assert_receipts(result, books, trust)
    assert [each.version for each in revisions_of(result)] in ([0], [1], [1, 1])


def replacing(old, new):
    return lambda path, body: (path.replace(old, new), body.replace(old.encode(), new.encode()))


def dropping_an_operation(path, body):
    return path, json.dumps({"operations": json.loads(body)["operations"][:1]}).encode()


def adding_an_operation(path, body):
    extra = {"op": "put", "table": "t", "key": "z", "data": {}}
    return path, json.dumps({"operations": [*json.loads(body)["operations"], extra]}).encode()


@pytest.mark.parametrize("has_proofs", [True, pytest.param(False, marks=pytest.mark.extended)])
@pytest.mark.parametrize(
    ("call", "alter"),
    [
        *[(call, replacing('"n":7', '"n":8')) for call in ("put", "add", "write", "transact")],
        *[(call, replacing('"n":5', '"n":6')) for call in ("update", "write", "transact")],
        *[(call, replacing("/documents/b", "/documents/a")) for call in ("put", "delete", "transact")],
        ("put", replacing("/tables/t/", "/tables/cars/")),
        ("write", dropping_an_operation),
        ("write", adding_an_operation),
    ],
)
async def test_an_altered_request_fails(call, alter, has_proofs, opened, proxy):
    proxy.request = alter
    if not has_proofs:
        proxy.response = without_proofs
    async with opened() as ledger:
        with pytest.raises(VerificationFailed) as failure:
            await CALLS[call](ledger)
    assert failure.value.may_have_happened
    assert failure.value.written is not None
    assert sum(path.endswith("/commit") for path in proxy.seen) <= 1


@pytest.mark.parametrize(
    "lie", [{"version": 0}, {"version": 2}, {"seq": 1}, {"tx": "0" * 32}, {"info": {}}, {"proof": {}}]
)
async def test_an_altered_response_fails(lie, opened, proxy):
    proxy.response = lambda members: members | lie
    async with opened() as ledger:
        with pytest.raises(VerificationFailed):
            await CALLS["put"](ledger)


async def test_a_write_to_another_key_cannot_be_renamed(opened, proxy):
    proxy.request = replacing("/documents/b", "/documents/a")
    proxy.response = lambda members: members | {"key": "b"}
    async with opened() as ledger:
        with pytest.raises(VerificationFailed, match="key of the leaf"):
            await CALLS["put"](ledger)


async def test_a_write_that_lost_its_precondition_fails(opened, proxy):
    proxy.dropped_headers.add("If-Match")
    async with opened() as ledger:
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await CALLS["put"](ledger, if_version=5)


async def test_a_put_does_not_prove_a_delete(opened, proxy):
    put = {"op": "put", "table": "t", "key": "b", "data": {}}
    proxy.request = lambda path, _: (path, json.dumps({"operations": [put]}).encode())
    async with opened() as ledger:
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await ledger.write([Delete("t", "b")], verify=True)


async def test_an_add_that_replaces_a_document_fails(opened, proxy):
    proxy.method, proxy.request = "PUT", replacing("/documents", "/documents/a")
    async with opened() as ledger:
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await CALLS["add"](ledger)


async def test_one_revision_does_not_prove_two_equal_updates(opened, proxy):
    twice = [Update("t", "a", add={"n": 5})] * 2
    async with opened() as ledger:
        made = await ledger.write(twice, verify=True)
        assert [each.data for each in made.revisions] == [{"n": 1005}, {"n": 1010}]
        proxy.request = dropping_an_operation
        proxy.response = lambda members: members | {"revisions": members["revisions"] * 2}
        with pytest.raises(VerificationFailed):
            await ledger.write(twice, verify=True)


async def test_an_update_returns_the_proved_document(opened, proxy):
    proxy.response = lambda members: members | {"data": {"n": 1}}
    async with opened() as ledger:
        assert (await CALLS["update"](ledger)).data == {"n": 1005}


@pytest.mark.parametrize("keeps_info", [True, False])
@pytest.mark.parametrize("call", ["put", "write", "transact"])
async def test_an_older_answer_for_equal_content_fails(call, keeps_info, opened, proxy):
    """The second client is opened first, so that it has seen no later checkpoint."""
    answers = []

    def replay(members):
        answers.append(members)
        return answers[0] if keeps_info else answers[0] | {"info": members["info"]}

    proxy.response = replay
    async with opened() as second, opened() as first:
        await CALLS[call](first)
        with pytest.raises(VerificationFailed, match="request"):
            await CALLS[call](second)


@pytest.mark.parametrize("call", SOME_CALLS)
async def test_a_failure_after_the_commit_is_settled_by_its_key(call, opened, proxy, books):
    async def refuse():
        return problem("forbidden", 403)

    async with opened() as ledger:
        proxy.response, proxy.read = without_proofs, refuse
        with pytest.raises(WriteUnverified) as failure:
            await CALLS[call](ledger)
        error = failure.value
        assert (error.may_have_happened, error.retryable) == (True, False)
        proxy.response, proxy.read = dict, None
        later = await books.put("t", "b", {"n": 0})
        again = await CALLS[call](ledger, idempotency_key=error.idempotency_key)
    assert again.seq == error.written.seq < later.seq
    assert all(each.receipt() for each in revisions_of(again))


async def test_a_deadline_and_a_cancellation_say_that_the_write_happened(opened, proxy, monkeypatch):
    monkeypatch.setattr("stele.client.proofs.writes.VERIFY_GRACE_S", -3600)
    is_reading = asyncio.Event()

    async def unavailable():
        is_reading.set()
        return problem("no-leader", 503, retryable=True)

    async with opened() as ledger:
        proxy.response, proxy.read = without_proofs, unavailable
        with pytest.raises(WriteUnverified) as failure:
            await transact(ledger)
        assert not isinstance(failure.value, Unavailable)
        assert sum(path.endswith("/commit") for path in proxy.seen) == 1
        monkeypatch.undo()
        is_reading.clear()
        task = asyncio.create_task(CALLS["put"](ledger))
        await is_reading.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError) as cancellation:
            await task
    assert "acknowledged" in cancellation.value.__notes__[0]


async def test_a_check_that_cannot_run_is_refused_before_the_commit(opened, books):
    async def work(transaction):
        await transaction.put("t", "b", {"n": 7})
        with pytest.raises(Invalid):
            await transaction.query("UPDATE t SET n = 1")

    size = (await books.put("t", "c", {})).seq
    for call in CALLS.values():
        with pytest.raises(Invalid, match="trust policy"):
            await call(books)
    async with opened() as ledger:
        with pytest.raises(Invalid, match="statement"):
            await ledger.transact(work, verify=True)
        with pytest.raises(Invalid, match="at most"):
            await ledger.write([Put("t", str(n), {}) for n in range(1_001)], verify=True)
        with pytest.raises(VersionMismatch):
            await ledger.put("t", "b", {}, if_version=9, verify=True)
    assert max([each.seq async for each in books.scan("t")]) == size


async def test_a_result_differs_only_by_its_receipt(opened):
    async with opened() as ledger:
        plain = await ledger.put("t", "b", {}, idempotency_key="k")
        verified = await ledger.put("t", "b", {}, idempotency_key="k", verify=True)
    assert (verified, dict(verified)) == (plain, dict(plain))
    with pytest.raises(Invalid):
        plain.receipt()


async def test_the_steps_of_a_transaction_add_up(opened, proxy):
    async def work(transaction):
        await transaction.query("SELECT * FROM t")
        await transaction.put("t", "c", {"n": 1})
        for key in "abca":
            await transaction.update("t", key, add={"n": 1})
        await transaction.delete("t", "b")

    async with opened() as ledger:
        await ledger.transact(work, verify=True)
        await ledger.transact(lambda transaction: transaction.get("t", "a"), verify=True)
        proxy.response = lambda members: {"tx": members["tx"], "revisions": []}
        with pytest.raises(VerificationFailed, match="lacks"):
            await ledger.transact(lambda transaction: transaction.delete("t", "c"), verify=True)


async def test_a_transaction_may_undo_its_own_writes(opened, proxy):
    def undoing(key, *others):
        async def work(transaction):
            for each in (key, *others):
                await transaction.put("t", each, {"n": 1})
            await transaction.delete("t", key)

        return work

    async with opened() as ledger:
        for keys in (["new"], ["new", "c"], ["b", "c"]):
            await ledger.transact(undoing(*keys), verify=True)
        # The delete goes to another document, and the response hides that the first one stays.
        proxy.request = lambda path, body: (
            path if body else path.replace("/documents/a", "/documents/c"),
            body,
        )
        proxy.response = lambda members: members | {"revisions": []}
        with pytest.raises(VerificationFailed, match="lacks"):
            await ledger.transact(undoing("a"), verify=True)


async def test_signed_writes(opened, proxy, books, trust):
    def unsigned(path, body):
        members = json.loads(body)
        del members["operations"][0]["signed"]
        return path, json.dumps(members).encode()

    async with opened(AUTHOR) as ledger:
        for call in ("put", "add", "delete"):
            await assert_receipts(await CALLS[call](ledger), books, trust)
        made = await ledger.write([Put("t", "c", {"n": 1}), Delete("t", "a")], verify=True)
        await assert_receipts(made, books, trust)
        await ledger.transact(lambda transaction: transaction.query("UPDATE t SET n = 2"), verify=True)
        proxy.request = unsigned
        with pytest.raises(VerificationFailed, match="signature"):
            await CALLS["put"](ledger)


async def run(books, text):
    return [each async for each in books.postgres().run(Statement(text))]


async def test_declared_tables(opened, books):
    columns = (
        "id serial PRIMARY KEY, amount numeric(30,2), at timestamptz, state text DEFAULT 'new', old text"
    )
    await run(books, f"CREATE TABLE fees ({columns})")
    long = "12345678901234567890.1"
    row = {"id": 1, "amount": 1.5, "at": "2026-01-01T01:00:00+01:00", "old": "x"}
    async with opened() as ledger:
        added = await ledger.add("fees", row, verify=True, idempotency_key="first")
        assert json.loads(added.receipt())["proof"]["document"]["revision"]["data"]["amount"] == "1.50"
        await run(books, "ALTER TABLE fees DROP COLUMN old")
        updated = await ledger.update("fees", added.key, add={"amount": 0.25}, verify=True)
        assert (updated.data["amount"], "old" in updated.data) == (Decimal("1.75"), False)
        operation = f'{{"op":"update","table":"fees","key":"{added.key}","%s":{{"amount":{long}}}}}'
        for member, amount in (("set", Decimal(long)), ("add", 2 * Decimal(long))):
            made = await ledger.write_json(f'{{"operations":[{operation % member}]}}'.encode(), verify=True)
            assert made.revisions[0].data["amount"] == amount
        # The repeat is judged by the declaration of its block.
        await run(books, "ALTER TABLE fees DROP COLUMN amount")
        assert await ledger.add("fees", row, verify=True, idempotency_key="first") == added


@pytest.mark.extended
async def test_a_transaction_beyond_the_nodes_bound_is_proved_by_reads(opened, proxy, trust):
    async with opened() as ledger:
        made = await ledger.write([Put("t", str(n), {"n": n}) for n in range(101)], verify=True)
    assert verify_receipt(made.revisions[100].receipt(), trust.offline()).proven.revision.data == {"n": 100}


@pytest.fixture
def signature_checks(monkeypatch):
    notes, parse = [], stele.verify.checkpoint.parse_checkpoint
    for module in (stele.verify.proof, policy):
        monkeypatch.setattr(module, "parse_checkpoint", lambda *args: notes.append(args[0]) or parse(*args))
    return notes


async def entries_of(client):
    return (await client.cluster()).commit_index


@pytest.mark.parametrize("writers", [1, 16])
async def test_writers_share_requests_entries_and_signature_checks(
    writers, single, opened, proxy, signature_checks
):
    async def write(number):
        for n in range(10):
            await ledger.put("t", f"k{number}", {"n": n}, verify=True)

    async with opened() as ledger, Client(url_of(single)) as client:
        signature_checks.clear()
        before = await entries_of(client)
        await asyncio.gather(*map(write, range(writers)))
        entries = await entries_of(client) - before
    assert len(signature_checks) == len(set(signature_checks)) <= entries
    if writers == 1:
        assert (len(proxy.seen), entries) == (10, 10)
    else:
        assert max(len(proxy.seen), entries) < 10 * writers / 2


async def test_a_verified_get_brings_its_consistency_proof(opened, proxy, books, signature_checks):
    async with opened() as ledger:
        signature_checks.clear()
        for n in range(3):
            await books.put("t", "b", {"n": n})
            await ledger.get("t", "b")
    assert len(proxy.seen) == len(signature_checks) == 3


async def test_a_false_consistency_proof_fails(opened, proxy):
    proxy.response = lambda members: members | {"extends": members["extends"] | {"path": ["00" * 32]}}
    async with opened() as ledger:
        with pytest.raises(VerificationFailed, match="extends"):
            await CALLS["put"](ledger)


@pytest.mark.extended
@pytest.mark.parametrize("is_cosigned", [False, True])
def test_a_write_follows_changed_keys(is_cosigned, tmp_path):
    with ServedNode(tmp_path, {"seal_interval_s": 0.05}) as node:
        node.ledger("cars")
        first = keys_of(node)["n0"][0]
        until_signed_by(node, SYSTEM_LEDGER, [VerifierKey.parse(first)])
        quorum = f"witness n0 {first}\nquorum n0" if is_cosigned else "quorum none"
        old = TrustPolicy.parse(f"log {log_key(node, 'cars')}\n{quorum}\n")
        add_log_key(node.config)
        rotate_log(node.config)
        following = rotate_replica(node.config, ml_dsa=False)[0]
        until_signed_by(node, SYSTEM_LEDGER, [VerifierKey.parse(first), VerifierKey.parse(following)])
        until_recorded(node)
        remove_former(node.config)
        restarted(node)
        with BlockingClient(node.url, trust=old) as client:
            written = client.ledger("cars").put("cars", "a", {"n": 1}, verify=True)
        assert written.version == 0
        assert verify_receipt(written.receipt(), log_key(node, "cars")).proven.revision.data == {"n": 1}


@pytest.mark.extended
def test_a_local_ledger(tmp_path):
    with stele.open(tmp_path / "books") as ledger:
        ledger.create_table("t")
        assert json.loads(ledger.put("t", "k", {}, verify=True).receipt())["version"] == 0
    ledger.close(wait=True)


def test_the_blocking_client(single, accounts):
    def work(transaction):
        transaction.update("t", "a", add={"n": 1})
        return transaction

    with BlockingClient(url_of(single), trust=TrustPolicy.on_first_use()) as client:
        ledger = client.ledger(accounts)
        assert json.loads(ledger.put("t", "b", {}, verify=True).receipt())["key"] == "b"
        (made,) = ledger.transact(work, verify=True).committed.revisions
        assert json.loads(made.receipt())["proof"]["document"]["revision"]["data"] == {"n": 1001}


@pytest.mark.parametrize(
    ("operation", "extra_key", "is_hidden"),
    [(Update("t", "a", add={"n": 5}), "a", True), (Delete("t", "b"), "z", False)],
)
async def test_a_block_has_only_what_was_sent(operation, extra_key, is_hidden, opened, proxy):
    extra = {"op": "put", "table": "t", "key": extra_key, "data": {"n": 0}}
    proxy.request = lambda path, body: (
        path,
        json.dumps({"operations": [extra, *json.loads(body)["operations"]]}).encode(),
    )
    proxy.response = lambda members: members | {"revisions": members["revisions"][is_hidden:]}
    async with opened() as ledger:
        with pytest.raises(VerificationFailed, match="not sent"):
            await ledger.write([operation], verify=True)


async def test_a_lost_condition_on_a_written_document_fails(opened, proxy, books):
    await run(books, "CREATE TABLE users (id int PRIMARY KEY)")
    await books.delete("t", "b")
    async with opened() as ledger:
        assert (await CALLS["put"](ledger, if_absent=True)).version == 2
        twice = [Put("t", "b", {})] * 2
        await ledger.write(twice, conditions=[{"table": "t", "key": "b", "version": 2}], verify=True)
        added = await ledger.add("users", {"id": 1}, verify=True)
        proxy.dropped_headers.add("If-None-Match")
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await CALLS["put"](ledger, if_absent=True)
        proxy.request = replacing('"key":"b","version"', '"key":"z","version"')
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await CALLS["write"](ledger, conditions=[{"table": "t", "key": "b", "version": None}])
        proxy.request = dropping_an_operation
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await ledger.write(twice[:1], conditions=[{"table": "t", "key": "b", "version": 0}], verify=True)
        proxy.method, proxy.request = "PUT", replacing("/documents", f"/documents/{added.key}")
        with pytest.raises(VerificationFailed, match="not what was sent"):
            await ledger.add("users", {"id": 1}, verify=True)


@pytest.mark.parametrize("call", SOME_CALLS)
async def test_a_block_has_the_context_that_was_sent(call, opened, proxy, books):
    async with opened() as ledger:
        own = ledger.with_context({"user": "Adä", "n": 1.0})
        await CALLS[call](own)
        for sender, headers in [(own, {"Stele-Context": "{}"}), (ledger, {"Stele-Context": "{}"}), (own, {})]:
            await books.put("t", "b", {})
            proxy.dropped_headers.add("Stele-Context")
            proxy.added_headers = headers
            with pytest.raises(VerificationFailed, match="context"):
                await CALLS[call](sender)


async def test_a_repeat_with_another_or_an_erased_context_is_not_called_forged(opened, proxy):
    async with opened() as ledger:
        own = ledger.with_context({"user": "Ada"})
        first = await CALLS["put"](own, idempotency_key="k")
        assert await CALLS["put"](own, idempotency_key="k") == first
        for other in (ledger, ledger.with_context({"user": "Bob"})):
            with pytest.raises(WriteUnverified, match="context"):
                await CALLS["put"](other, idempotency_key="k")
        # As after an erasure between the commit and its response.
        proxy.response = lambda members: members | {"context": members["context"] | {"salt": None}}
        with pytest.raises(WriteUnverified, match="context"):
            await CALLS["put"](own, idempotency_key="k")


async def test_a_read_without_a_proof_refutes_nothing(opened, proxy):
    async def unknown():
        return problem("ledger-unknown", 404)

    async def undoing(transaction):
        await transaction.put("t", "new", {})
        await transaction.delete("t", "new")

    async with opened() as ledger:
        proxy.response, proxy.read = without_proofs, unknown
        with pytest.raises(WriteUnverified):
            await CALLS["put"](ledger)
        with pytest.raises(WriteUnverified):
            await ledger.transact(undoing, verify=True)
        proxy.response = lambda members: members | {"extends": None}
        with pytest.raises(WriteUnverified):
            await CALLS["put"](ledger)


@pytest.mark.parametrize("action", ["SET NULL", "CASCADE"])
async def test_a_cascade_is_not_called_forged(action, opened, books):
    await run(books, "CREATE TABLE users (id int PRIMARY KEY)")
    await run(
        books, f"CREATE TABLE carts (id int PRIMARY KEY, buyer int REFERENCES users ON DELETE {action})"
    )
    users = [(await books.add("users", {"id": n})).key for n in range(5)]
    for n in range(2):
        await books.add("carts", {"id": n, "buyer": n})

    def deleting(n, *, puts):
        async def work(transaction):
            if puts:
                await transaction.put("carts", users[n], {"id": n, "buyer": n})
            await transaction.delete("users", users[n])

        return work

    async with opened() as ledger:
        await ledger.with_context({"user": "Ada"}).transact(deleting(0, puts=False), verify=True)
    for n in (1, 2):
        async with opened() as ledger:
            with pytest.raises(WriteUnverified, match="foreign key"):
                await ledger.transact(deleting(n, puts=True), verify=True)
    async with opened() as ledger:  # After a first put, a client may hold back those of the same table.
        for n in (3, 4):
            await ledger.transact(deleting(n, puts=True), idempotency_key=f"user-{n}")
        assert await ledger.query("SELECT id FROM carts WHERE buyer >= 3") == []


@pytest.mark.parametrize("action", ["SET NULL", "CASCADE"])
async def test_cascaded_revisions_have_receipts(action, opened, proxy, books, trust):
    await run(books, "CREATE TABLE users (id int PRIMARY KEY)")
    await run(
        books, f"CREATE TABLE carts (id int PRIMARY KEY, buyer int REFERENCES users ON DELETE {action})"
    )
    await books.write([Put("users", n, {"id": int(n)}) for n in "012"])
    await books.write([Put("carts", n, {"id": int(n), "buyer": int(n)}) for n in "012"])

    async def delete(key):
        async def work(transaction):
            await transaction.delete("users", key)
            return transaction

        made = (await ledger.transact(work, verify=True)).committed
        (cart,) = [each for each in made.revisions if each.table == "carts"]
        return made, cart

    def with_another_cart(members):
        (cart,) = [each for each in members["revisions"] if each["table"] == "carts"]
        cart |= {"data": {"id": 7}} if "data" in cart else {"key": "7"}
        return members

    async with opened() as ledger:
        with pytest.raises(ConstraintViolation, match=r"transaction\.delete"):
            await ledger.delete("users", "0", verify=True)
        with pytest.raises(Invalid, match=r"transaction\.delete"):
            await ledger.transact(lambda transaction: transaction.query("DELETE FROM users"), verify=True)
        await assert_receipts((await delete("0"))[0], books, trust)
        proxy.response = without_proofs
        _, cart = await delete("1")
        with pytest.raises(Invalid, match="foreign key"):
            cart.receipt()
        proxy.response = with_another_cart
        with pytest.raises(VerificationFailed):
            await delete("2")
