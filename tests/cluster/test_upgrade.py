"""A cluster of an earlier version is upgraded node by node while clients write."""

from __future__ import annotations

import asyncio
import json
import random
import re
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consensus.wire.handshake import PROTOCOL_VERSION_MAX
from stele.client import ApprovalRule, Client, Conflict, Gone, Ledger, SigningKey, SteleError, TrustPolicy
from storage.check import fsck
from tests.cluster.conftest import may_be_restarted
from tests.cluster.members import LEDGER, Members
from tests.earlier import environment_of, extract_earlier
from tests.node.served import ServedNode

FOUNDERS = ("n0", "n1", "n2")
WRITERS = 4
KEYS_PER_WRITER = 8


@pytest.fixture
def old(earlier: Path, tmp_path: Path) -> Iterator[Members]:
    """Three running nodes of the earlier version."""
    made = Members(tmp_path, allow_erasure=True)
    made.trees = dict.fromkeys(FOUNDERS, earlier)
    with made.running():
        yield made


class Model:
    """Writers that compare every answer with what they have written. Each has keys of its own."""

    def __init__(self, members: Members) -> None:
        self._endpoints = urls(members)
        self.written: dict[str, list[Any]] = {}
        """The data of all versions of each document; None for a deletion."""
        self.stopped = False
        self.count = 0

    async def run(self) -> None:
        async with Client(self._endpoints) as client:
            await asyncio.gather(*(self._work(client.ledger(LEDGER), number) for number in range(WRITERS)))

    async def _work(self, ledger: Ledger, writer: int) -> None:
        chosen = random.Random(writer)
        while not self.stopped:
            key = f"w{writer}-{chosen.randrange(KEYS_PER_WRITER)}"
            versions = self.written.setdefault(key, [])
            if versions and versions[-1] is not None and chosen.random() < 0.2:
                written = await ledger.delete("cars", key)
                versions.append(None)
            else:
                data = {"n": self.count, "text": "x" * chosen.randrange(300)}
                versions.append(data)
                written = await ledger.put("cars", key, data)
            assert written.version == len(versions) - 1
            self.count += 1
            await self.check(ledger, key)

    async def check(self, ledger: Ledger, key: str) -> None:
        expected = self.written[key][-1]
        if expected is None:
            with pytest.raises(Gone):
                await ledger.get("cars", key)
        else:
            assert (await ledger.get("cars", key)).data == expected

    async def check_all(self, ledger: Ledger) -> None:
        for key, versions in self.written.items():
            await self.check(ledger, key)
            found = [each.data async for each in ledger.history("cars", key)]
            assert found == versions[::-1]


def urls(members: Members, *node_ids: str) -> list[str]:
    return [f"http://127.0.0.1:{members.http[each]}" for each in node_ids or FOUNDERS]


