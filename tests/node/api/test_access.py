"""Who may do what: each route with each kind of credentials, and what stands behind a permission."""

from __future__ import annotations

import asyncio
import json
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from typing import Any, get_args

import pytest

from node.access.rate_limit import RateLimit
from node.access.registry import Registry
from node.access.roles import ROLES, Permission, Role
from node.api.edge.route import FORWARDED, Route
from node.api.v1 import backups
from node.api.v1.routes import ROUTES
from node.ledger.reads import Reads
from node.query.pages import Page, Wanted
from node.service.statement_reads import StatementReads
from stele.format.api_token import key_id_of, new_token, token_hash
from stele.format.times import format_time
from stele.qldb.ids import id_text
from tests.node.guarded import Guarded, now_us
from tests.node.served import Answer, ServedNode, answer_of
from tests.waiting import eventually

SECRET = "what only readers may see"
PATH_NAMES = {
    "ledger": "cars",
    "table": "default",
    "index": "by_vin",
    "hold": "1",
    "upload": "0" * 32,
    "attachment": "0" * 32,
    "chunk": "0",
    "key": "vin-1",
    "seq": "1",
    "tx": "0" * 32,
    "member": "n9",
    "principal": "somebody",
    "role": "reader",
    "token": "0" * 16,
    "tile_level": "0",
    "tile": "000",
}
PUBLIC = {
    "/livez",
    "/readyz",
    "/version",
    "/openapi.json",
    "/docs",
    "/v1/cluster/keys",  # What is posted there counts by its signatures alone.
}


def target(route: Route) -> str:
    return route.path.format(**PATH_NAMES)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for ledger in ("cars", "boats"):
        for path in ("", "/tables/default", "/tables/other"):
            assert served.send(served.admin, "PUT", f"/v1/ledgers/{ledger}{path}").status == 201
        for table in ("default", "other"):
            path = f"/v1/ledgers/{ledger}/tables/{table}/documents/vin-1"
            assert served.send(served.admin, "PUT", path, {"text": SECRET}).status == 201
    yield served
    served.stop()


@pytest.fixture(scope="module")
def no_good(node: Guarded) -> dict[str, str | None]:
    """Headers that authenticate nobody, by what is wrong with them."""
    expired, revoked = node.token("late", "admin", days=-1), node.token("former", "admin")
    assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(revoked)}").status == 200
    return {
        "none": None,
        "unknown": f"Bearer {new_token()}",
        "wrong secret": f"Bearer {node.admin[:-4]}0000",
        "expired": f"Bearer {expired}",
        "wrong secret of an expired token": f"Bearer {expired[:-8]}00000000",
        "revoked": f"Bearer {revoked}",
        "no token": "Bearer admin",
        "other scheme": f"Basic {node.admin}",
        "not signed with the log key": f"Stele-Node root:{int(time.time())}:{'0' * 64}",
        "not text": "Bearer \xff\xfe",
    }


@pytest.fixture(scope="module")
def of_role(node: Guarded) -> dict[Role | None, str]:
    """A token for each role on the cluster, and one without any."""
    return {None: node.token("nothing"), **{role: node.token(f"only-{role}", role) for role in ROLES}}


def test_every_route_needs_a_permission_but_those_for_everybody() -> None:
    assert {route.path for route in ROUTES if route.permission == "public"} == PUBLIC
    assert {route.permission for route in ROUTES} <= set(get_args(Permission))


@pytest.mark.system
@pytest.mark.parametrize("route", ROUTES, ids=lambda route: f"{route.method} {route.path}")
def test_credentials_that_do_not_count(node: Guarded, no_good: dict[str, str | None], route: Route) -> None:
    if route.permission == "public":
        return
    before = node.journals()
    answers = []
    for what, header in no_good.items():
        headers = {} if header is None else {"Authorization": header}
        # The body and the query are wrong as well, which nobody is told who may not know.
        answer = node.ask(route.method, target(route) + "?nonsense=1", b"{", headers)
        assert (answer.status, answer.slug) == (401, "unauthenticated"), what
        assert answer.headers["WWW-Authenticate"] == 'Bearer realm="stele"'
        assert ("expired" in answer.json["detail"]) == (what == "expired")
        if what != "expired":
            answers.append({**answer.json, "request_id": ""})
    assert all(answer == answers[0] for answer in answers)
    assert node.journals() == before


