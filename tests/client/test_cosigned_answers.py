"""Cosigned answers from three nodes in this process, so that a test can make one of them misbehave."""

# ruff: noqa: S608

import asyncio
import base64
import csv
import json
from contextlib import ExitStack, contextmanager
from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from hashlib import sha256
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
import pytest
import rfc8785
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node import limits
from node.access.admin_token import make_admin_token
from node.config import Peer
from node.problems import Problem
from node.trust.keys.key_rotation import rotate_replica
from node.trust.keys.signing_keys import create_log_key
from stele.client import (
    BlockingClient,
    Client,
    Invalid,
    NotFound,
    NotTrusted,
    Put,
    QueryNotice,
    SteleError,
    TrustPolicy,
    VerificationFailed,
    verify_query_receipt,
)
from stele.format.answer import sign_answer, tables_lines, tables_text
from stele.format.cosignature import Cosigner
from stele.verify import NewerFormat, VerificationError, VerifierKey, verify_answer
from stele.verify import TrustPolicy as Policy
from stele.verify.answer import TableRead
from stele.verify.policy import Group, Witness
from tests.commands import stele
from tests.node import served
from tests.node.guarded import DAY_US, now_us
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system

MINE = "SELECT no, total, day, weight FROM invoices WHERE customer = ?"
_numbers = count()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster")) as running:
        yield running


@contextmanager
def running_cluster(root):
    """n0 leads. The policy demands two of the three replicas."""
    ports = {f"n{n}": (free_port(), free_port()) for n in range(3)}
    create_log_key(root / "log-key.pem")
    peers = tuple(
        Peer.parse(f"{name},{name},127.0.0.1:{raft},http://127.0.0.1:{http}")
        for name, (http, raft) in ports.items()
    )
    nodes = []
    with ExitStack() as stack:
        for name, (http, raft) in ports.items():
            (root / name).mkdir()
            settings = {"node_id": name, "http_port": http, "raft_port": raft, "peers": peers}
            settings |= {"log_key_file": root / "log-key.pem", "access_control": True, "allow_erasure": True}
            settings |= {"read_log_file": root / f"{name}.jsonl", "read_log_tables": ("*/invoices",)}
            nodes.append(node := ServedNode(root / name, {**settings, "seal_interval_s": 0.05}))
            eager = replace(served.PATIENT, election_s_min=0.5, election_s_max=1.0)
            with patch.object(served, "PATIENT", eager if name == "n0" else served.PATIENT):
                node.begin()
            stack.callback(lambda node=node: node.running and node.stop())
        eventually(lambda: all(each.run(replicas(each)) == 3 for each in nodes), "keys")
        for node in nodes[1:]:
            node.run(hand_over(node, "n0"))
        token = make_admin_token(nodes[0].config, "admin", now_us() + DAY_US)
        environment = {"STELE_TOKEN": token, "STELE_ENDPOINTS": nodes[0].url}
        with BlockingClient(nodes[0].url, token=token) as client:
            client.create_ledger("books")
            books = client.ledger("books")
            books.query("CREATE TABLE invoices (no INT, customer STRING, total DECIMAL(30, 2), day DATE)")
            books.query("CREATE TABLE wages")
            books.put("wages", "w", {"pay": 1})
            books.write([Put("invoices", f"i{n}", invoice(n, "ann")) for n in range(100)])
            books.put(
                "invoices", "OTHER-KEY", invoice(100, "OTHER-NAME") | {"total": "7654321.99", "x": "5551"}
            )
            books.place_hold("invoices", key="OTHER-KEY", reason="OTHER-REASON")
        stele("policy", "make", "books", "-o", root / "trust.policy", **environment)
        trust = TrustPolicy.parse((root / "trust.policy").read_text())
        client = stack.enter_context(BlockingClient(nodes[0].url, token=token, trust=trust, timeout_s=60))
        books = client.ledger("books")
        yield SimpleNamespace(**locals(), receipt=books.query_receipt(MINE, "ann", cosigned=True))


def invoice(n, customer):
    total = None if n % 2 else Decimal(10**20 + n) / 4
    return {"no": n, "customer": customer, "total": total, "day": "2026-09-30", "weight": n / 8}


def signing(node):
    return node.node.services.signing


async def replicas(node):
    return len(signing(node).keys.history().replicas)


async def hand_over(node, target):
    if (replica := node.node.services.replica).is_leader:
        await replica.transfer_leadership(target)


