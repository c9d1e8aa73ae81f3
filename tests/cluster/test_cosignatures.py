"""Three real nodes over mutual TLS: every replica cosigns what it has applied, and nobody waits for it."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from node.cli.main import app as main
from stele.verify.checkpoint import parse_checkpoint_text
from stele.verify.note import COSIGNATURE_V1, ML_DSA_44, VerifierKey, open_note, split_note
from tests.cluster.cluster import Cluster, Node
from tests.cluster.members import LEDGER as BOOKS
from tests.cluster.members import Members
from tests.cluster.workload import LEDGER, TABLE, prepare
from tests.commands import stele, steled
from tests.waiting import eventually

TIMEOUT = aiohttp.ClientTimeout(total=60)


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One for all tests here: what each does to it is over when it ends."""
    with Cluster(tmp_path_factory.mktemp("cluster")).running() as made:
        yield made


async def text_of(session: aiohttp.ClientSession, url: str) -> tuple[int, str]:
    async with session.get(url) as answer:
        return answer.status, await answer.text()


async def keys_of(session: aiohttp.ClientSession, node: Node) -> dict[str, Any]:
    status, body = await text_of(session, f"{node.http}/v1/cluster/keys")
    assert status == 200, body
    answer: dict[str, Any] = json.loads(body)
    return answer


async def replica_keys(session: aiohttp.ClientSession, node: Node) -> dict[str, VerifierKey]:
    """The active Ed25519 key of each replica."""
    replicas = (await keys_of(session, node))["replicas"]
    return {
        each["node"]: VerifierKey.parse(each["verifier_keys"][0])
        for each in replicas
        if each["state"] == "active"
    }


async def log_key(session: aiohttp.ClientSession, node: Node) -> VerifierKey:
    status, body = await text_of(session, f"{node.http}/v1/ledgers/{LEDGER}")
    assert status == 200, body
    return VerifierKey.parse(json.loads(body)["verifier_key"])


async def write(session: aiohttp.ClientSession, node: Node, key: str) -> int:
    """Retried until it is committed; its block."""
    url = f"{node.http}/v1/ledgers/{LEDGER}/tables/{TABLE}/documents/{key}"
    deadline = time.monotonic() + 60
    while True:
        async with session.put(url, data=b'{"n":1}') as answer:
            if answer.status < 300:
                return int((await answer.json())["seq"])
            assert answer.status == 503, await answer.text()
        assert time.monotonic() < deadline, "not committed"


async def cosigned(session: aiohttp.ClientSession, node: Node, seq: int, required: int) -> str:
    """A checkpoint that covers block `seq` with so many cosignatures."""
    url = f"{node.http}/v1/ledgers/{LEDGER}/checkpoint?cosignatures={required}"
    deadline = time.monotonic() + 60
    while True:
        status, note = await text_of(session, url)
        if status == 200 and parse_checkpoint_text(split_note(note)[0]).size > seq:
            return note
        assert status in (200, 503), note
        assert time.monotonic() < deadline, f"no checkpoint of block {seq} with {required}: {status} {note}"


@contextmanager
def paused(node: Node) -> Iterator[None]:
    """The process stands still: to the others it is gone, and the supervisor does not start it again."""
    os.kill(node.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node.pid, signal.SIGCONT)


async def other_than_leader(session: aiohttp.ClientSession, cluster: Cluster) -> tuple[Node, Node]:
    """(a follower, the leader)."""
    nodes = {node.id: node for node in cluster.nodes()}
    _, body = await text_of(session, f"{cluster.nodes()[0].http}/v1/cluster")
    leader = nodes[json.loads(body)["leader"]]
    return next(node for node in nodes.values() if node is not leader), leader


async def test_every_replica_cosigns_and_one_that_is_away_comes_back(cluster: Cluster) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, cluster)
        away, leader = await other_than_leader(session, cluster)
        seq = await write(session, leader, "first")
        keys = await replica_keys(session, leader)
        assert sorted(keys) == ["n0", "n1", "n2"]
        trusted = [await log_key(session, leader), *keys.values()]
        opened = open_note(await cosigned(session, leader, seq, 3), trusted)
        assert opened.signatures_by == tuple(trusted)  # The log first.
        assert all(each.timestamp_s is not None for each in opened.signatures[1:])

        with paused(away):
            seqs = [await write(session, leader, f"without {n}") for n in range(50)]
            two = open_note(await cosigned(session, leader, seqs[-1], 2), trusted)
            assert keys[away.id] not in two.signatures_by
            status, problem = await text_of(
                session, f"{leader.http}/v1/ledgers/{LEDGER}/checkpoint?cosignatures=3"
            )
            assert (status, json.loads(problem)["type"]) == (503, "urn:stele:problem:not-cosigned")
        three = open_note(await cosigned(session, leader, seqs[-1], 3), trusted)
        assert keys[away.id] in three.signatures_by
        await check_that_all_nodes_keep(
            session, cluster, parse_checkpoint_text(three.text).size, list(keys.values())
        )