@pytest.mark.system
@pytest.mark.parametrize("route", ROUTES, ids=lambda route: f"{route.method} {route.path}")
def test_each_role_may_do_what_it_is_for(
    node: Guarded, of_role: dict[Role | None, str], route: Route
) -> None:
    before = node.journals()
    for role, token in of_role.items():
        answer = node.send(token, route.method, target(route) + "?nonsense=1", b"{")
        may = route.permission in ("public", "connect") or (
            role is not None and route.permission in ROLES[role]
        )
        # Who is let in is told what is wrong with the query, and gets no further.
        expected = (400, "unknown-parameter") if may else (403, "forbidden")
        assert (answer.status, answer.slug) == expected, role
        assert may or answer.json["permission"] == route.permission
    assert node.journals() == before


def test_public_routes_tell_nothing_of_the_data(node: Guarded) -> None:
    for path in PUBLIC:
        answer = node.ask("GET", path)
        assert answer.status == 200
        assert b"vin-1" not in answer.body
        assert SECRET.encode() not in answer.body


def test_a_grant_holds_where_it_was_made(node: Guarded) -> None:
    """And one who has none there is not told whether there is a ledger."""
    cars = node.token("of-cars", "reader", ledger="cars")
    table = node.token("of-table", "reader", ledger="cars", table="default")

    def status(token: str, path: str) -> int:
        return node.send(token, "GET", f"/v1/ledgers/{path}").status

    document = "documents/vin-1"
    assert status(cars, f"cars/tables/default/{document}") == 200
    assert status(cars, f"cars/tables/other/{document}") == 200
    assert status(cars, f"boats/tables/default/{document}") == 403
    assert status(cars, f"trains/tables/default/{document}") == 403
    assert status(cars, "cars/blocks/1") == 200
    assert status(table, f"cars/tables/default/{document}") == 200
    assert status(table, f"cars/tables/other/{document}") == 403
    assert status(table, "cars/blocks/1") == 403
    assert status(table, "cars") == 200
    assert status(table, "boats") == 403
    assert status(table, "$access/tables/tokens/documents") == 403
    assert [each["name"] for each in node.send(table, "GET", "/v1/ledgers").json["ledgers"]] == ["cars"]
    tables = node.send(table, "GET", "/v1/ledgers/cars/tables").json["tables"]
    assert [each["name"] for each in tables] == ["default"]
    for name in ("aside", "zoo"):
        assert node.send(node.admin, "PUT", f"/v1/ledgers/cars/tables/{name}").status == 201
    listed = node.send(table, "GET", "/v1/ledgers/cars/tables?limit=1").json
    assert ([each["name"] for each in listed["tables"]], listed.get("next")) == (["default"], None)


def test_erasures_of_other_tables_are_not_shown(node: Guarded) -> None:
    for path in ("", "/documents/k"):
        assert node.send(node.admin, "PUT", f"/v1/ledgers/boats/tables/cleared{path}", {}).status == 201
    asked = {"table": "cleared", "key": "k", "versions": "all", "reason": "a test"}
    seq = node.send(node.admin, "POST", "/v1/ledgers/boats/erasures", asked).json["seq"]
    table = node.token("of-a-table", "reader", ledger="boats", table="default")
    for path in ("", "/replica"):
        hidden = node.send(table, "GET", f"/v1/ledgers/boats/erasures/{seq}{path}")
        none = node.send(table, "GET", f"/v1/ledgers/boats/erasures/0{path}")
        assert (hidden.slug, hidden.status) == (none.slug, none.status) == ("not-found", 404)
        assert hidden.json["detail"] == none.json["detail"].replace("block 0", f"block {seq}")


def test_the_usage_shows_no_writes_to_other_tables(node: Guarded) -> None:
    for table in ("seen", "unseen"):
        for path in ("", "/documents/k"):
            assert node.send(node.admin, "PUT", f"/v1/ledgers/boats/tables/{table}{path}", {}).status == 201
    reader = node.token("of-seen", "reader", ledger="boats", table="seen")
    everything = node.token("of-all-boats", "writer", ledger="boats")

    def usage(token: str) -> dict[str, Any]:
        found: dict[str, Any] = node.send(token, "GET", "/v1/ledgers/boats/usage").json
        del found["read_seq"]
        return found

    before = usage(reader), usage(everything)
    assert before[0]["content_size_bytes"] == len("{}")
    assert node.send(node.admin, "PUT", "/v1/ledgers/boats/tables/unseen/documents/l", {}).status == 201
    assert usage(reader) == before[0]
    assert usage(everything)["content_size_bytes"] == before[1]["content_size_bytes"] + len("{}")
    assert usage(everything)["blocks_size_bytes"] > before[1]["blocks_size_bytes"] > 0