def answers(node):
    return node.node.services.cosigned_answers


def new_table(books, documents):
    books.create_table(name := f"t{next(_numbers)}")
    books.write([Put(name, key, data) for key, data in documents.items()])
    return name


async def hang(*_):
    await asyncio.sleep(30)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT no, total, day, weight, customer FROM invoices ORDER BY no DESC",
        "SELECT customer, SUM(total) AS s, AVG(weight) AS w FROM invoices GROUP BY customer ORDER BY 1",
        "SELECT VALUE [total, weight, 'x', {'*': day, '😀': 1e300, '\uff5e': no * 9007199254740993}] "
        "FROM invoices ORDER BY no LIMIT 3",
        "SELECT VALUE CASE no WHEN 0 THEN total WHEN 1 THEN '1.5' WHEN 2 THEN weight ELSE [day] END "
        "FROM invoices ORDER BY no LIMIT 4",
        "SELECT h.metadata.txTime, h.data.pay FROM history(wages) AS h",
        "SELECT no FROM invoices WHERE no < 0",
        "0.1 + 0.2",
    ],
)
def test_the_rows_are_those_of_a_plain_query(cluster, statement):
    rows = cluster.books.query(statement, cosigned=True)
    plain = cluster.books.query(statement)
    assert rows == plain
    assert "😀" in statement or repr(rows) == repr(plain)
    assert len(rows.cosigned_by) >= 2
    assert (rows.replicas, rows.complete) == (3, False)


async def test_the_past_and_exact_parameters_through_a_follower(cluster):
    async with Client(
        cluster.nodes[1].url, token=cluster.token, trust=cluster.trust, only_these=True
    ) as client:
        books = client.ledger("books")
        table = new_table(cluster.books, {"a": {"n": 1}})
        first, then = await books.get(table, "a"), datetime.now(UTC)
        await books.put(table, "a", {"n": 2})
        select = f"SELECT VALUE n FROM {table}"
        assert await books.query(select, cosigned=True) == [2]
        for moment in ({"as_of_seq": first.seq}, {"as_of": then}):
            assert await books.query(select, cosigned=True, **moment) == [1]
        assert await books.query(select, cosigned=True, as_of=datetime.now(UTC)) == [2]
        assert await books.query(f"{select} AS OF TIME ?", datetime.now(UTC), cosigned=True) == [2]
        assert await books.query(select, cosigned=True, consistency="snapshot", min_seq=first.seq)
        given = [Decimal("0.10"), 2**70, 0.5, {"é": None}]
        plain = await books.query("[?, ?, ?, ?]", *given)
        assert await books.query("[?, ?, ?, ?]", *given, cosigned=True, strict=True) == plain
        with pytest.raises(NotFound):
            await books.query(select, cosigned=True, as_of_seq=10**6)
        with pytest.raises(Invalid):
            await books.query(select, cosigned=True, as_of=then + timedelta(days=1))


def test_a_receipt_is_small_and_shows_nobody_else(cluster):
    rows = cluster.books.query(MINE, "ann")
    assert len(cluster.receipt) <= len(msgspec.json.encode(rows)) + 5_000
    assert sorted(verify_query_receipt(cluster.receipt, cluster.trust).rows, key=lambda r: r["no"]) == sorted(
        rows, key=lambda r: r["no"]
    )
    mixed = f"{MINE} OR x = 1"  # Only the other customer's document has a text in x.
    with pytest.raises(Invalid):
        cluster.books.query_receipt(mixed, "ann", cosigned=True)
    permissive = cluster.books.query_receipt(f"/*+ permissive */ {mixed}", "ann", cosigned=True)
    for text in (cluster.receipt, permissive):
        members = json.loads(text)
        del members["proof"], members["at"], members["sealed_at"], members["ledger_id"]
        assert not [each for each in ("OTHER", "7654321", "5551", "wages") if each in json.dumps(members)]


def signed_text(receipt):
    """The text as docs/reference/formats.md describes it."""
    result = {name: receipt[name] for name in ("columns", "rows", "row_types") if name in receipt}
    claim = {name: value for name, value in receipt.items() if name not in (*result, "proof")}
    head = receipt["proof"]["checkpoint"].partition("\n\n")[0]
    return "\n".join(
        ["stele.answer/v1", head, *(sha256(rfc8785.dumps(x)).hexdigest() for x in (claim, result)), ""]
    )


