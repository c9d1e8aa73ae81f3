"""A program written for the first release. Arguments: a node's URL, and a folder."""

import sys
from pathlib import Path

from stele.cli.main import run
from stele.client import BlockingClient, Conflict, Delete, Gone, NotFound, Put, TrustPolicy, Unchanged

url, folder = sys.argv[1], Path(sys.argv[2])
policy = folder / "policy"


def stele(command):
    assert run([*command.split(), "--endpoints", url]) == 0, command


def raises(kind, call, *arguments, **options):
    try:
        call(*arguments, **options)
    except kind:
        return True
    return False


stele("ledger create shop")
stele("table create shop orders")
stele(f"policy make shop --required 2 -o {policy}")
with BlockingClient(url, trust=TrustPolicy.parse(policy.read_text())) as client:
    shop = client.ledger("shop")
    first = shop.transact([Put("orders", key, {"n": 1}) for key in "abc"], idempotency_key="once")
    again = shop.transact(operations=[Put("orders", key, {"n": 1}) for key in "abc"], idempotency_key="once")
    assert again.seq == first.seq == shop.transaction(first.tx).seq
    shop.transact([Delete("orders", "b")], conditions=[Unchanged("orders", "b")], read_seq=first.seq)
    shop.transact([Put("orders", "a", {"n": 2})])
    assert shop.get("orders", "a").data == {"n": 2}
    assert shop.get("orders", "a", version=0).data == {"n": 1}
    assert shop.get("orders", "a", as_of_seq=first.seq).data == {"n": 1}
    assert [each.data["n"] for each in shop.history("orders", "a")] == [2, 1]
    assert raises(Gone, shop.get, "orders", "b")
    assert raises(NotFound, shop.get, "orders", "never")
    assert raises(Conflict, shop.put, "orders", "a", {}, if_version=0)
    assert shop.block(first.seq)["header"]["tx"] == first.tx
    assert len(list(shop.blocks())) > first.seq
    assert [each.name for each in shop.tables()] == ["orders"]
(folder / "orders.csv").write_text("number,item\n1,tea\n2,rice\n")
for each in ("cluster status", "document list shop orders", "table create shop old", "table drop shop old"):
    stele(each)
for each in (
    f"bulk shop orders {folder}/orders.csv --key number",
    "erasure create shop orders c --all --reason asked",
    "document history shop orders c",
    "document get shop orders 2",
    f"receipt get shop orders a -o {folder}/receipt.json",
    f"verify {folder}/receipt.json",
    "checkpoint show shop",
    "verify shop",
    f"audit shop --copy {folder}/audit",
    f"export shop -o {folder}/export",
    f"verify --file {folder}/export",
):
    stele(f"{each} --policy {policy}")
