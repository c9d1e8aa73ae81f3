"""Erasures, retention, exports and imports are proved by the library, without the command line."""

from uuid import uuid4

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele import verify
from stele.client import (
    BlockingClient,
    BlockingLedger,
    Client,
    Conflict,
    Forbidden,
    Hold,
    NotFound,
    OutcomeUnknown,
    RequiredSigners,
    SigningKey,
    TableRules,
    TrustPolicy,
    Unavailable,
    VerificationFailed,
)
from stele.client.erasure.inventory import Inventories
from stele.client.erasure.versions import Erasures
from stele.client.proofs.receipts import Receipts
from stele.client.tables.retention import Retentions
from stele.journal import VerifiedExport, export_journal, import_export, verify_journal
from stele.verify.note import VerifierKey
from tests.client.conftest import url_of
from tests.client.malice import lie_about
from tests.node.guarded import Guarded
from tests.node.served import ServedNode


def key_of(url, ledger, **options):
    with BlockingClient(url, **options) as client:
        return client.ledger(ledger).info().verifier_key


@pytest.fixture
def trust(single, ledger):
    return TrustPolicy(key_of(url_of(single), ledger))


@pytest.fixture
def here(single, ledger, trust):
    with BlockingClient(url_of(single), trust=trust) as client:
        for key in "aab":
            client.ledger(ledger).put("cars", key, {})
        yield client.ledger(ledger)


@pytest.mark.system
@pytest.mark.parametrize("lie", ["other key", "fewer versions", "earlier erasure", "already erased"])
@pytest.mark.parametrize("versions", ["all", [0, 1]])
@pytest.mark.parametrize("is_async", [False, True])
async def test_only_the_requested_erasure_is_accepted(
    single, here, trust, monkeypatch, lie, versions, is_async
):
    send = Erasures.send_erasure
    earlier = here.erase("cars", "a", [0], reason="x") if lie == "earlier erasure" else None

    async def lying(own, table, key, _, reason, repeat_key):
        if lie == "already erased":
            for _ in range(2):
                await send(own, table, "b", "all", reason, uuid4().hex)
        made = earlier or await send(own, table, "b" if lie == "other key" else key, [0], reason, repeat_key)
        return msgspec.structs.replace(made, key=key)

    async def erase(**options):
        if not is_async:
            return here.erase("cars", "a", versions, reason="x", **options)
        async with Client(url_of(single), trust=trust) as client:
            return await client.ledger(here.name).erase("cars", "a", versions, reason="x", **options)

    with monkeypatch.context() as patch:
        patch.setattr(Erasures, "send_erasure", lying)
        with pytest.raises(VerificationFailed):
            await erase(idempotency_key="new")
    await erase(warn=pytest.fail)
    with pytest.raises(Conflict):
        await erase()


def test_a_repeated_erasure_returns_the_first_and_names_later_versions(here):
    first, warnings = here.erase("cars", "a", "all", reason="x", idempotency_key="once"), []
    here.put("cars", "a", {})
    assert (
        here.erase("cars", "a", "all", reason="x", idempotency_key="once", warn=warnings.append).seq
        == first.seq
    )
    assert "version 2" in warnings[0]
    with pytest.raises(VerificationFailed):
        here.erase("cars", "a", "all", reason="x", idempotency_key="once", verify=True)


def test_a_document_without_the_required_signatures_can_be_erased(single, here, trust):
    signers = RequiredSigners("cars", (SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key(),))
    with BlockingClient(url_of(single), trust=trust.requiring(signers)) as client:
        client.ledger(here.name).erase("cars", "a", "all", reason="x", warn=pytest.fail)
        with pytest.raises(VerificationFailed):
            client.ledger(here.name).get("cars", "b")


def test_an_unknown_table_has_its_problem(here):
    with pytest.raises(NotFound) as refused:
        here.erase("boats", "a", "all", reason="x")
    assert refused.value.problem.slug == "table-unknown"


def test_proofs_that_are_unavailable(here, monkeypatch):
    async def unavailable(*_):
        raise Unavailable("not cosigned")

    with monkeypatch.context() as patch:
        patch.setattr(Retentions, "proved_table", unavailable)
        with pytest.raises(Unavailable):
            here.erase("cars", "b", "all", reason="x")
        assert here.erase("cars", "b", "all", reason="x", verify=False).versions == [(0, 0)]
    with monkeypatch.context() as patch:
        patch.setattr(Receipts, "proved_block", unavailable)
        with pytest.raises(OutcomeUnknown) as unknown:
            here.erase("cars", "a", "all", reason="x")
    settled = here.erase("cars", "a", "all", reason="x", idempotency_key=unknown.value.idempotency_key)
    assert settled.tx == unknown.value.tx


@pytest.mark.parametrize("scope", [{}, {"table": "cars"}])
def test_a_role_that_may_only_erase(tmp_path, scope):
    with Guarded(tmp_path, {"access_control": True}) as node:
        with BlockingClient(node.url, token=node.admin) as admin:
            trust = TrustPolicy(admin.create_ledger("shop").verifier_key)
            admin.ledger("shop").create_table("cars")
            admin.ledger("shop").put("cars", "a", {})
        token = node.token("eve", "eraser", ledger="shop", **scope)
        with BlockingClient(node.url, token=token, trust=trust) as client:
            shop = client.ledger("shop")
            assert shop.retention("cars").keep_days is None
            if scope:
                with pytest.raises(Forbidden):
                    shop.erase("cars", "a", "all", reason="x")
                node.token("eve", "auditor", ledger="shop")
            assert shop.erase("cars", "a", "all", reason="x", warn=pytest.fail).versions == [(0, 0)]