def cosigner(node):
    return signing(node)._own.keys.cosigners[0]


def with_signers(receipt, *signers):
    lines = "".join(sign_answer(each, signed_text(receipt)) for each in signers)
    return json.dumps(receipt | {"proof": receipt["proof"] | {"signatures": lines}}).encode()


def test_every_member_is_signed(cluster):
    receipt = json.loads(cluster.receipt)
    verify_answer(json.dumps(receipt, indent=1, sort_keys=True).encode(), cluster.trust)
    rows = deepcopy(receipt["rows"])
    rows[0]["no"] += 1
    changes = [{"rows": each} for each in (rows, receipt["rows"][1:], receipt["rows"][::-1])]
    changes += [{"statement": MINE + " "}, {"parameters": ["bob"]}, {"read_seq": receipt["read_seq"] - 1}]
    changes += [{"types": {"0": "date"}}, {"row_types": {}}, {"columns": []}, {"erased": 1}, {"strict": True}]
    changes += [{"warnings": ["w"]}, {"ledger_id": "0" * 32}, {"ledger": "stele/other"}, {"dialect": "x"}]
    changes += [{name: "2020-01-01T00:00:00.000000Z"} for name in ("at", "as_of", "sealed_at", "unknown")]
    later = json.loads(cluster.books.query_receipt("1", cosigned=True))["proof"]
    changes += [{"proof": receipt["proof"] | {"signatures": later["signatures"]}}]
    for change in changes:
        with pytest.raises(VerificationError) as caught:
            verify_answer(json.dumps(receipt | change).encode(), cluster.trust)
        assert not isinstance(caught.value, NewerFormat), change
    with pytest.raises(VerificationError):
        verify_answer(cluster.receipt.replace(b'"erased":', b'"erased":9,"erased":'), cluster.trust)
    with pytest.raises(NewerFormat):
        verify_answer(with_signers(receipt | {"unknown": 1}, *map(cosigner, cluster.nodes)), cluster.trust)


def test_only_enough_distinct_replicas_count(cluster):
    receipt, policy = json.loads(cluster.receipt), cluster.trust.offline()
    first, second, _ = map(cosigner, cluster.nodes)
    assert verify_answer(with_signers(receipt, first, second), policy).signers == ("stele/n0", "stele/n1")
    log = Cosigner("stele/books", signing(cluster.nodes[0]).log_key())
    log.key_id = policy.logs[0].key_id
    outsider = Cosigner("witness.example/w", Ed25519PrivateKey.generate())
    witnesses = {**policy.witnesses, "w": Witness(VerifierKey.parse(outsider.verifier_key()))}
    mixed = Policy(policy.logs, witnesses, {"any": Group(2, tuple(witnesses))}, "any")
    verify_answer(with_signers(receipt, first, second), mixed)
    for signers in ([], [first], [first, first], [first, second, second], [first, log], [first, outsider]):
        with pytest.raises(VerificationError):
            verify_answer(with_signers(receipt, *signers), mixed)
    with pytest.raises(VerificationError):
        verify_answer(cluster.receipt, policy.logs[0])
    with (
        BlockingClient(
            cluster.nodes[0].url, token=cluster.token, trust=TrustPolicy(str(policy.logs[0]))
        ) as c,
        pytest.raises(NotTrusted),
    ):
        c.ledger("books").query("1", cosigned=True)


def test_signatures_for_other_purposes_do_not_count(cluster):
    receipt = json.loads(cluster.receipt)
    proof, text = receipt["proof"], signed_text(receipt)
    head, _, cosignatures = proof["checkpoint"].partition("\n\n")
    keys = [*map(cosigner, cluster.nodes)]
    untimed = "".join(
        f"— {name} {base64.b64encode((raw := base64.b64decode(line))[:4] + raw[12:]).decode()}\n"
        for _, name, line in map(str.split, cosignatures.splitlines())
    )
    others = [text.partition("\n")[2], f"cosignature/v1\ntime 0\n{text}", f"{head}\n"]
    for lines in (cosignatures, untimed, *("".join(sign_answer(k, each) for k in keys) for each in others)):
        with pytest.raises(VerificationError):
            verify_answer(
                json.dumps(receipt | {"proof": proof | {"signatures": lines}}).encode(), cluster.trust
            )


