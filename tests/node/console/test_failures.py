"""Pages stay true and usable after a wrong token, a forbidden page, or the loss of the leader."""

from __future__ import annotations

import re
from collections.abc import Iterator
from urllib.parse import urlencode

import pytest

from node.console.own_api import OwnApi, Refused
from node.problems import TYPE_PREFIX
from tests.node.console.test_signing_in import cookie_of, sign_in
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

SHOP = "/console/ledgers/shop"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}) as served:
        for path in ("", "/tables/cars"):
            assert served.send(served.admin, "PUT", f"/v1/ledgers/shop{path}").status == 201
        yield served


def test_a_wrong_token_gets_no_advice_for_programs(node: Guarded) -> None:
    answer = sign_in(node, node.admin[:-1])
    assert (answer.status, b'role="alert"' in answer.body, b"Bearer" in answer.body) == (401, True, False)


def test_a_reader_of_one_table_is_not_led_to_blocks_and_can_sign_out(node: Guarded) -> None:
    cookie = cookie_of(sign_in(node, node.token("narrow", "reader", ledger="shop", table="cars")))
    forbidden = node.ask("GET", f"{SHOP}/blocks", headers=cookie)
    assert (forbidden.status, b"/console/sign-out" in forbidden.body) == (403, True)
    link = f'href="{SHOP}/blocks"'.encode()
    assert link not in node.ask("GET", f"{SHOP}/query", headers=cookie).body
    assert link in node.send(node.admin, "GET", f"{SHOP}/query").body


@pytest.mark.parametrize(
    ("slug", "said"), [("no-leader", "wrote nothing"), ("outcome-unknown", "is unknown")]
)
def test_a_run_without_a_leader_keeps_its_statement_and_is_repeated(
    node: Guarded, monkeypatch: pytest.MonkeyPatch, slug: str, said: str
) -> None:
    ask, run_statement = OwnApi.ask, OwnApi.run_statement
    failure = Refused(503, f'{{"type": "{TYPE_PREFIX}{slug}"}}'.encode())

    async def read_locally(api, call, method, target, *rest):
        if "/ledgers/" in target and "consistency=snapshot" not in target:
            raise failure
        return await ask(api, call, method, target, *rest)

    async def fail(*arguments):
        if slug == "outcome-unknown":
            await run_statement(*arguments)
        raise failure

    def run(page: bytes) -> bytes:
        (form_id,) = re.findall('name="form_id" value="(.*?)"', page.decode())
        form = urlencode({"statement": "INSERT INTO cars ?", "parameters": "{}", "form_id": form_id})
        return node.send(node.admin, "POST", f"{SHOP}/query", form.encode(), Origin=node.url).body

    size, editor = node.journals()["shop"], node.send(node.admin, "GET", f"{SHOP}/query").body
    with monkeypatch.context() as patch:
        patch.setattr(OwnApi, "ask", read_locally)
        patch.setattr(OwnApi, "run_statement", fail)
        failed = run(editor)
    assert b"INSERT INTO cars ?</textarea>" in failed
    assert said in failed.decode()
    run(failed)
    assert node.journals()["shop"] == size + 1