@pytest.fixture
def eraser(tmp_path):
    """The ledger for an administrator and for an eraser. Its document has two puts and a delete."""
    with (
        Guarded(tmp_path, {"access_control": True}) as node,
        BlockingClient(node.url, token=node.admin) as admin,
    ):
        trust, shop = TrustPolicy(admin.create_ledger("shop").verifier_key), admin.ledger("shop")
        shop.create_table("cars")
        for _ in range(2):
            shop.put("cars", "a", {})
        shop.delete("cars", "a")
        with BlockingClient(
            node.url, token=node.token("eve", "eraser", ledger="shop"), trust=trust
        ) as client:
            yield shop, client.ledger("shop")


@pytest.mark.parametrize("versions", ["all", [0, 1, 2]])
def test_an_eraser_proves_earlier_erasures_without_the_history(eraser, versions):
    admin, shop = eraser
    shop.erase("cars", "a", [0], reason="x", warn=pytest.fail)
    first = shop.erase("cars", "a", versions, reason="x", idempotency_key="once", warn=pytest.fail)
    with pytest.raises(Conflict):
        shop.erase("cars", "a", versions, reason="x", warn=pytest.fail)
    admin.put("cars", "a", {})
    warnings = []
    assert (
        shop.erase("cars", "a", versions, reason="x", idempotency_key="once", warn=warnings.append).seq
        == first.seq
    )
    assert ["version 3" in each for each in warnings] == [True] * (versions == "all")


@pytest.mark.parametrize("versions", ["all", [0, 1]])
@pytest.mark.parametrize("claim", ["none", "erased", "delete", "later", "absent"])
def test_an_eraser_notices_a_version_that_stays(eraser, monkeypatch, versions, claim):
    _, shop = eraser
    send, stored, made = Erasures.send_erasure, Inventories.stored, []

    async def fewer(own, table, key, _, reason, repeat_key):
        made.append(await send(own, table, key, [0], reason, repeat_key))
        return made[0]

    async def shown(*arguments):
        first, second, third = await stored(*arguments)
        claims = {
            "erased": {"erased": made[0].seq},
            "delete": {"is_delete": True},
            "later": {"seq": made[0].seq},
        }
        second = msgspec.structs.replace(second, **claims.get(claim, {}))
        return [first] if claim == "absent" else [first, second, third]

    monkeypatch.setattr(Erasures, "send_erasure", fewer)
    monkeypatch.setattr(Inventories, "stored", shown)
    with pytest.raises(VerificationFailed):
        shop.erase("cars", "a", versions, reason="x")


def test_a_retention_without_its_proof_is_not_returned(here, monkeypatch):
    async def refuse(*_):
        raise Forbidden("no proof")

    monkeypatch.setattr("stele.client.proofs.reads.ProvedReads.proved_entry", refuse)
    with pytest.raises(Forbidden):
        here.retention("cars")
    assert here.retention("cars", verify=False).keep_days is None


def test_retention_and_holds_are_proved(here, monkeypatch):
    here.set_retention("cars", keep_days=1, erase_after_days=9)
    lie_about(monkeypatch, TableRules, keep_days=5, erase_after_days=None)
    assert here.retention("cars", verify=False).keep_days == 5
    assert (here.retention("cars").keep_days, here.retention("cars").erase_after_days) == (1, 9)
    lie_about(monkeypatch, Hold, id=1)
    with pytest.raises(VerificationFailed):
        here.place_hold("cars", reason="case 17")


def test_an_import_is_proved_by_the_policy_of_its_target(here, trust, tmp_path, monkeypatch):
    assert export_journal(here, tmp_path / "export") == 0
    export = VerifiedExport(tmp_path / "export", trust)
    with (
        ServedNode(tmp_path, {"cluster": "other"}) as node,
        BlockingClient(node.url, trust=TrustPolicy(key_of(node.url, "$system"))) as client,
    ):
        with monkeypatch.context() as patch:
            patch.setattr(BlockingLedger, "import_blocks", lambda *_, **__: export.report.blocks)
            with pytest.raises(VerificationFailed):
                import_export(client, export)
        assert import_export(client, export).proved


def test_late_erasures_are_proved_and_exported(here, trust, tmp_path, monkeypatch):
    export, keys = BlockingLedger.export, ["a", "b"]

    def overtaken(own, start, *end, **options):
        if start:
            return export(own, start, *end, **options)
        head = next(export(own, start, *end, **options))
        own.erase("cars", keys.pop(), "all", reason="meanwhile")
        return iter([head, *list(export(own, 0, msgspec.json.decode(head)["to"]))[1:]])

    monkeypatch.setattr(BlockingLedger, "export", overtaken)
    report = verify_journal(here)
    assert (report.erased, report.withheld) == (1, 0)
    assert export_journal(here, tmp_path / "export") == 0
    assert VerifiedExport(tmp_path / "export", trust).report.erased == 3


def test_the_policy_of_the_verifier_is_enforced(single, here):
    key = VerifierKey.parse(here.verifier_key())
    with BlockingClient(url_of(single), trust=verify.TrustPolicy((key,))) as client:
        assert client.ledger(here.name).checkpoint().verified
    wrong = VerifierKey.parse(SigningKey(key.name, Ed25519PrivateKey.generate()).verifier_key())
    with (
        BlockingClient(url_of(single), trust=verify.TrustPolicy((wrong,))) as client,
        pytest.raises(VerificationFailed),
    ):
        client.ledger(here.name).checkpoint()


@pytest.mark.parametrize("kind", [Client, BlockingClient])
@pytest.mark.parametrize("given", ["trust.policy", "", False, TrustPolicy])
def test_anything_else_is_no_policy(single, kind, given):
    with pytest.raises(TypeError, match="TrustPolicy"):
        kind(url_of(single), trust=given)