def test_the_client_refuses_a_genuine_answer_to_another_request(cluster):
    books = cluster.books
    old = books.query_receipt("SELECT VALUE ? FROM wages", 1, cosigned=True)
    seq = json.loads(old)["read_seq"]

    async def replay(*_):
        return [old]

    with patch.object(answers(cluster.nodes[0]), "receipt", replay):
        assert books.query("SELECT VALUE ? FROM wages", 1, cosigned=True) == [1]
        for parameter, options in ((2, {}), (True, {}), (1, {"strict": True}), (1, {"as_of_seq": seq - 1})):
            with pytest.raises(VerificationFailed):
                books.query("SELECT VALUE ? FROM wages", parameter, cosigned=True, **options)
        with pytest.raises(VerificationFailed):
            books.query("SELECT VALUE ? FROM invoices", 1, cosigned=True)
        books.put("wages", "w", {"pay": 1})
        with pytest.raises(VerificationFailed):
            books.query("SELECT VALUE ? FROM wages", 1, cosigned=True)


def test_the_client_refuses_an_answer_of_another_ledger_id(cluster):
    genuine = json.loads(cluster.books.query_receipt("1", cosigned=True))

    def answered_with(**changes):
        async def replay(*_):
            return [with_signers(genuine | changes, *map(cosigner, cluster.nodes))]

        with patch.object(answers(cluster.nodes[0]), "receipt", replay):
            return cluster.books.query("1", cosigned=True, consistency="snapshot")

    assert answered_with() == [1]
    with pytest.raises(VerificationFailed):
        answered_with(ledger_id="0" * 32)


def test_a_replica_signs_for_a_time_only_the_newest_block_of_that_time(cluster):
    first, second = (cluster.books.put("wages", "w", {"pay": 1}) for _ in range(2))
    size = json.loads(cluster.books.query_receipt("1", cosigned=True))["read_seq"] + 1
    path = f"/v1/ledgers/books/query/signatures?consistency=snapshot&min_seq={size - 1}"
    signed = []
    for seq in (first.seq - 1, first.seq, second.seq):
        body = {"statement": "1", "size": size, "read_seq": seq, "as_of": first.at.isoformat()}
        response = cluster.nodes[1].ask("POST", path, body, {"Authorization": f"Bearer {cluster.token}"})
        signed.append(response.status == 200)
    assert signed == [False, True, False]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT no FROM invoices WHERE no < 0 AND day < CURRENT_DATE",
        "SELECT (SELECT VALUE UNIX_TIMESTAMP() FROM wages) AS t FROM wages",
        "SELECT * FROM wages AS OF TIME DATE_ADD(second, -1, UTCNOW())",
        "EXPLAIN SELECT * FROM wages",
        "DELETE FROM wages",
        "DROP TABLE wages",
    ],
)
def test_only_repeatable_queries_are_cosigned(cluster, statement):
    with pytest.raises(Invalid, match=r"changes|only a query"):
        cluster.books.query(statement, cosigned=True)
    assert len(cluster.books.query("SELECT * FROM wages")) == 1


def test_each_replica_checks_rights_and_logs_the_read(cluster):
    token = cluster.client.create_token("clerk", datetime.now(UTC) + timedelta(days=1))
    cluster.client.add_grant("clerk", "reader", ledger="books", table="invoices")
    with BlockingClient(cluster.nodes[0].url, token=token, trust=cluster.trust) as client:
        seq = client.ledger("books").query(MINE, "ann", cosigned=True).read_seq
        for hidden in ("wages", "history(wages)", "wages AS OF SEQ 4", "invoices, wages"):
            with pytest.raises(Invalid, match="wages"):
                client.ledger("books").query(f"SELECT COUNT(*) FROM {hidden}", cosigned=True)
    for node in cluster.nodes:
        eventually(lambda node=node: '"clerk"' in node.config.read_log_file.read_text(), "it is logged")
        for table, status in (("invoices", 200), ("wages", 422)):
            body = {"statement": f"SELECT COUNT(*) FROM {table}", "size": seq + 1, "read_seq": seq}
            path = f"/v1/ledgers/books/query/signatures?consistency=snapshot&min_seq={seq}"
            assert node.ask("POST", path, body, {"Authorization": f"Bearer {token}"}).status == status


