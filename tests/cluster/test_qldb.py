"""Clients of Amazon QLDB move money through every node, while the leader is killed."""

from __future__ import annotations

import asyncio
import random
import threading
import time

import aiohttp
import pytest
from botocore.exceptions import ClientError, ConnectionError, HTTPClientError

from tests.cluster.cluster import Cluster, leader_of
from tests.node.qldb.driver import Driver, Transaction, client
from tests.waiting import eventually

ACCOUNTS = 20
"""Enough that tellers seldom take an account from each other."""
KILLS = 1
RETRIED = ("OccConflictException", "InvalidSessionException", "CapacityExceededException")

WITHIN_S = 60.0


class Teller(threading.Thread):
    """Transfers through one node, with the rules of QLDB's drivers for what they try again.

    They repeat after every 503, which a node answers while it starts.
    """

    def __init__(self, url: str, name: str, stopping: threading.Event) -> None:
        super().__init__(daemon=True)
        self._url = url
        self._name = name
        self._stopping = stopping
        self._random = random.Random(name)
        self.done: list[str] = []
        self.unexpected: list[Exception] = []

    def run(self) -> None:
        try:
            self._transfer()
        except Exception as error:
            self.unexpected.append(error)

    def _transfer(self) -> None:
        driver = None
        number = 0
        while not self._stopping.is_set():
            transfer = f"{self._name}-{number}"
            source, target = self._random.sample(range(ACCOUNTS), 2)
            try:
                driver = driver or Driver(self._url, "bank")
                transaction = driver.begin()
                move(transaction, transfer, source, target)
                transaction.commit()
            except ClientError as error:
                code = error.response["Error"]["Code"]
                if code not in RETRIED and error.response["ResponseMetadata"]["HTTPStatusCode"] != 503:
                    raise
                driver = driver if code == "OccConflictException" else None
            except (ConnectionError, HTTPClientError):
                # The node of this teller was killed, perhaps before it could say that it has committed.
                driver, number = None, number + 1
                time.sleep(0.2)
            else:
                self.done.append(transfer)
                number += 1


def move(transaction: Transaction, transfer: str, source: int, target: int) -> None:
    for account, change in ((source, -1), (target, 1)):
        (balance,) = transaction.execute("SELECT VALUE balance FROM Accounts WHERE no = ?", str(account))
        changed = str(balance + change)
        transaction.execute("UPDATE Accounts SET balance = ? WHERE no = ?", changed, str(account))
    document = f'{{id: "{transfer}", source: {source}, target: {target}}}'
    transaction.execute("INSERT INTO Transfers ?", document)


def busy(tellers: list[Teller]) -> None:
    """Wait until each has done another transfer."""
    before = [len(teller.done) for teller in tellers]

    def all_did() -> bool:
        for teller in tellers:
            if teller.unexpected:
                raise teller.unexpected[0]
        return all(len(each.done) > count for each, count in zip(tellers, before, strict=True))

    eventually(all_did, "transfers by all")


async def kill_leader(cluster: Cluster) -> None:
    async with aiohttp.ClientSession() as session:
        cluster.kill(await leader_of(session, cluster))


@pytest.mark.extended
def test_every_node_gives_a_ledger_the_same_arn(sound: Cluster) -> None:
    clients = [client("qldb", node.http) for node in sound.nodes()]
    made = clients[0].create_ledger(Name="named", PermissionsMode="STANDARD")
    found = {each.describe_ledger(Name="named")["Arn"] for each in clients}
    assert found == {made["Arn"]} == {"arn:aws:qldb:eu-central-2:000000000000:ledger/named"}


def test_no_transfer_is_lost_or_doubled(sound: Cluster) -> None:
    urls = [node.http for node in sound.nodes()]
    client("qldb", urls[0]).create_ledger(Name="bank", PermissionsMode="STANDARD")
    driver = Driver(urls[0], "bank")
    for statement in ("CREATE TABLE Accounts", "CREATE TABLE Transfers", "CREATE INDEX ON Accounts (no)"):
        driver.run(statement)
    accounts = ",".join(f"{{no: {number}, balance: 100}}" for number in range(ACCOUNTS))
    driver.run("INSERT INTO Accounts ?", f"[{accounts}]")
    stopping = threading.Event()
    tellers = [Teller(url, f"t{number}", stopping) for number, url in enumerate(urls)]
    for teller in tellers:
        teller.start()
    try:
        for _ in range(KILLS):
            busy(tellers)
            asyncio.run(kill_leader(sound))
        busy(tellers)
    finally:
        stopping.set()
    for teller in tellers:
        teller.join(60)
        assert teller.unexpected == []
    transfers = Driver(sound.nodes()[0].http, "bank").run("SELECT * FROM Transfers")
    names = [each["id"] for each in transfers]
    assert len(set(names)) == len(names)
    assert {each for teller in tellers for each in teller.done} <= set(names)
    expected = dict.fromkeys(range(ACCOUNTS), 100)
    for each in transfers:
        expected[each["source"]] -= 1
        expected[each["target"]] += 1
    found = Driver(sound.nodes()[0].http, "bank").run("SELECT * FROM Accounts")
    assert {each["no"]: each["balance"] for each in found} == expected