def test_nobody_writes_to_the_ledger_of_tokens(node: Guarded) -> None:
    """Not as a document: the routes for tokens and grants do it."""
    path = "/v1/ledgers/$access/tables/grants/documents/me:admin"
    assert node.send(None, "PUT", path, {}).slug == "unauthenticated"
    assert node.send(node.token("meddler", "writer"), "PUT", path, {}).slug == "system-ledger"
    assert node.send(node.admin, "PUT", path, {}).slug == "system-ledger"
    assert node.send(node.admin, "DELETE", "/v1/ledgers/$access").slug == "system-ledger"


def test_a_body_cannot_reach_beyond_a_grant(node: Guarded) -> None:
    """Tables are named in the bodies of transactions, bulk loads and erasures."""
    writer = node.token("of-table-w", "writer", ledger="cars", table="default")
    eraser = node.token("of-table-e", "eraser", ledger="cars", table="default")
    before = node.journals()

    def put(table: str) -> dict[str, Any]:
        return {"op": "put", "table": table, "key": "new", "data": {}}

    transactions = "/v1/ledgers/cars/transactions"
    for body in (
        {"operations": [put("default"), put("other")]},
        {
            "operations": [put("default")],
            "conditions": [{"table": "other", "key": "vin-1", "version": 0}],
        },
    ):
        assert node.send(writer, "POST", transactions, body).slug == "forbidden"
    line = json.dumps({"key": "new", "data": {}, "table": "other"}).encode()
    answer = node.send(writer, "POST", "/v1/ledgers/cars/bulk?table=other", line)
    assert b"forbidden" in answer.body
    erasure = {"table": "other", "key": "vin-1", "versions": "all", "reason": "a test"}
    assert node.send(eraser, "POST", "/v1/ledgers/cars/erasures", erasure).slug == "forbidden"
    assert node.journals() == before
    assert node.send(writer, "POST", transactions, {"operations": [put("default")]}).status == 200


def test_only_who_may_import_a_ledger_changes_its_tables_as_a_part_of_that(node: Guarded) -> None:
    strand, made = id_text(bytes(16)), id_text(b"t" * 16)
    revision = {"id": "1", "table": "cars", "table_id": made, "data": {}}
    block = "{blockHash:{{aa}},previousBlockHash:{{}}}"
    line = {"tx": id_text(b"x" * 16), "at": 1_700_000_000_000_000, "block": block, "revisions": [revision]}
    path = f"/v1/ledgers/imported/import/qldb?strand={strand}"
    assert node.send(node.admin, "POST", path, json.dumps(line).encode()).status == 200
    of_import = {"Stele-Import": node.send(node.admin, "GET", "/v1/ledgers/imported").json["id"]}
    owner = node.token("owner", "admin", ledger="imported", table="cars")
    table = "/v1/ledgers/imported/tables/cars"
    assert node.send(owner, "DELETE", table).slug == "ledger-importing"
    assert node.send(owner, "DELETE", table, **of_import).slug == "forbidden"
    assert node.send(node.admin, "DELETE", table, **of_import).status == 200


def test_the_journal_names_who_wrote(node: Guarded) -> None:
    writer = node.token("loader@example.org", "writer", "admin", ledger="boats")
    base = "/v1/ledgers/boats"
    document = {"n": 1}
    node.send(writer, "PUT", f"{base}/tables/made")
    node.send(writer, "PUT", f"{base}/tables/made/documents/a", document)
    node.send(writer, "POST", f"{base}/tables/made/documents", document)
    node.send(writer, "POST", f"{base}/bulk?table=made", b'{"key":"b","data":{}}\n')
    operation = {"op": "put", "table": "made", "key": "c", "data": {}}
    node.send(writer, "POST", f"{base}/transactions", {"operations": [operation]})
    node.send(writer, "DELETE", f"{base}/tables/made/documents/a")
    erasure = {"table": "made", "key": "a", "versions": [0], "reason": "a test"}
    node.send(writer, "POST", f"{base}/erasures", erasure)
    node.send(writer, "DELETE", f"{base}/tables/made")
    blocks = node.send(node.admin, "GET", f"{base}/blocks?from=0&limit=1000").json["blocks"]
    written = [block["info"]["by"] for block in blocks if block["header"]["kind"] in ("tx", "erasure")]
    assert written[-8:] == ["loader@example.org"] * 8
    changes = node.send(node.admin, "GET", "/v1/ledgers/$access/blocks?from=0&limit=5").json["blocks"]
    assert "root" in [block["info"]["by"] for block in changes]


