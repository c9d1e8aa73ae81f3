"""Access control on three nodes: each decides by what it has applied, and the leader decides again."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from node.cli.main import app as steled
from stele.client import BlockingClient, Conflict, Forbidden, Unauthenticated
from tests.background_work import until_erased
from tests.cluster.members import Members
from tests.waiting import eventually


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    with Members(tmp_path, access_control=True, catch_up_rate_mib_s=1).running() as made:
        yield made


def ask(members: Members, node_id: str, token: str, path: str, method: str = "GET") -> tuple[int, Any]:
    connection = HTTPConnection("127.0.0.1", members.http[node_id], timeout=30)
    try:
        connection.request(method, path, headers={"Authorization": f"Bearer {token}"})
        answer = connection.getresponse()
        text = answer.read()
        return answer.status, json.loads(text) if text else None
    finally:
        connection.close()


def metrics(members: Members, node_id: str) -> bytes:
    """What a node shows to a sender without credentials."""
    with urlopen(f"http://127.0.0.1:{members.http[node_id]}/metrics", timeout=30) as answer:
        text: bytes = answer.read()
    return text


def answer_all(members: Members, path: str) -> bool:
    """Whether all nodes answer 200 to somebody without credentials."""
    return all(members.ask(each, "GET", path)[0] == 200 for each in members.http)


def admin_and_leader(members: Members, tmp_path: Path) -> tuple[str, str]:
    """The first API token of a new cluster, and its leader."""
    eventually(lambda: answer_all(members, "/readyz"), "all are ready")
    file = tmp_path / "admin.token"
    assert steled(["token", f"--config={tmp_path / 'n1.toml'}", f"--output={file}"]) == 0
    admin = file.read_text().strip()
    eventually(lambda: ask(members, "n0", admin, "/v1/cluster")[1].get("leader"), "a leader is known")
    return admin, ask(members, "n0", admin, "/v1/cluster")[1]["leader"]


def test_one_node_with_the_setting_turns_access_control_on_for_all(tmp_path: Path) -> None:
    members = Members(tmp_path)
    documents = "/v1/ledgers/books/tables/cars/documents?consistency=snapshot"

    def strangers() -> set[int]:
        """The statuses of all nodes' answers to requests without credentials."""
        asked = ("/v1/ledgers", documents)
        return {members.ask(each, "GET", path)[0] for each in members.http for path in asked}

    with members.running():
        members.create(members.leader())
        eventually(lambda: strangers() == {200}, "all answer everybody")
        file = tmp_path / "admin.token"
        assert steled(["token", f"--config={tmp_path / 'n0.toml'}", f"--output={file}"]) == 0
        admin = file.read_text().strip()

        settings = tmp_path / "n2.toml"
        without = settings.read_text()
        settings.write_text(f"{without}access_control = true\n")
        members.stop("n2")
        members.start("n2")
        eventually(lambda: strangers() == {401}, "no node answers strangers")
        record = "/v1/ledgers/$access/tables/settings/documents/access_control"
        eventually(lambda: ask(members, "n0", admin, record)[0] == 200, "it is recorded")

        # It outlives the setting, and a new node without it answers no stranger before it has the record.
        settings.write_text(without)
        for node_id in members.http:
            members.kill(node_id)
        members.start()
        new = members.join("n3", "n0")
        statuses: set[int] = set()

        def answers(node_id: str) -> bool:
            statuses.update(strangers())
            try:
                return ask(members, node_id, admin, documents)[0] == 200
            except OSError:
                return False

        eventually(lambda: answers("n0"), "n0 answers the administrator")
        with BlockingClient(f"127.0.0.1:{members.http['n0']}", token=admin) as client:
            client.add_member("n3", zone=new["zone"], raft=new["raft"], http=new["http"])
        eventually(lambda: answers("n3"), "the new node answers the administrator")
        eventually(lambda: strangers() == {401}, "no node answers strangers")
        assert statuses <= {0, 401, 503}