def test_replicas_with_other_plans_agree(cluster):
    table = new_table(
        cluster.books, {"a": {"n": 3, "f": 0.1}, "b": {"n": 2, "f": 0.2}, "c": {"n": 1, "f": 0.3}}
    )
    cluster.books.query(f"CREATE UNIQUE INDEX by_n ON {table} (n)")
    statements = answers(cluster.nodes[0]).statements
    canonical = statements.canonical

    async def without_index(reads, ask, take):
        return await canonical(reads, msgspec.structs.replace(ask, scans=True), take)

    with patch.object(statements, "canonical", without_index):
        for select, rest, rows in (
            ("n", "", [1, 2, 3]),
            ("n", "LIMIT 1", [3]),
            ("n", "ORDER BY n > 0", [3, 2, 1]),
            ("SUM(CAST(f AS FLOAT))", "", [pytest.approx(0.6)]),
            ("STRING_AGG(CAST(n AS STRING), ',')", "", ["1,2,3"]),
        ):
            statement = f"SELECT VALUE {select} FROM {table} WHERE n > 0 {rest}"
            assert cluster.books.query(statement, cosigned=True) == rows


def test_a_wrong_replica_is_outvoted_or_reported(cluster):
    def lying(node):
        statements = answers(node).statements
        canonical = statements.canonical

        async def wrong(reads, ask, take):
            return await canonical(reads, ask, lambda piece: take(piece.replace(b"[1]", b"[2]")))

        return patch.object(statements, "canonical", wrong)

    with lying(cluster.nodes[1]):
        assert cluster.books.query("1", cosigned=True).cosigned_by == ("stele/n0", "stele/n2")
    with lying(cluster.nodes[0]), pytest.raises(SteleError) as caught:
        cluster.books.query("1", cosigned=True)
    assert caught.value.slug == "replicas-disagree"
    assert not any(each.fatal for each in cluster.nodes)


def test_an_erasure_between_two_runs_causes_another_round(cluster):
    table = new_table(cluster.books, {"a": {"n": 1}, "b": {"n": 2}})
    leader, rounds = answers(cluster.nodes[0]), []
    run = leader._signed

    def erase():
        with BlockingClient(cluster.nodes[0].url, token=cluster.token) as client:
            client.ledger("books").erase(table, "a", versions=[0], reason="asked")

    async def late(*arguments):
        rounds.append(arguments[2].ask.scans)
        if len(rounds) == 1:
            await asyncio.to_thread(eventually, lambda: len(done) == 2, "the others have signed")
            await asyncio.to_thread(erase)
        return await run(*arguments)

    def noting(sign):
        async def signed(sender, reading, question):
            found = await sign(sender, reading, question)
            done.extend([found] if table in question.ask.statement else [])
            return found

        return signed

    done = []
    with ExitStack() as stack:
        stack.enter_context(patch.object(leader, "_signed", late))
        for each in map(answers, cluster.nodes[1:]):
            stack.enter_context(patch.object(each, "sign", noting(each.sign)))
        rows = cluster.books.query(f"SELECT VALUE n FROM {table}", cosigned=True)
    assert (rows, rows.erased, rounds) == ([2], 1, [False, False])


def test_hanging_and_refusing_replicas(cluster):
    async def refuse(*_):
        raise Problem("route-unknown", "no such route")

    _, second, _ = map(answers, cluster.nodes)
    for fault in (hang, refuse):
        with patch.object(second, "sign", fault):
            assert cluster.books.query("1", cosigned=True).cosigned_by == ("stele/n0", "stele/n2")


def test_replicas_get_the_time_limit(cluster):
    _, second, third = map(answers, cluster.nodes)
    with patch.object(second, "sign", wraps=second.sign) as sign, patch.object(third, "sign", hang):
        cluster.books.query("1", cosigned=True, timeout_s=20)
    *_, question = sign.call_args.args
    assert question.ask.timeout_s == 20


def test_commands(cluster, tmp_path):
    policy, file = cluster.root / "trust.policy", tmp_path / "receipt.json"
    environment = {**cluster.environment, "STELE_POLICY": policy}
    found = stele("query", "books", "SELECT pay FROM wages", "--cosigned", "-o", "json", **environment)
    assert (found.code, json.loads(found.out)) in ((0, [{"pay": 1}]), (0, {"pay": 1}))
    assert "of 3 replicas" in found.err
    seq = json.loads(cluster.receipt)["read_seq"] - 1
    made = stele(
        "receipt", "query", "books", MINE, "ann", "--cosigned", "--as-of-seq", seq, "-o", file, **environment
    )
    assert (made.code, made.err) == (0, "")
    file.write_bytes(with_signers(json.loads(file.read_text()), *map(cosigner, cluster.nodes[:2])))
    checked = stele("verify", file, "--policy", policy)
    assert checked.code == 0
    assert "cosigned by 2 of 3 replicas" in checked.out
    file.write_text(file.read_text().replace('"ann"', '"bob"'))
    assert stele("verify", file, "--policy", policy).code == 6
    assert stele("query", "books", "1", "--cosigned", **cluster.environment).code == 2