def test_an_auditor_sees_no_contents(node: Guarded) -> None:
    """But all that is needed to check the journal."""
    auditor, reader = node.token("auditor", "auditor"), node.token("reader", "reader", ledger="cars")
    for path in (
        "blocks?limit=1000",
        "blocks/4?proof=true",
        "export",
        "proofs/state?table=default&key=vin-1",
    ):
        shown = node.send(auditor, "GET", f"/v1/ledgers/cars/{path}")
        assert shown.status == 200, path
        assert b"vin-1" in shown.body
        assert SECRET.encode() not in shown.body
        withheld = [revision for revision in revisions_in(shown) if revision["leaf"]["key"] == "vin-1"]
        assert not any("salt" in revision for revision in withheld), path
        assert b"salt" in node.send(reader, "GET", f"/v1/ledgers/cars/{path}").body


def revisions_in(answer: Answer) -> list[dict[str, Any]]:
    """Every object of an answer that has a leaf."""
    found: list[dict[str, Any]] = []

    def look(value: object) -> None:
        if isinstance(value, dict):
            found.extend([value] if "leaf" in value else [])
            for each in value.values():
                look(each)
        elif isinstance(value, list):
            for each in value:
                look(each)

    for line in answer.body.splitlines():
        look(json.loads(line))
    return found


def test_shared_caches_keep_nothing(node: Guarded) -> None:
    """They would answer those who have no token."""
    reader = node.token("cached", "reader")
    assert node.send(reader, "GET", "/v1/ledgers/cars/checkpoint").status == 200  # Seals the ledger.
    for path in ("checkpoint", "tile/0/000.p/1", "tile/entries/000.p/1"):
        answer = node.send(reader, "GET", f"/v1/ledgers/cars/tlog/{path}")
        assert answer.status == 200, path
        assert answer.headers["Cache-Control"].startswith("private, max-age=")