async def check_that_all_nodes_keep(
    session: aiohttp.ClientSession, cluster: Cluster, size: int, keys: list[VerifierKey]
) -> None:
    """Every node has gathered, or soon will have, what these keys cosigned of the checkpoint of `size`."""
    for node in cluster.nodes():
        url = f"{node.http}/v1/ledgers/{LEDGER}/checkpoints?from_size={size}&limit=1"
        deadline = time.monotonic() + 60
        while True:
            listed = json.loads((await text_of(session, url))[1]).get("checkpoints")
            if listed and set(open_note(listed[0]["note"], keys).signatures_by) == set(keys):
                assert listed[0]["size"] == size
                break
            assert time.monotonic() < deadline, f"{node.id} has not gathered all: {listed}"


async def test_a_killed_replica_keeps_its_key_and_cosigns_what_is_newest(cluster: Cluster) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, cluster)
        victim, leader = await other_than_leader(session, cluster)
        keys = await replica_keys(session, leader)
        cluster.kill(victim)
        seq = await write(session, leader, "while it was dead")
        eventually(
            lambda: any(each.id == victim.id and each.pid != victim.pid for each in cluster.nodes()),
            "the node was started again",
        )
        note = await cosigned(session, leader, seq, 3)
        assert keys[victim.id] in open_note(note, list(keys.values())).signatures_by
        assert await replica_keys(session, leader) == keys


def run_as_user(node: Node, state: Path, *arguments: object) -> None:
    """Run a command as a user who remembers in `state` what was seen before."""
    done = stele(*arguments, STELE_ENDPOINTS=node.http, STELE_STATE_DIR=state)
    assert done.code == 0, done.err


@pytest.mark.extended
async def test_keys_rotate_while_the_cluster_runs(cluster: Cluster, tmp_path: Path) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, cluster)
        _, leader = await other_than_leader(session, cluster)
        seq = await write(session, leader, "old")
        old_log, old = await log_key(session, leader), await replica_keys(session, leader)
        signed_by_old = await cosigned(session, leader, seq, 3)

        old_policy = cluster.data / "trust.policy"
        await asyncio.to_thread(
            run_as_user,
            leader,
            tmp_path,
            "audit",
            LEDGER,
            "--copy",
            tmp_path / "copy",
            "--policy",
            old_policy,
        )

        config = ["--config", str(cluster.data / "n1" / "steled.toml")]
        await asyncio.to_thread(steled, "keys", "rotate-replica", "--ml-dsa", *config)
        # Another node may lose its key now: everybody has cosigned the new one already.
        changed = (await keys_of(session, leader))["statements"][-1]["seq"]
        _, note = await text_of(session, f"{leader.http}/v1/ledgers/$system/checkpoint")
        assert parse_checkpoint_text(split_note(note)[0]).size > changed
        assert {old["n0"], old["n2"]} <= set(open_note(note, list(old.values())).signatures_by)
        await asyncio.to_thread(steled, "keys", "add-log-key", *config)
        await asyncio.to_thread(steled, "keys", "rotate-log", *config)

        new_log, new = await log_key(session, leader), await replica_keys(session, leader)
        assert new_log != old_log
        assert new["n1"] != old["n1"]
        assert {**new, "n1": old["n1"]} == old
        listed = (await keys_of(session, leader))["replicas"]
        of_n1 = [
            VerifierKey.parse(key)
            for each in listed
            if (each["node"], each["state"]) == ("n1", "active")
            for key in each["verifier_keys"]
        ]
        assert [key.algorithm for key in of_n1] == [COSIGNATURE_V1, ML_DSA_44]
        assert str(old["n1"]) in [each["verifier_keys"][0] for each in listed if each["state"] == "former"]

        seq = await write(session, leader, "new")
        signed_by_new = await cosigned(session, leader, seq, 3)
        assert set(open_note(signed_by_new, [new_log, *new.values()]).signatures_by) == {
            new_log,
            *new.values(),
        }
        size = parse_checkpoint_text(split_note(signed_by_new)[0]).size
        await check_that_all_nodes_keep(session, cluster, size, [*of_n1, new["n0"], new["n2"]])
        # Journals with checkpoints of both times hold, for whoever trusts the old keys or the new ones.
        new_policy = tmp_path / "new.policy"
        await asyncio.to_thread(
            run_as_user, leader, tmp_path, "policy", "make", LEDGER, "--output", new_policy
        )
        for number, policy in enumerate((old_policy, new_policy)):
            fresh = tmp_path / str(number)
            await asyncio.to_thread(run_as_user, leader, fresh, "verify", LEDGER, "--policy", policy)
            receipt = tmp_path / f"changes-{number}.json"
            for command in (("changes", LEDGER, "--receipt"), ("verify",)):
                await asyncio.to_thread(run_as_user, leader, fresh, *command, receipt, "--policy", policy)
            await asyncio.to_thread(
                run_as_user, leader, fresh, "audit", LEDGER, "--copy", fresh / "copy", "--policy", policy
            )
            await asyncio.to_thread(
                run_as_user, leader, fresh, "audit", LEDGER, "--copy", tmp_path / "copy", "--policy", policy
            )
        # What was signed before stays signed by those who signed it.
        assert set(open_note(signed_by_old, [old_log, *old.values()]).signatures_by) == {
            old_log,
            *old.values(),
        }