def command(members: Members, tree: Path | None, *arguments: str) -> str:
    """Run `stele` of the version in `tree`, by default of this one."""
    if arguments[0] not in ("verify",) and arguments[1] not in ("restore",):
        arguments += ("--endpoints", ",".join(urls(members)))
    done = subprocess.run(
        [sys.executable, "-m", "stele.cli", *arguments],
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
        cwd=tree,
        env=environment_of(tree),
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def newer_features(dropped: str) -> dict[str, Callable[[Ledger], Awaitable[object]]]:
    """What the earlier version lacks. `dropped` is the id of a dropped table."""
    ada = SigningKey("ada", Ed25519PrivateKey.generate())
    rule = ApprovalRule("put", 1, (ada.verifier_key(),))
    return {
        "index": lambda ledger: ledger.create_index("cars", "by_n", ["n"]),
        "retention": lambda ledger: ledger.set_retention("cars", keep_days=1),
        "hold": lambda ledger: ledger.place_hold("cars", key="kept", reason="a dispute"),
        "approval": lambda ledger: ledger.set_approval_rules("signed", [rule]),
        "undrop": lambda ledger: ledger.query(f'UNDROP TABLE "{dropped}"'),
    }


async def check_refusals(members: Members, node_id: str, dropped: str) -> None:
    """An upgraded node refuses newer features with the reason, whichever version leads."""
    async with Client(urls(members, node_id), only_these=True) as client:
        for name, use in newer_features(dropped).items():
            with pytest.raises(SteleError, match=r"version.*[Uu]pgrade") as refused:
                await use(client.ledger(LEDGER))
            assert isinstance(refused.value, Conflict) or name == "undrop", refused.value


def until_whole(members: Members) -> None:
    members.until(lambda: all(map(may_be_restarted, urls(members))), "every node is back", 300)


def upgrade(members: Members, node_id: str) -> None:
    members.stop(node_id)
    use_this_version(members, node_id)
    members.start(node_id)
    until_whole(members)


def use_this_version(members: Members, node_id: str) -> None:
    """Install this version, which has no setting `allow_erasure`."""
    del members.trees[node_id]
    settings = members.root / f"{node_id}.toml"
    lines = settings.read_text().splitlines(keepends=True)
    settings.write_text("".join(line for line in lines if not line.startswith("allow_erasure")))


def go_back(members: Members, node_id: str, earlier: Path) -> None:
    """The earlier version refuses the data of this one, and does not change it."""
    members.stop(node_id)
    members.trees[node_id] = earlier
    members.start(node_id)
    members.until(lambda: members.ended(node_id) is not None, "the earlier version ends", 120)
    assert members.ended(node_id) != 0
    assert "use the version that wrote it" in members.log(node_id).splitlines()[-1]
    del members.trees[node_id]
    members.start(node_id)
    until_whole(members)


@pytest.mark.slow
@pytest.mark.timeout(1_800)
async def test_nodes_of_an_earlier_version_are_upgraded_under_load(old: Members, earlier: Path) -> None:
    members, root = old, old.root
    members.leader()
    async with Client(urls(members)) as client:
        await client.create_ledger(LEDGER)
        ledger = client.ledger(LEDGER)
        for table in ("cars", "signed", "dropped"):
            await ledger.create_table(table)
            await ledger.put(table, "kept", {"of": table})
            await ledger.put(table, "erased", {"secret": table})
            await ledger.erase(table, "erased", "all", reason="asked for")
        dropped = (await ledger.drop_table("dropped")).id
    policy = str(root / "policy")
    command(members, earlier, "policy", "make", LEDGER, "--required", "2", "-o", policy)
    receipt = str(root / "kept.json")
    command(members, earlier, "receipt", "get", LEDGER, "cars", "kept", "--policy", policy, "-o", receipt)
    command(members, earlier, "backup", "create", str(root / "backups"))

    model = Model(members)
    loading = asyncio.create_task(model.run())
    for node_id in FOUNDERS:
        await asyncio.to_thread(upgrade, members, node_id)
        assert not loading.done(), loading.result()
        if node_id != FOUNDERS[-1]:
            await check_refusals(members, node_id, dropped)
        if node_id != "n0":
            await asyncio.to_thread(go_back, members, node_id, earlier)
    trust = TrustPolicy.parse(await asyncio.to_thread(Path(policy).read_text))
    async with Client(urls(members), trust=trust) as client:
        ledger = client.ledger(LEDGER)
        for use in newer_features(dropped).values():
            await use(ledger)
        model.stopped = True
        await loading
        assert model.count > 100
        await model.check_all(ledger)
        for table in ("cars", "signed", "dropped"):
            assert (await ledger.get(table, "kept")).data == {"of": table}
            with pytest.raises(Gone):
                await ledger.get(table, "erased")
    assert "verified" in command(members, None, "verify", receipt, "--policy", policy)
    journals = [members.export(each) for each in FOUNDERS]
    assert journals[0] == journals[1] == journals[2]
    for each in FOUNDERS:
        members.stop(each)
        assert fsck.check(root / each).findings == []
    await asyncio.to_thread(restore, members, root / "backups")


def restore(members: Members, backups: Path) -> None:
    """A backup of the earlier version becomes a new cluster."""
    data = members.root / "n3"
    command(members, None, "backup", "restore", str(backups), str(data))
    founder = (members.root / "n0.toml").read_text().replace("n0", "n3")
    alone = re.sub(r'^peers = \[("[^"]+").*$', r"peers = [\1]", founder, flags=re.MULTILINE)
    (members.root / "n3.toml").write_text(alone)
    recover = [sys.executable, "-m", "node.cli.main", "recover", "--config", str(members.root / "n3.toml")]
    done = subprocess.run([*recover, "--reason", "a fire"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    members.http = {"n3": members.http["n0"]}
    members.start("n3")
    members.leader()
    status, answer = members.ask("n3", "GET", f"/v1/ledgers/{LEDGER}/tables/cars/documents/kept")
    assert (status, answer["data"]) == (200, {"of": "cars"})


def test_the_earlier_version_does_not_start_on_upgraded_data(tmp_path: Path) -> None:
    """It would apply later entries differently, and acknowledge writes that the other nodes refuse."""
    tree = tmp_path / "earlier"
    tree.mkdir()
    extract_earlier(tree, PROTOCOL_VERSION_MAX - 1)
    members = Members(tmp_path)
    with members.running():
        leader = members.leader()
        created = f"/v1/ledgers/{LEDGER}"
        members.until(lambda: members.ask(leader, "PUT", created)[0] in (200, 201), "it is created")
        members.stop(leader)
        members.trees[leader] = tree
        members.start(leader)
        members.until(lambda: members.ended(leader) is not None, "the earlier version stops")
        assert "written by another version" in members.log(leader)


@pytest.mark.slow
def test_an_empty_node_of_an_earlier_version_does_not_follow_an_upgraded_cluster(tmp_path: Path) -> None:
    """It would ignore what it does not know of the log's entries, and compute another state."""
    tree = tmp_path / "earlier"
    tree.mkdir()
    extract_earlier(tree, PROTOCOL_VERSION_MAX - 1)
    (tmp_path / "source").mkdir()
    source = ServedNode(tmp_path / "source").start()
    source.ledger(LEDGER)
    exported = source.ask("GET", f"/v1/ledgers/{LEDGER}/export").body
    source.stop()
    blocks = b"".join(line + b"\n" for line in exported.splitlines() if b'"header"' in line)
    members = Members(tmp_path)
    with members.running():
        leader = members.leader()
        imports = f"/v1/ledgers/{LEDGER}/import?finish=true"
        members.until(lambda: members.ask(leader, "POST", imports, blocks)[0] == 200, "it is imported")
        members.trees["n3"] = tree
        wanted = members.join("n3", known="n0")
        status, answer = members.ask(leader, "POST", "/v1/cluster/members", json.dumps(wanted).encode())
        assert status == 201, answer
        members.until(lambda: members.ended("n3") is not None, "n3 stops", 120)
        assert "install the version of Stele that the other nodes have" in members.log("n3")