def test_a_node_that_was_down_when_access_control_was_turned_on_answers_no_stranger(tmp_path: Path) -> None:
    members = Members(tmp_path)
    documents = "/v1/ledgers/books/tables/cars/documents?consistency=snapshot"
    with members.running():
        members.create(members.leader())
        eventually(lambda: members.ask("n1", "GET", documents)[0] == 200, "n1 answers strangers")
        assert b"books" in metrics(members, "n1")
        file = tmp_path / "admin.token"
        assert steled(["token", f"--config={tmp_path / 'n0.toml'}", f"--output={file}"]) == 0
        admin = file.read_text().strip()
        members.stop("n1")
        settings = tmp_path / "n2.toml"
        settings.write_text(f"{settings.read_text()}access_control = true\n")
        members.stop("n2")
        members.start("n2")
        record = "/v1/ledgers/$access/tables/settings/documents/access_control?consistency=snapshot"
        eventually(lambda: ask(members, "n0", admin, record)[0] == 200, "n0 has the record")
        members.kill("n0")
        members.kill("n2")
        members.start("n1")
        eventually(lambda: members.ask("n1", "GET", "/v1/cluster")[0] == 200, "n1 serves")
        assert {members.ask("n1", "GET", documents)[0] for _ in range(50)} == {503}
        assert members.ask("n1", "GET", "/v1/ledgers?consistency=snapshot")[0] == 503
        assert b"stele_raft_term" in metrics(members, "n1")
        assert b"books" not in metrics(members, "n1")
        members.start("n0")
        eventually(lambda: members.ask("n1", "GET", documents)[0] == 401, "n1 has heard of it")


def test_access_control_of_a_cluster(members: Members, tmp_path: Path) -> None:
    admin, leader = admin_and_leader(members, tmp_path)
    follower, other = [each for each in members.http if each != leader]

    with (
        BlockingClient(f"127.0.0.1:{members.http[follower]}", token=admin) as client,
        BlockingClient(f"127.0.0.1:{members.http[follower]}") as nobody,
    ):
        client.create_ledger("cars")
        cars = client.ledger("cars")
        cars.create_table("t")
        written = cars.put("t", "a", {"n": 1})
        with pytest.raises(Unauthenticated):
            nobody.ledger("cars").put("t", "a", {"n": 2})

        # Another follower takes a token and a grant that it may not have heard of yet.
        expires_at = client.tokens()[0].expires_at
        made = client.create_token("reader", expires_at)
        assert ask(members, other, made, "/v1/access/whoami")[0] == 200
        client.add_grant("reader", "reader", ledger="cars")
        document = "/v1/ledgers/cars/tables/t/documents/a"
        assert ask(members, other, made, f"{document}?min_seq={written.seq}")[0] == 200
        with (
            BlockingClient(f"127.0.0.1:{members.http[other]}", token=made) as reader,
            pytest.raises(Forbidden),
        ):
            reader.ledger("cars").put("t", "a", {"n": 2})

        # The leader refuses a revoked token at once, the others when they hear of it.
        client.revoke_token(made)
        assert ask(members, leader, made, document)[0] == 401
        eventually(
            lambda: [ask(members, each, made, document)[0] for each in (follower, other)] == [401, 401],
            "all refuse the token",
        )

        # Nodes answer each other: how far an erasure is, and whether the next node may be restarted.
        erasure = cars.erase("t", "a", "all", reason="a test")
        until_erased(cars, erasure.seq)
        eventually(lambda: answer_all(members, "/readyz?for=restart"), "one may be restarted")

        # A node that has just come, and gets the journal slowly, takes them as well.
        for number in range(4):
            cars.put("t", f"large{number}", {"text": os.urandom(500_000).hex()})
        new = members.join("n3", "n0")
        eventually(lambda: members.ask("n3", "GET", "/livez")[0] == 200, "the new node listens")
        client.add_member("n3", zone=new["zone"], raft=new["raft"], http=new["http"])
        answers: list[tuple[int, int]] = []

        def has_caught_up() -> bool:
            path = "/v1/ledgers/cars/tables/t/documents/large0"
            try:
                answers.append((ask(members, "n3", admin, path)[0], ask(members, "n3", made, path)[0]))
            except ConnectionError:
                return False  # It installs the snapshot just now.
            cluster = ask(members, leader, admin, "/v1/cluster")[1]
            (member,) = [each for each in cluster["members"] if each["id"] == "n3"]
            return answers[-1] == (200, 401) and member.get("match_index") == cluster["commit_index"]

        eventually(has_caught_up, "the new node has caught up")
        assert {admins for admins, _ in answers} <= {200, 503}
        assert {revoked for _, revoked in answers} <= {401, 503}

    assert ask(members, leader, made, f"/v1/ledgers/{admin}")[0] == 401
    secrets = [each.rpartition("_")[2] for each in (admin, made)]
    for node_id in members.http:
        assert not any(secret in members.log(node_id) for secret in secrets)