def test_a_token_that_another_leader_has_revoked_is_not_added_again(
    node: Guarded, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even if this node had read the tokens before that."""
    token = node.token("former", "reader")
    path = f"/v1/access/tokens/{key_id_of(token)}"
    assert node.send(node.admin, "DELETE", path).status == 200
    again = {"principal": "former", "sha256": token_hash(token), "expires_at": format_time(now_us() + 10**9)}
    with monkeypatch.context() as earlier:
        earlier.setattr(Registry, "tokens", lambda self: {})
        refused = node.send(node.admin, "PUT", path, again)
    assert (refused.status, refused.slug) == (409, "access-refused")
    assert node.send(token, "GET", "/v1/access/whoami").status == 401


def test_a_revoked_token_ends_at_once(node: Guarded) -> None:
    token = node.token("leaving", "reader")
    kept = node.token("leaving")
    assert node.send(token, "GET", "/v1/ledgers/cars").status == 200
    assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(token)}").status == 200
    assert node.send(token, "GET", "/v1/ledgers/cars").status == 401
    assert node.send(kept, "GET", "/v1/ledgers/cars").status == 200
    assert node.send(node.admin, "DELETE", "/v1/access/grants/leaving/reader").status == 204
    assert node.send(kept, "GET", "/v1/ledgers/cars").status == 403
    body = {"principal": "leaving", "sha256": token_hash(token), "expires_at": format_time(now_us())}
    path = f"/v1/access/tokens/{key_id_of(token)}"
    assert node.send(node.admin, "PUT", path, body).slug == "access-refused"


def test_whoami(node: Guarded) -> None:
    token = node.token("me", "reader", ledger="cars", table="default")
    assert node.send(token, "GET", "/v1/access/whoami").json == {
        "principal": "me",
        "access_control": True,
        "grants": [{"principal": "me", "role": "reader", "ledger": "cars", "table": "default"}],
    }


def test_secrets_are_nowhere(node: Guarded) -> None:
    """No answer, not even the ledger of tokens, holds a token."""
    secret = node.admin.rpartition("_")[2].encode()
    for path in ("/v1/access/tokens", "/metrics", "/v1/ledgers/$access/export", "/v1/access/whoami"):
        answer = node.send(node.admin, "GET", path)
        assert answer.status == 200
        assert secret not in answer.body


def test_too_many_requests_of_a_principal(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    busy, other = node.token("busy"), node.token("other")
    monkeypatch.setattr(node.node.services.gate, "_rate_limit", RateLimit(3, lambda: 0.0))
    answers = [node.send(busy, "GET", "/v1/access/whoami") for _ in range(4)]
    assert [answer.status for answer in answers] == [200, 200, 200, 429]
    assert answers[-1].slug == "rate-limited"
    assert answers[-1].headers["Retry-After"] == "1"
    assert node.send(busy, "GET", "/livez").status == 200
    assert node.send(other, "GET", "/v1/access/whoami").status == 200
    denied = [node.send(other, "GET", "/v1/access/tokens").status for _ in range(3)]
    assert denied == [403, 403, 429]


def test_indexes_name_no_documents_to_those_who_may_not_read(
    node: Guarded, of_role: dict[Role | None, str]
) -> None:
    writer, table = of_role["writer"], "/v1/ledgers/boats/tables/names"
    assert node.send(node.admin, "PUT", table).status == 201
    node.send(node.admin, "PUT", f"{table}/documents/hidden", {"n": 1, "m": 1})
    indexes = [{"name": "by_n", "fields": ["n"], "unique": True}]
    assert node.send(node.admin, "PUT", table, {"indexes": indexes}).status == 200
    refused = node.send(writer, "PUT", f"{table}/documents/b", {"n": 1})
    assert (refused.slug, b"hidden" in refused.body) == ("unique-violation", False)
    assert node.send(writer, "PUT", f"{table}/documents/b", {"n": 2, "m": 1}).status == 201
    node.send(node.admin, "PUT", f"{table}/documents/hidden", {"n": 1, "m": "too long" * 1_000})
    indexes = [{"name": "by_m", "fields": ["m"]}]
    assert b"hidden" in node.send(node.admin, "PUT", table, {"indexes": indexes}).body
    for path in (table, f"{table}/indexes", f"{table}/indexes/by_m"):
        shown = node.send(writer, "GET", path).body
        assert (b"failed" in shown, b"hidden" in shown) == (True, False)


def test_a_stream_shows_what_its_reader_may_read_and_ends_with_that(node: Guarded) -> None:
    token = node.token("following", "reader", ledger="cars", table="default")
    stream = "/v1/ledgers/cars/stream?from=0"
    assert node.send(token, "GET", stream).slug == "forbidden"
    assert node.send(token, "GET", f"{stream}&tables=default,other").slug == "forbidden"
    with ThreadPoolExecutor(1) as pool:
        following = pool.submit(node.send, token, "GET", f"{stream}&tables=default")
        eventually(lambda: "stele_change_streams 1.0" in metrics(node), "the stream begins")
        assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(token)}").status == 200
        shown = following.result(60).body
    assert SECRET.encode() in shown
    assert b"urn:stele:problem:unauthenticated" in shown


def test_a_body_that_arrives_after_the_revocation_of_its_token_writes_nothing(node: Guarded) -> None:
    token, path = node.token("slow", "writer"), "/v1/ledgers/cars/tables/default/documents/late"
    head = f"PUT {path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\nContent-Length: 7\r\n"
    with socket.create_connection(("127.0.0.1", node.port), 60) as connection:
        connection.sendall(head.encode() + b"Expect: 100-continue\r\n\r\n")
        assert connection.recv(100).startswith(b"HTTP/1.1 100 ")  # The sender is admitted.
        assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(token)}").status == 200
        connection.sendall(b'{"n":1}')
        assert answer_of(connection.recv(65536)).slug == "unauthenticated"
    assert node.send(node.admin, "GET", path).status == 404


@pytest.mark.system
@pytest.mark.parametrize("revoked", ["token", "grant"])
def test_a_query_ends_when_its_sender_may_no_longer_read(
    node: Guarded, monkeypatch: pytest.MonkeyPatch, revoked: str
) -> None:
    node.send(node.admin, "PUT", "/v1/ledgers/cars/tables/many")
    lines = b"".join(b'{"key":"%d","data":{"n":%d}}\n' % (n, n) for n in range(1000))
    assert b'"refused":0' in node.send(node.admin, "POST", "/v1/ledgers/cars/bulk?table=many", lines).body
    page, slug = StatementReads.page, "unauthenticated" if revoked == "token" else "forbidden"

    def ask(statement: str, in_lines: bool) -> Answer:
        """Run a statement, whose sender loses its rights once it has read the first documents."""
        token = node.token("querying", "writer", "reader", ledger="cars", table="many")
        node.token("querying", "reader", ledger="cars", table="default")
        pages = 0

        async def disturbed(self: StatementReads, wanted: Wanted) -> Page:
            nonlocal pages
            pages += 1
            if pages == 2 and revoked == "token":
                await node.node.services.registry.revoke(key_id_of(token) or "", "admin")
            elif pages == 2:
                for role in ("reader", "writer"):
                    path = f"/v1/access/grants/querying/{role}?ledger=cars&table=many"
                    assert (await asyncio.to_thread(node.send, node.admin, "DELETE", path)).status == 204
            return await page(self, wanted)

        monkeypatch.setattr(StatementReads, "page", disturbed)
        accept = {"Accept": "application/x-ndjson"} if in_lines else {}
        return node.send(token, "POST", "/v1/ledgers/cars/query", {"statement": statement}, **accept)

    streamed = ask("SELECT VALUE n FROM many", True).body.splitlines()
    assert len(streamed) < 500
    assert slug.encode() in streamed[-1]
    assert ask("SELECT VALUE SUM(n) FROM many", False).slug == slug
    assert ask("UPDATE many SET n = 0", False).slug == slug
    total = node.send(
        node.admin, "POST", "/v1/ledgers/cars/query", {"statement": "SELECT VALUE SUM(n) FROM many"}
    )
    assert total.json["rows"] == [499_500]


def test_a_backup_ends_when_its_token_is_revoked(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    token, send_file = node.token("keeper", "admin"), backups._send_file

    async def revoke_and_send(*arguments: Any) -> None:
        await node.node.services.registry.revoke(key_id_of(token) or "", "admin")
        await send_file(*arguments)

    def back_up() -> int:
        # After an answer, the node is busy for a moment with deleting its copy.
        while (answer := node.send(token, "POST", "/v1/backup", {})).status == 503:
            assert answer.slug == "backup-running"
        return answer.status

    assert back_up() == 200
    monkeypatch.setattr(backups, "_send_file", revoke_and_send)
    with pytest.raises((HTTPException, ConnectionError)):
        back_up()


def metrics(node: Guarded) -> str:
    return node.send(node.admin, "GET", "/metrics").body.decode()


def test_no_stranger_gets_a_role_while_access_control_is_turned_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader applies the record between a follower's question and its answer."""
    strong, applied = Reads.strong, []

    async def apply_the_record(reads: Reads) -> None:
        await strong(reads)
        applied.append(True)

    node = ServedNode(tmp_path).start()
    try:
        monkeypatch.setattr(Registry, "is_required", property(lambda _: bool(applied)))
        monkeypatch.setattr(Reads, "strong", apply_the_record)
        answer = node.ask("GET", "/v1/access/whoami", headers={FORWARDED: "n1"})
        assert (applied, answer.status) == ([True], 401)
    finally:
        node.stop()


def test_a_new_leader_lists_no_ledgers_to_strangers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may apply the record that there is access control only while a strong read waits."""
    node, strong = ServedNode(tmp_path).start(), Reads.strong

    async def catch_up(reads: Reads) -> None:
        await strong(reads)
        node.node.services.registry.require()

    monkeypatch.setattr(Reads, "strong", catch_up)
    try:
        assert node.ask("GET", "/v1/ledgers").slug == "unauthenticated"
    finally:
        node.stop()


@pytest.mark.parametrize("role", ["reader", "auditor", "writer", "eraser"])
def test_query_statistics_show_names_of_fields_only_to_readers(node: Guarded, role: Role) -> None:
    query = {"statement": "SELECT * FROM other WHERE owners['ada@example.com'] = 1"}
    assert node.send(node.admin, "POST", "/v1/ledgers/cars/query", query).status == 200
    token = node.token(f"statistics-{role}", role, ledger="cars")
    answer = node.send(token, "GET", "/v1/ledgers/cars/query-statistics")
    assert answer.json["observed"]
    assert (b"ada@example.com" in answer.body) == (role == "reader")