def test_the_demo_writes_a_policy_that_its_checkpoints_meet(cluster: Cluster) -> None:
    text = (cluster.data / "trust.policy").read_text()
    lines = [line.split(" ") for line in text.splitlines()]
    assert [line[0] for line in lines] == ["log", "witness", "witness", "witness", "group", "quorum"]
    assert lines[0][1] == cluster.verifier_key
    assert [VerifierKey.parse(line[2]).algorithm for line in lines[1:4]] == [COSIGNATURE_V1] * 3
    assert lines[4][1:] == ["replicas", "2", "n0", "n1", "n2"]
    assert lines[5] == ["quorum", "replicas"]


def test_a_log_key_counts_only_once_every_node_has_it(tmp_path: Path) -> None:
    members = Members(tmp_path)
    settings, own_file = tmp_path / "n2.toml", tmp_path / "log-key-of-n2.pem"
    shutil.copy(tmp_path / "log-key.pem", own_file)
    settings.write_text(settings.read_text().replace(str(tmp_path / "log-key.pem"), str(own_file)))
    with members.running():
        eventually(lambda: all(members.ask(each, "GET", "/readyz")[0] == 200 for each in members.http), "up")
        config = ["--config", str(tmp_path / "n0.toml")]
        assert main(["keys", "add-log-key", *config]) == 0
        assert main(["keys", "rotate-log", *config]) != 0
        shutil.copy(tmp_path / "log-key.pem", own_file)
        assert main(["keys", "rotate-log", *config]) == 0
        assert all(members.ask(each, "GET", "/readyz")[0] == 200 for each in members.http)


@pytest.mark.extended
def test_a_policy_of_all_replicas_survives_two_changes_while_one_is_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    members, policy = Members(tmp_path), str(tmp_path / "all.policy")
    with members.running():
        members.create(members.leader())
        members.until_whole()
        make = ("policy", "make", BOOKS, "--required", "3", "--output", policy)
        eventually(lambda: members.stele(*make).code == 0, "all keys are recorded")
        # The answer comes when all nodes have confirmed their keys.
        url = f"http://127.0.0.1:{members.http['n1']}/v1/ledgers/$system/checkpoint?cosignatures=3"
        urllib.request.urlopen(url, timeout=60).close()
        members.stop("n2")
        rotate = ["keys", "rotate-replica", "--config", str(tmp_path / "n1.toml")]
        for _ in range(2):
            eventually(lambda: main(rotate) == 0, "the key is replaced")
        members.start("n2")
        members.until_whole()
        monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
        assert members.stele("document", "put", BOOKS, "cars", "car", "{}").code == 0
        read = ("document", "get", BOOKS, "cars", "car", "--policy", policy)
        eventually(lambda: members.stele(*read).code == 0, "all replicas have confirmed the changes")