def test_a_receipt_records_its_tables_and_blocks(cluster):
    books = cluster.books
    table = new_table(books, {"a": {"n": 1}})
    first, second = (books.put(table, "a", {"n": n}).seq for n in (2, 3))
    statement = (
        f"SELECT COUNT(*) FROM wages AS w, {table} AS OF SEQ {first} AS t, "
        f"history({table}, {first}, {second}) AS h"
    )
    answer = verify_answer(books.query_receipt(statement, cosigned=True), cluster.trust)
    ids = {each.name: each.id for each in books.tables()}
    assert set(answer.tables) == {
        TableRead(ids["wages"], answer.receipt.read_seq),
        TableRead(ids[table], first),
        TableRead(ids[table], second, first),
    }
    token = cluster.client.create_token("narrow", datetime.now(UTC) + timedelta(days=1))
    cluster.client.add_grant("narrow", "reader", ledger="books", table=table)
    with BlockingClient(cluster.nodes[0].url, token=token, trust=cluster.trust) as client:
        statement = f"SELECT COUNT(*) FROM changes({first}, {second})"
        text = client.ledger("books").query_receipt(statement, cosigned=True)
    assert verify_answer(text, cluster.trust).tables == (TableRead(ids[table], second, first),)


def test_a_list_of_tables_counts_only_with_the_signatures_of_a_quorum(cluster):
    def tables(*lines):
        signed = receipt | {"proof": receipt["proof"] | {"signatures": "".join(lines)}}
        return verify_answer(json.dumps(signed).encode(), cluster.trust).tables

    receipt, keys = json.loads(cluster.receipt), [*map(cosigner, cluster.nodes[:2])]
    text, listed = signed_text(receipt), b'{"tables":[{"block":1,"id":"t@1"}]}'
    answer = "".join(sign_answer(each, text) for each in keys)
    lines = [sign_answer(each, tables_text(text, listed)) for each in keys]
    assert tables(answer, tables_lines(listed, lines)) == (TableRead("t@1", 1),)
    assert tables(answer) is tables(answer, tables_lines(listed, lines[:1])) is None
    of_another_answer = [sign_answer(each, tables_text(text + "\n", listed)) for each in keys]
    for wrong in (tables_lines(listed.replace(b"t@", b"u@"), lines), tables_lines(listed, of_another_answer)):
        with pytest.raises(VerificationError):
            tables(answer, wrong)


def test_replicas_that_sign_no_tables_still_cosign(cluster):
    def older(sign):
        async def signed(*arguments):
            return msgspec.structs.replace(await sign(*arguments), tables="")

        return signed

    with ExitStack() as stack:
        for each, has_tables in zip(map(answers, cluster.nodes[1:]), (True, False), strict=True):
            stack.enter_context(patch.object(each, "sign", older(each.sign)))
            with patch("node.service.cosigned_answers.LATE_REPLICA_S", 30):
                text = cluster.books.query_receipt(MINE, "ann", cosigned=True)
            assert (verify_answer(text, cluster.trust).tables is not None) == has_tables


