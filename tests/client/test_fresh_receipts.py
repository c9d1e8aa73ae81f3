"""A receipt that is made without a policy verifies under a majority's, or comes with a warning."""

# ruff: noqa: F811

import asyncio
import json
from datetime import UTC, datetime, timedelta

import pytest

from stele.client import BlockingClient, Client, TrustPolicy, verify_query_receipt
from stele.verify import verify_receipt
from stele.verify.errors import OtherCosigners, TooFewCosigners
from tests.client.served import problem, proxying
from tests.client.test_cosigned_answers import cluster  # noqa: F401
from tests.commands import stele

pytestmark = pytest.mark.system

TOTAL = "SELECT SUM(n) AS total FROM fresh WHERE n > 0"
KINDS = {
    "current": lambda ledger, _: ledger.receipt("fresh", "k"),
    "without data": lambda ledger, _: ledger.receipt("fresh", "k", data=False),
    "revision": lambda ledger, written: ledger.receipt("fresh", "k", version=written.version),
    "history": lambda ledger, _: ledger.receipt("fresh", "k", history=True),
    "absence": lambda ledger, _: ledger.receipt("fresh", "none"),
    "block": lambda ledger, written: ledger.block_receipt(written.seq),
    "attachment": lambda ledger, _: ledger.attachment_receipt("fresh", "k", "a.txt"),
    "statement": lambda ledger, _: ledger.query_receipt(TOTAL),
}


@pytest.fixture(scope="module")
def reader(cluster):
    cluster.books.query("CREATE TABLE fresh (n INT)")
    cluster.books.query("CREATE PROVABLE INDEX ON fresh (n) SUM (n)")
    write(cluster)
    cluster.books.attach("fresh", "k", b"text", name="a.txt")
    token = cluster.client.create_token("reader", datetime.now(UTC) + timedelta(days=1))
    cluster.client.add_grant("reader", "reader", ledger="books")
    return token


def write(cluster):
    return cluster.books.put("fresh", "k", {"n": 1})


@pytest.mark.parametrize("kind", KINDS)
def test_a_fresh_receipt_has_the_cosignatures_of_a_majority(cluster, reader, kind, caplog):
    verify = verify_query_receipt if kind == "statement" else verify_receipt
    with BlockingClient(cluster.nodes[0].url, token=reader, trust=TrustPolicy.on_first_use()) as client:
        for _ in range(3):
            verify(KINDS[kind](client.ledger("books"), write(cluster)), cluster.trust.offline())
    assert not [each for each in caplog.records if each.name == "stele"]


@pytest.mark.parametrize(
    ("kind", "fault"),
    [*[(each, "not-cosigned") for each in KINDS], ("current", "no keys"), ("current", "short deadline")],
)
async def test_without_them_the_receipt_comes_with_a_warning(cluster, reader, kind, fault, caplog):
    ended = asyncio.Event()

    async def handle(request, body, forward):
        if fault == "no keys" and request.path == "/v1/cluster/keys":
            return problem("route-unknown", 404)
        if "cosignatures" not in request.query:
            return await forward()
        if fault == "short deadline":
            await ended.wait()
        return problem("not-cosigned", 503, retryable=True)

    options = {"token": reader, "trust": TrustPolicy.on_first_use(), "only_these": True}
    options |= {"timeout_s": 2} if fault == "short deadline" else {}
    async with proxying(cluster.nodes[0].url, handle) as url, Client(url, **options) as client:
        receipt = await KINDS[kind](client.ledger("books"), write(cluster))
        ended.set()
    verify = verify_query_receipt if kind == "statement" else verify_receipt
    verify(receipt, cluster.trust.offline().logs[0])
    assert [each.levelname for each in caplog.records if each.name == "stele"] == ["WARNING"]


def test_the_commands_accept_a_fresh_receipt_and_explain_an_early_one(cluster, reader, tmp_path):
    file, policy = tmp_path / "receipt.json", cluster.root / "trust.policy"
    write(cluster)
    assert stele("receipt", "get", "books", "fresh", "k", "-o", file, **cluster.environment).code == 0
    assert stele("verify", file, "--policy", policy).code == 0
    receipt = json.loads(file.read_text())
    head, _, lines = receipt["proof"]["checkpoint"].partition("\n\n")
    of_log, of_replica, *_ = lines.splitlines(keepends=True)
    for line, kind in ((of_replica, TooFewCosigners), (of_replica.replace("/n", "/m", 1), OtherCosigners)):
        receipt["proof"]["checkpoint"] = f"{head}\n\n{of_log}{line}"
        file.write_text(json.dumps(receipt))
        with pytest.raises(TooFewCosigners) as caught:
            verify_receipt(file.read_bytes(), cluster.trust.offline())
        assert type(caught.value) is kind
        refused = stele("verify", file, "--policy", policy)
        assert (refused.code, kind.likely_cause in refused.err) == (6, True)
