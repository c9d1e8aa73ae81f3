"""What a program sees of results, errors and warnings."""

import asyncio
import warnings

import pytest
from pydantic import v1

import stele
from stele.client import Invalid, NotFound
from stele.client.encoding import encode_json
from stele.client.tables.key_hints import general_hint
from stele.client.transport.local import endpoint_of
from stele.sql import connect
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import verify_receipt


@pytest.fixture
def ledger(books):
    with stele.open(books) as opened:
        opened.query("CREATE TABLE p (id STRING PRIMARY KEY)")
        opened.add("p", {"id": "a"})
        yield opened


def test_a_made_policy_verifies_a_receipt_and_results_hide_proofs(ledger):
    report = verify_receipt(ledger.receipt("p", "a"), TrustPolicy.parse(str(ledger.make_policy())))
    document = ledger.get("p", "a")
    with pytest.raises(NotFound) as missing:
        ledger.get("p", "b")
    assert document.proof
    assert len(missing.traceback) <= 2
    for result in report, document, missing.value.problem:
        assert "proof" not in repr(result)


def test_errors_and_receipts_name_the_derived_key(ledger, caplog):
    calls = [
        lambda key: ledger.get("p", key),
        lambda key: ledger.get("p", key, verify=False),
        lambda key: list(ledger.history("p", key)),
        lambda key: ledger.update("p", key, set={"n": 1}),
        lambda key: ledger.delete("p", key),
        lambda key: ledger.transact(lambda tx: tx.get("p", key)),
        lambda key: ledger.transact(lambda tx: tx.update("p", key, set={"n": 1})),
        lambda key: ledger.transact(lambda tx: tx.delete("p", key)),
    ]
    for value, kind in ("EtOH 70%", NotFound), ("27/0042", Invalid):
        derived = ledger.add("p", {"id": value}).key
        for call in calls:
            with pytest.raises(kind) as raised:
                call(value)
            assert str(raised.value).count(derived) == 1
    ledger.receipt("p", "EtOH 70%25")
    ledger.receipt("p", "b")
    assert not caplog.text
    ledger.receipt("p", "EtOH 70%")
    ledger.receipt("p", "EtOH 70%", data=False)
    assert caplog.text.count("EtOH 70%25") == 2
    assert not any(map(general_hint, ["b", "1,2", "a%2Fb", "a%2Cb,2"]))


def test_each_calling_line_gets_its_warning(ledger, books):
    ledger.create_table("fees", ["amount INT"])
    query = "SELECT * FROM fees WHERE amuont = ?"

    async def ask():
        async with stele.open_async(books) as other:
            await other.query(query, 1)

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("default")
        ledger.query(query, 1)
        ledger.query(query, 2)
        ledger.transact(lambda tx: tx.query(query, 1))
        asyncio.run(ask())
        with connect(endpoint_of(books), ledger.name) as connection:
            connection.cursor().execute(query, [1]).fetchall()
    assert {each.filename for each in caught} == {__file__}
    assert len({each.lineno for each in caught}) == 5


def test_a_model_of_pydantic_1_gets_advice_that_works():
    model = v1.create_model("Old", n=(int, 1))()
    with pytest.raises(Invalid, match=r"value\.dict"):
        encode_json(model)
    assert encode_json(model.dict(by_alias=True)) == b'{"n":1}'