def test_a_large_answer_is_streamed_through_a_follower_and_saved(cluster, tmp_path):
    statement = (
        "SELECT a.no AS a, b.no AS b, a.total, a.weight, CASE b.no WHEN 1 THEN '=1+1' ELSE b.weight END AS x "
        "FROM invoices AS a, invoices AS b"
    )
    policy, file, saved = cluster.root / "trust.policy", tmp_path / "large.json", tmp_path / "rows.csv"
    with (
        patch.object(limits, "PAGE_SIZE_BYTES_MAX", 100_000),
        BlockingClient(cluster.nodes[1].url, token=cluster.token, trust=cluster.trust, only_these=True) as c,
    ):
        file.write_bytes(c.ledger("books").query_receipt(statement, cosigned=True))
    assert answers(cluster.nodes[0]).results.size_bytes == 0
    checked = stele("verify", file, "--policy", policy, "--csv", saved)
    assert (checked.code, "invoices@" in checked.out, len(checked.out) < 6_000) == (0, True, True)
    heading, *rows = csv.reader(saved.read_text().splitlines())
    assert (heading, len(rows)) == (["a", "b", "total", "weight", "x"], 101 * 101)
    assert ["2", "1", "25000000000000000000.50", "0.25", "'=1+1"] in rows
    assert ["3", "4", "", "0.375", "0.5"] in rows
    saved.unlink()
    genuine = file.read_bytes()
    for old, new in (
        (b'{"a":99,', b'{"a":98,'),
        (b'{"a":99,', b'{"a":1,"a":99,'),
        (b'"999":', b'"999":{},"999":'),
    ):
        assert old in genuine
        file.write_bytes(genuine.replace(old, new, 1))
        refused = stele("verify", file, "--policy", policy, "--csv", saved)
        assert (refused.code, refused.out, [*tmp_path.iterdir()]) == (6, "", [file])


def test_the_limits_of_large_answers(cluster):
    def refusal(**changed):
        with patch.multiple(limits, **changed):
            path = "/v1/ledgers/books/query/cosigned" + ("" if "QUERY_ROWS_MAX" in changed else "?large=true")
            body = {"statement": "SELECT * FROM invoices"}
            response = cluster.nodes[0].ask("POST", path, body, {"Authorization": f"Bearer {cluster.token}"})
        return response.json.get("type", "").rpartition(":")[2]

    assert refusal(QUERY_ROWS_MAX=100) == refusal(COSIGNED_ROWS_MAX=100) == "query-too-large"
    assert refusal(COSIGNED_SIZE_BYTES_MAX=1_000) == "query-too-large"
    assert refusal(COSIGNED_HELD_SIZE_BYTES_MAX=1_000) == ""
    assert refusal(COSIGNED_HELD_SIZE_BYTES_MAX=1_000, PAGE_SIZE_BYTES_MAX=1_000) == "overloaded"


def test_after_a_rotation_with_a_node_down(tmp_path):
    with running_cluster(tmp_path) as own:
        rotate_replica(own.nodes[1].config, ml_dsa=True)
        own.nodes[1].config.cosigner_key_path.with_suffix(".pem.former").unlink()
        own.books.put("wages", "w", {"pay": 1})
        own.nodes[2].stop()
        rows = own.books.query("SELECT VALUE pay FROM wages", cosigned=True)
    assert rows.cosigned_by == ("stele/n0", "stele/n1")


def test_one_node_with_an_ml_dsa_key(tmp_path):
    with ServedNode(tmp_path, {"seal_interval_s": 0.05}) as node:
        name = node.ledger("books")
        rotate_replica(node.config, ml_dsa=True)
        stele("policy", "make", name, "--ml-dsa", "-o", tmp_path / "policy", STELE_ENDPOINTS=node.url)
        trust = TrustPolicy.parse((tmp_path / "policy").read_text())
        with BlockingClient(node.url, trust=trust) as client:
            client.ledger(name).put("cars", "a", {"n": 1})
            rows = client.ledger(name).query("SELECT VALUE n FROM cars", cosigned=True)
        assert (rows, rows.cosigned_by, rows.replicas) == ([1], ("stele/n0",), 1)
        assert node.ask("POST", f"/v1/ledgers/{name}/query/cosigned", {"statement": "1"}).json["rows"] == [1]


def test_a_receipt_warns_of_missed_records_without_signing_that(cluster):
    records = [{"user": {"id": "u"}}, {"user.id": "u"}, {"_raw": "u"}, {"_raw_base64": "/w=="}]
    table = new_table(cluster.books, {f"untimed-{n}": each for n, each in enumerate(records)})
    statement = f"SELECT * FROM {table} AS e WHERE e.user.id = 'u'"
    with pytest.warns(QueryNotice) as caught:
        receipt = cluster.books.query_receipt(statement, cosigned=True)
    for part, warning in zip(('"user.id"', "_raw LIKE", "_raw_base64"), caught, strict=True):
        assert part in str(warning.message)
    rows = verify_query_receipt(receipt, cluster.trust).rows
    assert (rows, rows.warnings) == (records[:1], ())
    with pytest.warns(QueryNotice, match='"user.id"'):
        assert cluster.books.query(statement, verify=True) == records[:1]
