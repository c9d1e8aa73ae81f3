"""A request inherits nothing from earlier requests of its connection."""

import asyncio
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest

from node.api.edge import gate
from node.service.views import Views
from stele.format.api_token import key_id_of
from tests.node.guarded import DAY_US, Guarded, now_us

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}) as served:
        for path in ("", "/tables/a", "/tables/b", "/tables/a/documents/k"):
            assert served.send(served.admin, "PUT", f"/v1/ledgers/cars{path}", {}).status == 201
        yield served


@pytest.fixture
def status_of(node):
    """Sends requests on one connection."""

    def send(token, method="PUT", table="a"):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        connection.request(method, f"/v1/ledgers/cars/tables/{table}/documents/k", b"{}", headers)
        response = connection.getresponse()
        response.read()
        assert not response.will_close
        return response.status

    with closing(HTTPConnection("127.0.0.1", node.port, timeout=node.timeout_s)) as connection:
        yield send


def test_a_revoked_token_fails_at_once(node, status_of):
    token = node.token("revoked", "writer")
    assert status_of(token) == 200
    assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(token)}").status < 300
    assert status_of(token) == 401


def test_an_expired_token_fails_at_once(node, status_of, monkeypatch):
    token = node.token("expired", "writer")
    assert status_of(token) == 200
    monkeypatch.setattr(node.node.services.registry, "_clock_us", lambda: now_us() + 2 * DAY_US)
    assert status_of(token) == 401


def test_a_change_of_grants_applies_at_once(node, status_of):
    token = node.token("changed", "reader", "writer")
    assert status_of(token) == 200
    for method, status in (("DELETE", 403), ("PUT", 200)):
        assert node.send(node.admin, method, "/v1/access/grants/changed/writer").status < 300
        assert status_of(token) == status


def test_access_depends_on_token_permission_and_table(node, status_of):
    token, other = node.token("narrow", "writer", ledger="cars", table="a"), node.token("other", "reader")
    mistyped = token[:-1] + ("1" if token.endswith("0") else "0")
    for request, status in (
        ((other,), 403),
        ((mistyped,), 401),
        ((None,), 401),
        ((token, "GET"), 403),
        ((token, "PUT", "b"), 403),
    ):
        assert (status_of(token), status_of(*request)) == (200, status)


def test_cached_permissions_are_bounded(node, status_of, monkeypatch):
    monkeypatch.setattr(gate, "PERMITTED_KEPT_MAX", 2)
    token = node.token("wide", "reader")
    assert [status_of(token, "GET", f"t{number}") for number in range(5)] == [404] * 5
    assert 0 < len(node.node.services.registry.principal("wide").permitted) <= 2


def test_a_connection_ends_if_a_handler_leaves_its_task_cancelling(node, status_of, monkeypatch):
    view = Views.view

    async def view_after_cancellation(views, reading):
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
        return await view(views, reading)

    monkeypatch.setattr(Views, "view", view_after_cancellation)
    assert status_of(node.admin, "GET") == 200
    with pytest.raises(ConnectionError):
        status_of(node.admin)


def test_a_cached_permission_on_a_table_does_not_open_the_whole_ledger(node):
    token = node.token("partial", "auditor", ledger="cars", table="a")
    for path, status in (("proofs/state?table=a&key=k", 200), ("blocks", 403)):
        assert node.send(token, "GET", f"/v1/ledgers/cars/{path}").status == status
