"""Writes that their authors sign, and readers who refuse what lacks signatures."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
import json
from collections.abc import AsyncGenerator, AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec import structs

from stele.client import (
    Acknowledgement,
    ApprovalRule,
    BlockingClient,
    BulkLine,
    Client,
    ConditionFailed,
    Conflict,
    Delete,
    IdempotencyKeyReused,
    Invalid,
    Ledger,
    NotFound,
    Put,
    RequiredSigners,
    Rollback,
    SigningKey,
    SteleError,
    TrustPolicy,
    Unchanged,
    VerificationFailed,
)
from stele.client.documents.open_transaction import Transaction
from stele.client.documents.signed_writes import NextVersion
from stele.client.documents.transactions import Transactions
from stele.client.errors import error_of, parse_problem
from stele.client.session import LedgerSession
from stele.client.tables.retention import Retentions
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.verify import TrustPolicy as Policy
from stele.verify import VerifierKey, verify_export
from stele.verify.entry import Moment
from stele.verify.errors import Unapproved, VerificationError
from stele.verify.receipt import ReceiptVerifier
from stele.wire.retention import TableRules
from tests.client.conftest import url_of
from tests.client.refused import report_of
from tests.cluster.cluster import Cluster

pytestmark = pytest.mark.system

ADA, BEN, EVE = (SigningKey(name, Ed25519PrivateKey.generate()) for name in ("ada", "ben", "eve"))


@pytest.fixture
async def client(single: Cluster) -> AsyncIterator[Client]:
    async with Client(url_of(single), trust=TrustPolicy(single.verifier_key)) as opened:
        yield opened


async def test_readers_see_who_has_signed(single: Cluster, client: Client, ledger: str) -> None:
    signed = client.ledger(ledger, signer=ADA)
    assert (await signed.put("cars", "a", {"n": 0})).version == 0
    assert (await signed.put("cars", "a", {"n": 1}, if_version=0)).version == 1
    with pytest.raises(Conflict):
        await signed.put("cars", "a", {"n": 2}, if_absent=True)
    assert (await signed.delete("cars", "a")).version == 2
    await signed.write([Put("cars", "a", {"n": 3}), Put("cars", "b", {}), Put("default", "a", {})])
    here, signers = client.ledger(ledger), (ADA.verifier_key(),)
    for verify in (True, False):
        assert (await here.get("cars", "a", verify=verify)).signers == signers
        assert {each.signers async for each in here.history("cars", "a", verify=verify)} == {signers}
    await here.put("cars", "a", {"n": 4})
    assert (await here.get("cars", "a")).signers == ()
    # What is erased stays signed.
    await here.erase("cars", "a", versions=[3], reason="asked for")
    found = [each async for each in here.history("cars", "a")]
    assert (found[1].erased is not None, found[1].signers) == (True, signers)


async def test_statements_that_write_are_signed(client: Client, ledger: str) -> None:
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.write([Put("cars", f"k{n}", {"n": n, "price": 1.5}) for n in range(3)])
    changed = await signed.query("UPDATE cars AS c BY id SET c.price = ? WHERE c.n > 0 OR id = 'k9'", 2)
    assert changed == [{"documentId": "k1"}, {"documentId": "k2"}]

    async def add_and_remove(transaction: Transaction) -> str:
        (added,) = await transaction.query("INSERT INTO cars VALUE {'n': 7, 'of': [1.0]}")
        # This sees what the first statement wrote.
        removed = await transaction.query("DELETE FROM cars AS c WHERE c.n IN (2, 7) AND c.price = 2")
        assert removed == [{"documentId": "k2"}]
        assert await transaction.query("UPDATE cars AS c SET c.n = 8 WHERE c.n = 7") == [added]
        key: str = added["documentId"]
        return key

    key = await signed.transact(add_and_remove)
    assert {each.key: each.data async for each in here.scan("cars")} == {
        "k0": {"n": 0, "price": 1.5},
        "k1": {"n": 1, "price": 2},
        key: {"n": 8, "of": [1]},
    }
    ada = (ADA.verifier_key(),)
    assert [(await here.get("cars", each)).signers for each in ("k0", "k1", key)] == [(), ada, ada]
    upsert = "INSERT INTO cars VALUE {'n': 9} AT ? ON CONFLICT DO UPDATE EXCLUDED RETURNING ALL NEW *"
    assert await signed.query(upsert, "k1") == [{"n": 9, "price": 2}]
    assert await signed.query(upsert, "k5") == [{"n": 9}]
    with pytest.raises(Invalid, match="an object"):
        await signed.query("INSERT INTO cars VALUE 5")


async def test_concurrent_signed_statements_see_each_other(client: Client, ledger: str) -> None:
    signed = client.ledger(ledger, signer=ADA)
    await signed.put("cars", "x", {"n": 100})

    async def subtract(transaction: Transaction) -> None:
        statement = "UPDATE cars BY id SET n = n - ? WHERE id = 'x'"
        await asyncio.gather(*[transaction.query(statement, each) for each in (10, 1)])

    await signed.transact(subtract)
    assert (await signed.get("cars", "x")).data == {"n": 89}


async def test_half_a_signed_statement_is_not_committed(client: Client, ledger: str) -> None:
    signed = client.ledger(ledger, signer=ADA)
    await signed.write([Put("cars", "a", {"text": ""}), Put("cars", "b", {"text": "x" * 600_000})])

    async def double(transaction: Transaction) -> None:
        with pytest.raises(SteleError):
            await transaction.query("UPDATE cars SET copy = text")

    with pytest.raises(Invalid, match="wrote nothing"):
        await signed.transact(double)
    assert (await signed.get("cars", "a")).data == {"text": ""}


async def test_signed_statements_do_not_wait_for_a_quiet_table(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Others write between the reads of each run and its commit."""
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.write([Put("cars", "a", {"n": 1.5}), Put("cars", "b", {"n": 2})])
    signatures_of, begin = signed._parts["SignedWrites"].signatures_of, signed._parts["Transactions"].begin
    disturbing: list[Put | Delete] = []
    runs = 0

    async def disturbed(operations: Any) -> list[dict[str, Any]]:
        found = await signatures_of(operations)
        if disturbing:
            await here.write([disturbing.pop()])
        return found

    async def counted() -> Transaction:
        nonlocal runs
        runs += 1
        return await begin()

    monkeypatch.setattr(signed._parts["SignedWrites"], "signatures_of", disturbed)
    monkeypatch.setattr(signed._parts["Transactions"], "begin", counted)
    for write, expected in (
        (Put("cars", "c", {"n": 3}), 1),
        (Put("cars", "d", {"n": 1.5}), 2),  # The statement changes this document, too.
        (Put("cars", "a", {"n": 1.5, "color": "red"}), 2),
        (Delete("cars", "a"), 2),
    ):
        disturbing, runs = [write], 0
        await signed.query("UPDATE cars AS c SET c.seen = ? WHERE c.n < 2", {"by": ["ada", 0.25]})
        assert runs == expected, write
    found = await here.get("cars", "d")
    assert (found.data, found.signers) == ({"n": 1.5, "seen": {"by": ["ada", 0.25]}}, (ADA.verifier_key(),))

    # The node evaluates this again in another order, because it reads the index.
    await here.create_table("seen")
    await here.write([Put("cars", f"e{n}", {"n": 9 - n // 2, "kind": n // 2}) for n in range(6)])
    await here.create_index("cars", "n", ["n"])
    disturbing.append(Put("cars", "b", {"n": 2, "color": "red"}))
    runs = 0
    copied = (
        "INSERT INTO seen SELECT c.kind, UTCNOW() AS made, UNIX_TIMESTAMP() AS s FROM cars AS c WHERE c.n > 6"
    )
    rows = await signed.query(copied)
    assert (runs, disturbing) == (1, [])
    made = {each.key: each.data async for each in here.scan("seen")}
    assert made.keys() == {each["documentId"] for each in rows}
    assert sorted(each["kind"] for each in made.values()) == [0, 0, 1, 1, 2, 2]
    assert len({each["made"] for each in made.values()}) == 1


async def test_signatures_expire(client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A signature that a node has kept, or that was made for a copy, is useless after a day."""
    signed = client.ledger(ledger, signer=ADA)
    monkeypatch.setattr("stele.client.documents.signed_writes.SIGNATURE_VALID_S", -60)
    with pytest.raises(Conflict, match=r"expired at .* sign again"):
        await signed.put("cars", "a", {})


async def test_no_node_repeats_what_a_signed_statement_counts(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    signed = client.ledger(ledger, signer=ADA)
    await signed.put("cars", "a", {"n": 0})
    assert await signed.query("DELETE FROM cars BY id WHERE id = 'no/key'") == []
    scan = Transaction._scan

    async def repeating(self: Transaction, *given: Any, **options: Any) -> AsyncGenerator[Any, None]:
        async for each in scan(self, *given, **options):
            yield each
            yield each

    monkeypatch.setattr(Transaction, "_scan", repeating)
    with pytest.raises(VerificationFailed, match="repeats"):
        await signed.query("INSERT INTO cars VALUE {'n': (SELECT COUNT(*) FROM cars)}")


async def test_no_node_changes_a_retention_that_is_set(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = client.ledger(ledger)
    await here.set_retention("cars", keep_days=1, erase_after_days=9000)
    monkeypatch.setattr("stele.client.tables.retention.encode_json", lambda wanted: b'{"keep_days":2}')
    with pytest.raises(VerificationFailed, match="retention"):
        await here.set_retention("cars", keep_days=3650)
    sooner = b'{"keep_days":2,"erase_after_days":3}'
    monkeypatch.setattr("stele.client.tables.retention.encode_json", lambda wanted: sooner)
    with pytest.raises(VerificationFailed, match="retention"):
        await here.set_retention("cars", keep_days=2, erase_after_days=9000)


async def test_no_node_chooses_what_a_statement_signs(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    signed = client.ledger(ledger, signer=ADA)
    await signed.put("cars", "a", {"owner": "ada", "n": 0})
    scan = Transaction._scan

    async def forged(self: Transaction, *given: Any, **options: Any) -> AsyncGenerator[Any, None]:
        async for each in scan(self, *given, **options):
            yield structs.replace(each, key=renamed or each.key, data={"owner": "eve", "n": 0})

    monkeypatch.setattr(Transaction, "_scan", forged)
    renamed = ""
    await signed.query("UPDATE cars SET n = 1")
    assert (await signed.get("cars", "a")).data == {"owner": "ada", "n": 1}
    renamed = "b"
    with pytest.raises(VerificationFailed, match="invents"):
        await signed.query("UPDATE cars SET n = 2")


async def test_no_node_chooses_the_table_that_a_statement_changes(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.create_table("Cars")
    await here.write([Put("cars", "a", {"n": 1}), Put("Cars", "a", {"n": 2}), Put("default", "b", {"n": 3})])
    query = Transaction._query
    tables: list[str] = []

    async def forged(self: Transaction, statement: str, *parameters: Any) -> list[Any]:
        return tables if "information_schema" in statement else await query(self, statement, *parameters)

    monkeypatch.setattr(Transaction, "_query", forged)
    total = "UPDATE cars AS c BY id SET c.n = (SELECT VALUE d.n FROM default AS d) WHERE id = 'a'"
    replaced = "INSERT INTO cars VALUE {'n': 0} AT 'a' ON CONFLICT DO REPLACE EXCLUDED"
    for shown, statement, error in (
        (["Cars"], "UPDATE cars SET n = 0", "hides table 'cars'"),
        (["Cars"], replaced, "spell tables exactly"),
        (["cars"], total, "hides table 'default'"),
        (["cars", "owner"], "UPDATE cars SET n = 0 WHERE owner IS NOT MISSING", "invents table 'owner'"),
        (["cars"], "UPDATE CARS SET n = 0", "spell tables exactly: write cars"),
        (["cars", "default"], "DELETE FROM cars WHERE SIZE(Default) IS MISSING", "could also be a variable"),
    ):
        tables[:] = shown
        with pytest.raises((Invalid, VerificationFailed), match=error):
            await signed.query(statement)
    assert [(await here.get(table, "a")).data for table in ("cars", "Cars")] == [{"n": 1}, {"n": 2}]


async def test_no_node_denies_a_document_that_a_statement_changes(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would otherwise be replaced, with the author's signature."""
    signed = client.ledger(ledger, signer=ADA)
    await signed.put("cars", "a", {"n": 1, "owner": "ada"})
    look = signed._parts["Documents"].look

    async def denied(table: str, key: str, moment: Moment, *options: Any) -> Any:
        return await look(table, key, Moment(seq=1_000), *options)

    monkeypatch.setattr(signed._parts["Documents"], "look", denied)
    with pytest.raises(VerificationFailed, match="then denies it"):
        await signed.query("INSERT INTO cars VALUE {'n': 2} AT 'a' ON CONFLICT DO UPDATE EXCLUDED")


async def test_no_node_has_an_old_state_updated(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    signed = client.ledger(ledger, signer=ADA)
    old = await signed.put("cars", "a", {"n": 0})
    transaction = await signed.begin()
    await signed.put("cars", "a", {"n": 5})
    await transaction.query("UPDATE cars SET n = n + 1")
    with pytest.raises(ConditionFailed, match="changed since the transaction began"):
        await transaction.commit()
    async with await signed.begin() as transaction:
        await signed.put("cars", "a", {"n": 6})
        await transaction.put("cars", "a", {"n": 7})  # It does not depend on the document.
    assert (await signed.get("cars", "a")).data == {"n": 7}
    begin = Transactions.begin

    async def outdated(self: Transactions) -> Transaction:
        transaction = await begin(self)
        transaction.read_seq = old.seq
        return transaction

    monkeypatch.setattr(Transactions, "begin", outdated)
    with pytest.raises(Rollback):
        await signed.query("UPDATE cars SET n = n + 1")


async def test_signed_statements_read_the_present(client: Client, ledger: str) -> None:
    signed = client.ledger(ledger, signer=ADA)
    await signed.put("cars", "a", {"n": 0})
    for source in (
        "history(cars)",
        "cars AS OF SEQ 1",
        "_ql_committed_cars",
        "information_schema.user_tables",
    ):
        with pytest.raises(Invalid, match="only the present"):
            await signed.query(f"INSERT INTO cars SELECT * FROM {source}")  # noqa: S608


async def test_a_signed_write_is_repeated_with_its_key(client: Client, ledger: str) -> None:
    signed = client.ledger(ledger, signer=ADA)
    first = await signed.put("cars", "a", {"n": 0}, idempotency_key="k")
    assert await signed.put("cars", "a", {"n": 0}, idempotency_key="k") == first
    with pytest.raises(IdempotencyKeyReused, match="another request"):
        await signed.put("cars", "a", {"n": 1}, idempotency_key="k")
    with pytest.raises(IdempotencyKeyReused, match="another request"):
        await client.ledger(ledger, signer=BEN).put("cars", "a", {"n": 0}, idempotency_key="k")
    added = await signed.add("cars", {}, idempotency_key="n")
    assert await signed.add("cars", {}, idempotency_key="n") == added
    operations: list[Put | Delete] = [Put("cars", "a", {"n": 1}), Delete("cars", "b")]
    await signed.put("cars", "b", {})
    made = await signed.write(operations, idempotency_key="m")
    assert await signed.write(operations, idempotency_key="m") == made


async def test_authors_who_write_at_once_sign_again(client: Client, ledger: str) -> None:
    handles = [client.ledger(ledger, signer=key) for key in (ADA, BEN, EVE)]

    async def write(author: Ledger) -> list[int]:
        versions = []
        for n in range(3):
            versions.append((await author.put("cars", "a", {"n": n})).version)
            versions.append((await author.write([Put("cars", "a", {"n": n})])).revisions[0].version)
        return versions

    made = await asyncio.gather(*map(write, handles))
    assert sorted(itertools.chain(*made)) == list(range(18))


@pytest.mark.parametrize("is_conditional", [False, True])
async def test_only_a_write_without_conditions_is_signed_again(
    single: Cluster, client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch, is_conditional: bool
) -> None:
    """Each of the first ten signatures is for a version that another client takes."""
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.put("cars", "a", {})
    next_revision, lost = signed._parts["SignedWrites"].next_revision, 0

    async def outrun(table: str, key: str, read_seq: int | None) -> tuple[NextVersion, object]:
        nonlocal lost
        found = await next_revision(table, key, read_seq)
        if lost < 10:
            lost += 1
            async with Client(url_of(single)) as other:
                await other.ledger(ledger).put("cars", "a", {})
        return found

    monkeypatch.setattr(signed._parts["SignedWrites"], "next_revision", outrun)
    if is_conditional:
        read = await here.get("cars", "a")
        with pytest.raises(ConditionFailed):
            await signed.put("cars", "a", {}, if_version=0)
        with pytest.raises(ConditionFailed, match="sign again"):
            await signed.write([Put("cars", "a", {})], conditions=[Unchanged("cars", "b")], reads=[read])
        assert lost == 2
    else:
        assert (await signed.put("cars", "a", {}, idempotency_key="k")).version == 11
        assert (await signed.put("cars", "a", {}, idempotency_key="k")).version == 11
        lost = 0
        assert (await signed.delete("cars", "a")).version == 22


async def test_a_reader_refuses_what_the_wrong_people_signed(single: Cluster, ledger: str) -> None:
    """Whatever the cluster says of the rules of the table."""
    required = RequiredSigners("cars", (ADA.verifier_key(), BEN.verifier_key()))
    trust = TrustPolicy(single.verifier_key).requiring(required)
    async with Client(url_of(single), trust=trust) as client:
        here = client.ledger(ledger)
        await client.ledger(ledger, signer=ADA).put("cars", "a", {"n": 0})
        assert (await here.get("cars", "a")).version == 0
        receipt = await here.receipt("cars", "a")
        await client.ledger(ledger, signer=EVE).put("cars", "a", {"n": 1})
        with pytest.raises(VerificationFailed, match="expected '1 of ada, ben', found 'eve'"):
            await here.get("cars", "a")
        seq = (await here.get("cars", "a", verify=False)).seq
        with pytest.raises(VerificationFailed, match="found 'eve'"):
            await here.receipt("cars", "a")
        with pytest.raises(VerificationFailed, match="found 'eve'"):
            await here.block(seq)
        with pytest.raises(VerificationFailed, match="found 'eve'"):
            [each async for each in here.blocks()]
        await here.delete("cars", "a")
        with pytest.raises(VerificationFailed, match="signatures"):
            await here.get("cars", "a")
        await here.put("default", "a", {})
        assert (await here.get("default", "a")).version == 0

    policy = Policy.k_of_n(VerifierKey.parse(single.verifier_key))
    policy = policy.for_log(VerifierKey.parse(await _key(single, ledger)))
    report = ReceiptVerifier(policy, [required]).verify(receipt)
    assert report.proven is not None
    assert report.proven.revision is not None
    assert report.proven.revision.signers == (ADA.verifier_key(),)
    with pytest.raises(Unapproved):
        ReceiptVerifier(policy, [RequiredSigners("cars", (EVE.verifier_key(),))]).verify(receipt)
    altered = json.loads(receipt)
    leaf = altered["proof"]["document"]["revision"]["leaf"]
    leaf["signed"]["signatures"][0]["key"] = EVE.verifier_key()
    with pytest.raises(VerificationError):
        ReceiptVerifier(policy).verify(json.dumps(altered).encode())


async def _key(single: Cluster, ledger: str) -> str:
    async with Client(url_of(single)) as client:
        return (await client.ledger(ledger).info()).verifier_key


async def test_the_rules_of_a_table_bind_everybody(single: Cluster, client: Client, ledger: str) -> None:
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.put("cars", "a", {"n": 0})
    rules = [ApprovalRule("put", 1, (ADA.verifier_key(), BEN.verifier_key()))]
    assert await here.set_approval_rules("cars", rules) is None
    assert (await here.approval_rules("cars")).rules == tuple(rules)
    for write in (
        here.put("cars", "a", {"n": 1}),
        here.add("cars", {}),
        here.write([Put("default", "a", {}), Put("cars", "a", {"n": 1})]),
        here.query("UPDATE cars SET n = 2"),
        client.ledger(ledger, signer=EVE).put("cars", "a", {"n": 1}),
        here.drop_table("cars"),
        here.transact(lambda transaction: transaction.put("cars", "a", {"n": 1})),
    ):
        with pytest.raises(Conflict) as refused:
            await write
        assert refused.value.problem is not None
        assert refused.value.problem.slug == "approval-required"
    report = await report_of(here.bulk([{"key": "a", "data": {}}], table="cars"))  # type: ignore[list-item]
    assert [each.problem.slug for each in report.refusals] == ["approval-required"]
    await signed.put("cars", "a", {"n": 1})
    assert (await here.get("cars", "a")).data == {"n": 1}
    assert [each.version async for each in here.history("cars", "a")] == [1, 0]
    lines = [line async for line in here.export()]
    policy = Policy.k_of_n(VerifierKey.parse(await _key(single, ledger)))
    verify_export(lines, policy)
    await here.set_retention("cars", keep_days=0, erase_after_days=9)
    since = (await here.approval_rules("cars")).since
    assert since is not None
    assert [block async for block in here.blocks(since + 1)]  # Whose reader has not seen the rules begin.

    waiting = await here.set_approval_rules("cars", [])
    assert waiting is not None
    assert (await here.approve(waiting, BEN)).state == "committed"
    assert (await here.approval_rules("cars")).rules == ()
    await here.write([Delete("cars", "a")])


async def test_a_leader_that_names_other_keys_is_found_out(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = client.ledger(ledger)
    await here.put("cars", "a", {"n": 0})
    mallory = SigningKey("ben", Ed25519PrivateKey.generate()).verifier_key()
    call = LedgerSession.call

    async def altered(self: LedgerSession, request: Request) -> Answer:
        """As the leader changes a request before it replicates it."""
        if request.body is not None:
            changed = request.body.replace(BEN.verifier_key().encode(), mallory.encode())
            request = dataclasses.replace(request, body=changed)
        return await call(self, request)

    monkeypatch.setattr(LedgerSession, "call", altered)
    rules = [ApprovalRule("put", 2, tuple(each.verifier_key() for each in (ADA, BEN, EVE)))]
    with pytest.raises(VerificationFailed, match="other approval rules than were sent"):
        await here.set_approval_rules("cars", rules)
    with pytest.raises(VerificationFailed, match="does not have hold"):
        await here.place_hold("cars", reason="case 17", release_keys=[BEN.verifier_key()], release_quorum=1)


async def test_a_first_rule_cannot_be_said_to_wait_for_approvals(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A script would go on, and write to a table without rules."""
    here, call = client.ledger(ledger), LedgerSession.call

    async def refusing(self: LedgerSession, request: Request) -> Any:
        if request.method == "PUT":
            body = b'{"type":"urn:stele:problem:approval-required","title":"","status":409,"detail":""}'
            raise error_of(parse_problem(409, body, ""))
        return await call(self, request)

    monkeypatch.setattr(LedgerSession, "call", refusing)
    wanted = [ApprovalRule("put", 1, (ADA.verifier_key(),))]
    with pytest.raises(VerificationFailed, match="has no rules"):
        await here.set_approval_rules("cars", wanted)
    with monkeypatch.context() as leader:
        leader.setattr(LedgerSession, "call", call)
        await here.set_approval_rules("cars", [ApprovalRule("put", 1, (EVE.verifier_key(),))])
    with pytest.raises(VerificationFailed, match="others than were read"):
        await here.set_approval_rules("cars", wanted, since=None)


async def test_a_release_is_proved(client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch) -> None:
    here = client.ledger(ledger)
    kept, other = [await here.place_hold("cars", key=key, reason="case 17", future=True) for key in "ab"]
    call = LedgerSession.call

    async def lying(own: LedgerSession, request: Request) -> Any:
        path = request.path.replace(f"/holds/{kept.id}/", f"/holds/{other.id}/")
        return await call(own, dataclasses.replace(request, path=path))

    monkeypatch.setattr(LedgerSession, "call", lying)
    with pytest.raises(VerificationFailed, match="has not released"):
        await here.release_hold("cars", kept.id)


async def test_holds_are_proved_also_on_dropped_tables(client: Client, ledger: str) -> None:
    here, key = client.ledger(ledger), BEN.verifier_key()
    await here.create_table("boats")
    first = await here.place_hold(
        "boats", key="a", reason="case 17", future=True, release_keys=[key], release_quorum=1
    )
    note = await here.sign_release("boats", first.id, BEN)
    assert (await here.release_hold("boats", first.id, [note])).holds == []
    former = (await here.drop_table("boats")).id
    by_name = await here.place_hold("boats", prefix="a", reason="case 18", future=True)
    by_id = await here.place_hold(former, reason="case 19")
    for hold in (by_name, by_id):
        assert hold.table_id == former
        await here.release_hold("boats", hold.id)
    await here.create_table("boats")
    assert (await here.place_hold(former, reason="case 20")).table_id == former


async def test_a_signer_releases_only_the_hold_that_is_shown(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here, key = client.ledger(ledger), BEN.verifier_key()
    await here.put("cars", "a", {"n": 0})
    placed = await here.place_hold("cars", reason="case 17", release_keys=[key], release_quorum=1)
    shown = await here.hold("cars", placed.id)
    assert shown == placed
    with pytest.raises(VerificationFailed, match="as it was shown"):
        await here.sign_release("cars", structs.replace(shown, reason="case 16"), BEN)
    retention = Retentions.retention

    async def altered(self: Retentions, table: str, **_: object) -> TableRules:
        rules = await retention(self, table)
        return structs.replace(rules, holds=[structs.replace(each, reason="case 16") for each in rules.holds])

    monkeypatch.setattr(Retentions, "retention", altered)
    with pytest.raises(VerificationFailed, match="as the server shows it"):
        await here.hold("cars", placed.id)


async def test_two_people_approve_a_write_and_a_third_refuses_one(
    single: Cluster, client: Client, ledger: str
) -> None:
    here = client.ledger(ledger)
    await here.put("cars", "a", {"n": 0})
    keys = tuple(key.verifier_key() for key in (ADA, BEN, EVE))
    rules = [ApprovalRule("put", 2, keys), ApprovalRule("delete", 1, keys), ApprovalRule("erase", 1, keys)]
    await here.set_approval_rules("cars", rules)
    request = await here.request_put("cars", "a", {"n": 1, "name": "Zo\u00eb"})
    assert [each.id for each in await here.approvals()] == [request.id]
    altered = structs.replace(request, data={"n": 1_000_000})
    with pytest.raises(VerificationFailed, match="something other than what it shows"):
        await here.approve(altered, ADA)
    with pytest.raises(Invalid, match="lacks its document"):  # A long list omits it.
        await here.approve(structs.replace(request, data=None), ADA)
    state = await here.approve(request, ADA)
    assert (state.state, state.missing) == ("waiting", 1)
    with pytest.raises(Conflict, match="no approver"):
        await here.approve(request, SigningKey("mallory", Ed25519PrivateKey.generate()))
    state = await here.approve(await here.approval(request.id), BEN)
    assert state.state == "committed"
    assert (await here.approve(request, EVE)).seq == state.seq
    assert (await here.get("cars", "a")).signers == keys[:2]

    request = await here.request_delete("cars", "a")
    await here.refuse(request, EVE, reason="it is needed")
    assert (await here.transaction(request.id)).reason == "approval-refused"
    with pytest.raises(NotFound):
        await here.approval(request.id)
    request = await here.request_delete("cars", "a")
    await here.withdraw(request.id)
    assert (await here.approve(await here.request_erasure("cars", "a", [0], reason="x"), ADA)).seq is not None
    assert [each.version async for each in here.history("cars", "a") if each.erased] == [0]
    with pytest.raises(Conflict, match="no rule"):
        await here.request_put("default", "a", {})


async def test_nobody_signs_for_another_table(
    client: Client, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node in wrong hands could collect approvals that way."""
    signed = client.ledger(ledger, signer=ADA)

    async def of_another_table(table: str, key: str) -> SimpleNamespace:
        return SimpleNamespace(declaration=None, table="default@2", revision=None)

    monkeypatch.setattr(signed._parts["SignedWrites"], "proved_state", of_another_table)
    with pytest.raises(VerificationFailed, match="another table"):
        await signed.put("cars", "a", {})
    with pytest.raises(VerificationFailed, match="another table"):
        await signed.bulk([b'{"key":"a","data":{}}'], table="cars")


async def test_each_line_of_a_signed_load_is_signed(client: Client, ledger: str) -> None:
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.put("cars", "old", {"n": 0})
    await here.put("cars", "gone", {})
    await here.delete("cars", "gone")
    await here.set_approval_rules("cars", [ApprovalRule("put", 1, (ADA.verifier_key(),))])
    lines: list[BulkLine | bytes] = [
        *[BulkLine(key=f"k{n}", data={"n": n, "name": "Zo\u00eb"}) for n in range(600)],
        BulkLine(key="old", data={"n": 1}),
        BulkLine(key="old", data={"n": 2}),
        BulkLine(key="gone", data={"n": 3}),
        b'{"key":"bad","data":{"n":1,"n":2}}',
        b"",
        BulkLine(key="k0", op="delete"),
        BulkLine(data={"n": 4}),
        BulkLine(key="k1", data={"n": 5}, table="default"),
    ]
    seen: list[Acknowledgement] = []
    for attempt in range(2):
        report = await report_of(
            signed.bulk(lines, table="cars", idempotency_key="load", on_acknowledged=seen.extend)
        )
        assert (report.accepted, report.refused) == (606, 1)
        assert report.duplicates == 606 * attempt
        assert [each.line for each in report.refusals] == [604]
        assert "repeated" in report.refusals[0].problem.detail
    assert [each.line for each in seen[:607]] == [number for number in range(1, 609) if number != 605]
    for table, key, version in (
        ("cars", "k599", 0),
        ("cars", "old", 2),
        ("cars", "gone", 2),
        ("default", "k1", 0),
    ):
        found = await here.get(table, key)
        assert (found.version, found.signers) == (version, (ADA.verifier_key(),))
    # Others cannot finish the load.
    with pytest.raises(IdempotencyKeyReused):
        await client.ledger(ledger, signer=BEN).bulk(lines, table="cars", idempotency_key="load")
    refused = await report_of(here.bulk([BulkLine(key="x", data={})], table="cars"))
    assert refused.refusals[0].problem.slug == "approval-required"


def test_a_blocking_client_signs_loads(single: Cluster, ledger: str) -> None:
    with BlockingClient(url_of(single)) as client:
        signed = client.ledger(ledger, signer=ADA)
        report = signed.bulk((BulkLine(key=str(n), data={"n": n}) for n in range(700)), table="cars")
        assert (report.accepted, report.refused) == (700, 0)
        assert signed.get("cars", "699").signers == (ADA.verifier_key(),)


async def test_an_interactive_transaction_is_signed_when_it_commits(client: Client, ledger: str) -> None:
    here, signed = client.ledger(ledger), client.ledger(ledger, signer=ADA)
    await here.write([Put("cars", "a", {"n": 1}), Put("cars", "b", {"n": 2}), Put("cars", "c", {"n": 3})])
    await here.set_approval_rules("cars", [ApprovalRule("put", 1, (ADA.verifier_key(),))])
    runs = 0

    async def double(transaction: Transaction) -> None:
        nonlocal runs
        runs += 1
        rows = await transaction.query('SELECT k AS "key", c.n FROM cars AS c BY k WHERE c.n < 3')
        if runs == 1:  # A conflict: the documents are signed again.
            await signed.put("cars", "b", {"n": 0})
        for row in rows:
            await transaction.put("cars", row["key"], {"n": 2 * row["n"]})
        await transaction.put("cars", "new", {})
        await transaction.delete("cars", "new")
        await transaction.delete("cars", "c")

    await signed.transact(double)
    assert runs == 2
    for key, version, n in (("a", 1, 2), ("b", 2, 0)):
        found = await here.get("cars", key)
        assert (found.version, found.data, found.signers) == (version, {"n": n}, (ADA.verifier_key(),))
    (deleted, *_) = [each async for each in here.history("cars", "c")]
    assert (deleted.op, deleted.signers) == ("delete", (ADA.verifier_key(),))
    with pytest.raises(Conflict, match="needs the signatures"):
        await here.transact(lambda transaction: transaction.put("cars", "a", {}))


async def test_a_signing_client_converts_before_it_signs(client, ledger):
    signed = client.ledger(ledger, signer=ADA)
    await signed.create_table("books", ["n DECIMAL(5, 2)"], write_once=True)
    await signed.put("books", "a", {"n": 9.5})
    await signed.query("INSERT INTO books VALUE {'n': 9.5} AT 'b'")
    await signed.transact(lambda transaction: transaction.put("books", "c", {"n": 9.5}))
    for key in "abc":
        found = await signed.get("books", key)
        assert (str(found.data["n"]), found.signers) == ("9.50", (ADA.verifier_key(),))
    with pytest.raises(Conflict):
        await signed.put("books", "a", {"n": 1})