@pytest.mark.extended
def test_denials_are_logged_by_the_node_that_the_client_asked(members: Members, tmp_path: Path) -> None:
    admin, leader = admin_and_leader(members, tmp_path)
    follower = next(each for each in members.http if each != leader)
    with BlockingClient(f"127.0.0.1:{members.http[leader]}", token=admin) as client:
        client.create_ledger("cars")
        for table in ("own", "other"):
            client.ledger("cars").create_table(table)
        token = client.create_token("eve", client.tokens()[0].expires_at)
        client.add_grant("eve", "writer", ledger="cars", table="own")

    def send(node_id: str, path: str, body: object, media_type: str) -> None:
        headers = {"Authorization": f"Bearer {token}", "Content-Type": media_type}
        with closing(HTTPConnection("127.0.0.1", members.http[node_id], timeout=30)) as connection:
            connection.request("POST", path, json.dumps(body), headers)
            assert b"forbidden" in connection.getresponse().read()
        lines = [json.loads(each) for each in members.log(node_id).splitlines() if "request denied" in each]
        assert (path, "eve", "127.0.0.1") in [
            (each["path"], each["principal"], each["client"]) for each in lines
        ]

    # Only the leader reads these bodies, which name the table.
    write = {"op": "put", "table": "other", "key": "a", "data": {}}
    send(follower, "/v1/ledgers/cars/transactions", {"operations": [write]}, "application/json")
    send(leader, "/v1/ledgers/cars/bulk", write, "application/x-ndjson")


def test_an_operator_cannot_choose_where_clients_send_their_tokens(members: Members, tmp_path: Path) -> None:
    admin, leader = admin_and_leader(members, tmp_path)
    with BlockingClient(members.url(leader), token=admin) as client:
        token = client.create_token("olga", client.tokens()[0].expires_at)
        client.add_grant("olga", "operator")
    new = members.join("n3", leader)
    with BlockingClient(members.url(leader), token=token) as operator:

        def shown():
            return operator.cluster().member("n3")

        for _ in range(2):
            assert (
                operator.add_member("n3", zone=new["zone"], raft=new["raft"], http="127.0.0.1:9").http == ""
            )
        eventually(lambda: shown().caught_up, "it has the log")
        assert shown().http == ""
        with pytest.raises(Conflict):
            operator.promote_member("n3")
        members.stop("n3")
        settings, own = tmp_path / "n3.toml", f"n3,{new['zone']},{new['raft']},{members.url('n3')}"
        settings.write_text(settings.read_text().replace("peers = [", f'peers = ["{own}", '))
        members.start("n3")
        eventually(lambda: shown().http == members.url("n3") and shown().caught_up, "it states its address")
        assert operator.promote_member("n3").voter
